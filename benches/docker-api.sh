#!/usr/bin/env bash
# Measures the same `docker` program with orc and with a Docker daemon, in turns. Needs a static busybox.
#
#   benches/docker-api.sh     RUNS=21  BUSYBOX=/bin/busybox  TOOLS=directory/with/docker/and/dockerd
set -euo pipefail
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
# shellcheck source=benches/two-daemons.sh
. benches/two-daemons.sh

# compare NAME ARGUMENT... : runs a command of `docker` with both daemons
compare() {
    local what=$1 ours=() theirs=() i
    shift
    for ((i = 0; i < runs; i++)); do
        ours+=("$(ms on orc "$@")")
        theirs+=("$(ms on docker "$@")")
    done
    row "$what: orc" ms "${ours[@]}"
    row "$what: Docker" ms "${theirs[@]}"
}

compare "run --rm busybox true" run --rm busybox true
for name in orc docker; do
    for _ in {1..100}; do on "$name" run -d busybox sleep 1000 >/dev/null; done
done
compare "ps of 100 containers" ps
