#!/bin/sh
# Starts Patroni with the name of this replica and the passwords.
set -eu
name=$(uname -n)
password=$(cat /run/secrets/db_admin_password)
export PATRONI_NAME="$name"
export PATRONI_RESTAPI_CONNECT_ADDRESS="$name:8008" PATRONI_POSTGRESQL_CONNECT_ADDRESS="$name:5432"
export PATRONI_SUPERUSER_USERNAME=postgres PATRONI_SUPERUSER_PASSWORD="$password"
export PATRONI_REPLICATION_USERNAME=replicator PATRONI_REPLICATION_PASSWORD="$password"
exec patroni /patroni.yaml
