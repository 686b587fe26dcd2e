# shellcheck shell=sh disable=SC2154 # postgres.sh runs first and sets the variables.
# Prints the roles, tablespaces and all databases as a psql script.

# Output is captured before it is filtered, because a pipeline would hide a failure.
globals=$(pg_dumpall --no-password --globals-only)
initial_superuser=$(query --command='SELECT quote_ident(rolname) FROM pg_roles WHERE oid = 10')
# A connection limit of -2 marks what is left of an interrupted DROP DATABASE.
databases=$(query --command="SELECT datname FROM pg_database
    WHERE datname NOT IN ('template0', 'orc_load') AND datconnlimit <> -2 ORDER BY datname")

printf '%s\n' "$first_line"

# The superuser who loads this dump keeps their password, which may have changed since the backup.
cat <<'SQL'
SELECT format('ALTER ROLE SESSION_USER SUPERUSER LOGIN PASSWORD %L VALID UNTIL %L',
    rolpassword, coalesce(rolvaliduntil, 'infinity')) AS restore_login
FROM pg_authid WHERE rolname = session_user \gset
SQL

# The new server already has a superuser, so CREATE ROLE must accept an existing role. If that
# superuser has another name, PostgreSQL rejects the old one as a grantor, so leave it implicit.
# open_quote tracks multi-line strings, such as role comments, which must not be changed.
printf '%s\n' "$globals" | GRANTOR=" GRANTED BY $initial_superuser;" awk '
    !open_quote && /^--/ { print; next }
    !open_quote && /^CREATE ROLE .*;$/ {
        $0 = "DO $orc$ BEGIN " $0 " EXCEPTION WHEN duplicate_object THEN NULL; END $orc$;"
    }
    !open_quote && /^GRANT / && (position = index($0, ENVIRON["GRANTOR"])) {
        $0 = substr($0, 1, position - 1) ";"
    }
    {
        print
        rest = open_quote $0
        gsub(/\047[^\047]*\047|"[^"]*"/, "", rest)
        open_quote = match(rest, /[\047"]/) ? substr(rest, RSTART, 1) : ""
    }'
echo ':restore_login;'

# pg_dumpall cannot run the TimescaleDB functions around a database, and it omits the settings
# and grants of the postgres database. PGDATABASE is never parsed as a connection string.
printf '%s\n' "$databases" | while IFS= read -r PGDATABASE; do
    timescaledb=$(query --command="SELECT extnamespace::regnamespace || ' ' || extversion
        FROM pg_extension WHERE extname = 'timescaledb'")
    case $timescaledb in
        '') pg_dump --no-password --create ;;
        'public '*)
            # These filters match nothing, so this only creates the database and connects to it.
            pg_dump --no-password --create --schema-only --schema=pg_toast --exclude-schema='*'
            # TimescaleDB can only load its catalog into the version that it was dumped from.
            echo "CREATE EXTENSION timescaledb SCHEMA public VERSION '${timescaledb#public }';"
            echo 'SELECT public.timescaledb_pre_restore();'
            pg_dump --no-password
            echo 'SELECT public.timescaledb_post_restore();'
            ;;
        *) fail "Cannot dump database $PGDATABASE: TimescaleDB must be installed in the public schema." ;;
    esac
done

printf '\\echo %s\n' "$end_marker"
