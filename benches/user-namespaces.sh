#!/usr/bin/env bash
# Starts PostgreSQL, Redis and nginx with and without a user namespace, in turns, on the same volumes.
#
#   benches/user-namespaces.sh ARCHIVE     RUNS=11
#
# The archive has postgres:17, redis:7 and nginx:1, as `docker save` writes it.
set -euo pipefail
archive=$(realpath "${1:?name an archive of the images}")
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
own_machine "$archive"
runs=${RUNS:-11}

cd "$work"
trap '{ "$orc" down -v && "$orc" engine stop; } >/dev/null 2>&1; rm -rf "$work"' EXIT
cat >compose.yaml <<'YAML'
name: bench
x-all: &all {userns_mode: "${MODE:-host}"}
x-check: &check {start_period: 1m, start_interval: 20ms}
services:
  db: {<<: *all, image: "postgres:17", environment: [POSTGRES_PASSWORD=x], volumes: ["db:/var/lib/postgresql/data"], x-probe: {tcp: 5432}, healthcheck: *check}
  cache: {<<: *all, image: "redis:7", volumes: ["cache:/data"], x-probe: {tcp: 6379}, healthcheck: *check}
  web: {<<: *all, image: "nginx:1", x-probe: {tcp: 80}, healthcheck: *check}
volumes: {db: , cache: }
YAML
ms "$orc" image load -i "$archive" >/dev/null
# The first run creates the database.
ms "$orc" up -d --wait >/dev/null

declare -A times
for ((i = 0; i < runs; i++)); do
    for mode in host auto; do
        for flag in --detach --wait; do
            ms "$orc" down >/dev/null
            times[$mode$flag]+=" $(MODE=$mode ms "$orc" up "$flag")"
            MODE=$mode ms "$orc" up --wait >/dev/null
        done
    done
done
for flag in --detach --wait; do
    # shellcheck disable=SC2086
    for mode in host auto; do row "up $flag: userns_mode $mode" ms ${times[$mode$flag]}; done
done
