#!/usr/bin/env bash
# Prepares the data directory as root, then runs the server as `mysql`. Other commands run unchanged.
set -euo pipefail
shopt -s nullglob

if [ "$1" != mariadbd ]; then exec "$@"; fi

options=(--no-defaults --datadir=/var/lib/mysql --skip-name-resolve --innodb-log-file-size=8M)
if [ ! -d /var/lib/mysql/mysql ]; then
    password=${MARIADB_ROOT_PASSWORD:-${MYSQL_ROOT_PASSWORD:-$(cat "$MARIADB_ROOT_PASSWORD_FILE")}}
    chown mysql /var/lib/mysql
    gosu mysql mariadb-install-db "${options[@]}" --auth-root-authentication-method=normal --skip-test-db
    gosu mysql mariadbd "${options[@]}" --bootstrap <<SQL
FLUSH PRIVILEGES;
ALTER USER root@localhost IDENTIFIED BY '$password';
CREATE USER root@'%' IDENTIFIED BY '$password';
DROP USER IF EXISTS root@'127.0.0.1', root@'::1';
CREATE DATABASE ${MARIADB_DATABASE:-$MYSQL_DATABASE};
SQL
    # Init scripts run on a temporary server, which listens only on its socket.
    for file in /docker-entrypoint-initdb.d/*.sql; do
        gosu mysql mariadbd "${options[@]}" --skip-networking &
        until mariadb -p"$password" -e 'DO 1' 2>/dev/null; do sleep 0.1; done
        mariadb -p"$password" <"$file"
        kill $!
        wait
    done
fi
exec gosu mysql mariadbd "${options[@]}"
