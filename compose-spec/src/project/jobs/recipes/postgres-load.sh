# shellcheck shell=sh disable=SC2154 # postgres.sh runs first and sets the variables.
# Replaces everything in a newly initialized server with the dump on stdin.

IFS= read -r line || true
[ "$line" = "$first_line" ] || fail 'The input is not a PostgreSQL dump that orc created.'

# Remove everything that the init scripts created. They may have changed postgres and template1
# too, and the dump recreates both, so work from a temporary database. A failed load leaves that.
query --dbname=orc_load --command='' 2>/dev/null || query --command='CREATE DATABASE orc_load TEMPLATE template0'
query --dbname=orc_load <<'SQL'
SET client_min_messages = warning;
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname),
    format('DROP DATABASE %I WITH (FORCE)', datname)
FROM pg_database WHERE datname NOT IN ('template0', 'orc_load') \gexec
SELECT format('DROP TABLESPACE %I', spcname) FROM pg_tablespace WHERE spcname !~ '^pg_' \gexec
SELECT format('DROP OWNED BY %I', rolname), format('DROP ROLE %I', rolname)
FROM pg_roles WHERE rolname !~ '^pg_' AND rolname <> session_user ORDER BY oid DESC \gexec
SQL

# Query results are discarded, so the only output is the marker that ends the dump.
output=$(query --dbname=orc_load --output=/dev/null --file=-)
[ "$output" = "$end_marker" ] || fail 'The PostgreSQL dump is incomplete.'

query --command='DROP DATABASE orc_load WITH (FORCE)'
