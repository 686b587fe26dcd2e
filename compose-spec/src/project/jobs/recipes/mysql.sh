# shellcheck shell=sh disable=SC2034 # The script that follows this one uses the variables.
# The shared start of mysql-dump.sh and mysql-load.sh, for MySQL and MariaDB.
set -eu

fail() {
    printf '%s\n' "$*" >&2
    exit 1
}

# Always use this container's Unix socket. A shared env_file may point clients at another server.
as_root() {
    program=$1
    shift
    "$program" --protocol=socket --host=localhost --user=root \
        --default-character-set=utf8mb4 --max-allowed-packet=1G "$@"
}

# Runs the SQL on stdin. The server's default SQL mode could change how strings are quoted.
run_sql() {
    as_root "$client" --batch --raw --skip-column-names --binary-mode --comments \
        --init-command="SET sql_mode = '', autocommit = 1${session_settings:-}"
}

query() {
    printf '%s\n' "$1" | run_sql
}

# Only the entrypoint's own process has the values of the _FILE variables, so read them again.
[ -z "${MYSQL_ROOT_PASSWORD_FILE:-}" ] || MYSQL_ROOT_PASSWORD=$(cat "$MYSQL_ROOT_PASSWORD_FILE")
[ -z "${MYSQL_ROOT_HOST_FILE:-}" ] || MYSQL_ROOT_HOST=$(cat "$MYSQL_ROOT_HOST_FILE")
export MYSQL_PWD="${MYSQL_ROOT_PASSWORD:-}"
root_host=${MYSQL_ROOT_HOST:-%}

# Older MariaDB images only have the MySQL binary names, and newer ones only have their own.
client=$(command -v mariadb || command -v mysql) || fail 'The image has no mariadb or mysql client.'
case $("$client" --version) in
    *MariaDB*)
        is_mariadb=true
        [ -z "${MARIADB_ROOT_PASSWORD_FILE:-}" ] || MARIADB_ROOT_PASSWORD=$(cat "$MARIADB_ROOT_PASSWORD_FILE")
        [ -z "${MARIADB_ROOT_HOST_FILE:-}" ] || MARIADB_ROOT_HOST=$(cat "$MARIADB_ROOT_HOST_FILE")
        MYSQL_PWD=${MARIADB_ROOT_PASSWORD:-$MYSQL_PWD}
        root_host=${MARIADB_ROOT_HOST:-$root_host}
        ;;
    *) is_mariadb=false ;;
esac

deadline=$(($(date +%s) + 60))
until error=$(query 'DO 1' 2>&1); do
    case $error in
        *'Access denied'*)
            fail "$error
Cannot log in as root. Set MYSQL_ROOT_PASSWORD or MARIADB_ROOT_PASSWORD (or its _FILE form) to the
current root password. orc cannot use a random root password or a password hash."
            ;;
    esac
    [ "$(date +%s)" -lt "$deadline" ] || fail "The server did not accept connections within a minute: $error"
    sleep 1
done

# MariaDB lists other directories in the volume, such as lost+found, with the #mysql50# prefix.
user_databases="information_schema.schemata WHERE schema_name NOT LIKE '#mysql50#%'
    AND CAST(schema_name AS BINARY) NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')"

# The accounts that the server and the entrypoint manage are neither dumped nor dropped,
# so root and the health check keep their current passwords.
user_accounts="mysql.user WHERE user NOT IN ('mysql.sys', 'mysql.session', 'mysql.infoschema', 'mariadb.sys')
    AND NOT (user = 'root' AND host IN ('localhost', '$root_host'))
    AND NOT ($is_mariadb AND user = 'healthcheck' AND host IN ('localhost', '127.0.0.1', '::1'))"
# With skip-name-resolve, MariaDB ignores the accounts for host names, and cannot show them.
user_accounts="$user_accounts
    AND NOT ($is_mariadb AND @@skip_name_resolve AND host NOT REGEXP '^(localhost|[0-9.]*)\$|[:%_/]')"
account="CONCAT(QUOTE(user), '@', QUOTE(host))"
# MySQL treats roles as users. MariaDB has separate statements for them, and a built-in PUBLIC role.
is_role=false
if "$is_mariadb"; then is_role="is_role = 'Y'"; fi

# These markers let the load detect a file in another format and a truncated dump.
first_line='-- orc MySQL dump, format 1'
end_marker='orc: end of dump'
