#!/usr/bin/env bash
# Measures `orc plan` for a new stack whose services form one dependency chain, and `orc ls` meanwhile.
#
#   benches/plan.sh [SERVICES...]        ORC=target/.../release/orc  RUNS=5
set -euo pipefail
# shellcheck source=benches/lib.sh disable=SC2154
source "$(dirname "$0")/lib.sh"
own_machine "$@"
trap '"$orc" engine stop >/dev/null 2>&1; rm -rf "$work"' EXIT

# A plan with changes has the exit code 2.
plan() { "$orc" -f "$work/compose.yaml" plan || [ $? = 2 ]; }

[ $# != 0 ] || set -- 200 2000
ms "$orc" ls >/dev/null
for size; do
    {
        echo "services:"
        echo "  s1: {image: orc/demo}"
        for ((i = 2; i <= size; i++)); do echo "  s$i: {image: orc/demo, depends_on: [s$((i - 1))]}"; done
    } >"$work/compose.yaml"
    took=() listed=()
    for ((r = 0; r < runs; r++)); do took+=("$(ms plan)"); done
    ms plan >/dev/null &
    while kill -0 $! 2>/dev/null; do listed+=("$(ms "$orc" ls)"); done
    wait $!
    row "plan of $size services" ms "${took[@]}"
    row "ls meanwhile" ms "${listed[@]}"
done
