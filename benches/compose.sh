#!/usr/bin/env bash
# Measures `up -d`, a second `up -d`, `ps` and `down` for stacks of N services with one sleeping container each. PEER
# names another program to compare with.
#
#   benches/compose.sh [sizes...]        ORC=target/.../release/orc  RUNS=5
#   PEER="docker compose" PEER_IMAGE=img PEER_COMMAND='["park"]' benches/compose.sh 1 10 50
#
# With ARCHIVE, the output of `docker save PEER_IMAGE`, orc runs the peer's image and command in place of its own.
#
# The programs take turns, so that noise affects both. Results are in milliseconds.
set -euo pipefail

source "$(dirname "$0")/lib.sh"
trap '"$orc" engine stop >/dev/null 2>&1 || true; rm -rf "$work"' EXIT

if [ -n "${ARCHIVE:-}" ]; then
    ms "$orc" image load -i "$ARCHIVE" >/dev/null
    image=$PEER_IMAGE command=$PEER_COMMAND
fi

measure() { # measure NAME DIRECTORY COMMAND... : appends the results of one round to `figures`
    local name=$1 dir=$2
    shift 2
    cd "$dir"
    figures["$name up"]+=" $(ms "$@" up -d)"
    figures["$name up again"]+=" $(ms "$@" up -d)"
    figures["$name ps"]+=" $(ms "$@" ps)"
    figures["$name down"]+=" $(ms "$@" down -t 1)"
    cd - >/dev/null
}

for n in "${@:-1 10 50}"; do
    for size in $n; do
        declare -A figures=()
        stack "$work/orc$size/compose.yaml" "$size"
        [ -z "${PEER:-}" ] ||
            image=$PEER_IMAGE command=$PEER_COMMAND stack "$work/peer$size/compose.yaml" "$size"
        "$orc" version >/dev/null
        for ((r = 0; r < runs; r++)); do
            measure orc "$work/orc$size" "$orc"
            [ -z "${PEER:-}" ] || measure peer "$work/peer$size" $PEER
        done
        for what in "up" "up again" "ps" "down"; do
            for engine in orc peer; do
                [ -z "${figures["$engine $what"]:-}" ] || row "$engine $what, $size services" ms ${figures["$engine $what"]}
            done
        done
    done
done
