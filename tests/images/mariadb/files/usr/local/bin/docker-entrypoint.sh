#!/usr/bin/env bash
# Prepares the data directory as root, then runs the server as `mysql`. Other commands run unchanged.
set -euo pipefail

if [ "$1" != mariadbd ]; then exec "$@"; fi

options=(--no-defaults --datadir=/var/lib/mysql --skip-name-resolve --innodb-log-file-size=8M)
if [ ! -d /var/lib/mysql/mysql ]; then
    chown mysql /var/lib/mysql
    gosu mysql mariadb-install-db "${options[@]}" --auth-root-authentication-method=normal --skip-test-db
    gosu mysql mariadbd "${options[@]}" --bootstrap <<SQL
FLUSH PRIVILEGES;
ALTER USER root@localhost IDENTIFIED BY '${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}';
CREATE USER root@'%' IDENTIFIED BY '${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}';
DROP USER IF EXISTS root@'127.0.0.1', root@'::1';
CREATE DATABASE ${MARIADB_DATABASE:-$MYSQL_DATABASE};
SQL
fi
exec gosu mysql mariadbd "${options[@]}"
