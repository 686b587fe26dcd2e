# shellcheck shell=sh disable=SC2034 # The script that follows this one uses the variables.
# The shared start of postgres-dump.sh and postgres-load.sh.
set -eu

fail() {
    printf '%s\n' "$*" >&2
    exit 1
}

query() {
    psql --no-psqlrc --no-password --quiet --no-align --tuples-only --set=ON_ERROR_STOP=1 "$@"
}

# Only the entrypoint's own process has the values of the _FILE variables, so read them again.
[ -z "${POSTGRES_USER_FILE:-}" ] || POSTGRES_USER=$(cat "$POSTGRES_USER_FILE")
[ -z "${POSTGRES_PASSWORD_FILE:-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
export PGUSER="${POSTGRES_USER:-postgres}"
export PGPASSWORD="${POSTGRES_PASSWORD:-${PGPASSWORD:-}}"
export PGDATABASE=postgres

# Always use this container's Unix socket. A shared env_file may point clients at another server.
unset PGHOSTADDR PGSERVICE
case ${PGHOST:-} in
    /*) ;;
    *) unset PGHOST ;;
esac

# Override the server, database and role settings that would stop a dump or a load.
export PGOPTIONS='-c default_transaction_read_only=off -c statement_timeout=0'

deadline=$(($(date +%s) + 60))
until pg_isready --quiet; do
    [ "$(date +%s)" -lt "$deadline" ] ||
        fail "PostgreSQL did not accept connections on its socket (port ${PGPORT:-5432}) within a minute."
    sleep 1
done

# These markers let the load detect a file in another format and a truncated dump.
first_line='-- orc PostgreSQL dump, format 1'
end_marker='orc: end of dump'
