#!/bin/sh
# Creates the application's user and database. Patroni runs this once, with a connection string.
set -eu
psql "$1" -v ON_ERROR_STOP=1 <<'END'
\set password `cat /run/secrets/db_password`
CREATE ROLE app LOGIN PASSWORD :'password';
CREATE DATABASE app OWNER app;
END
