#!/usr/bin/env bash
# Measures the memory of the engine and all shims for N containers (10) with a published port each, after `ps`, `logs`,
# `stats` and `exec`. It prints KiB from /proc/PID/smaps_rollup. Anonymous memory is what the kernel cannot reclaim. PSS
# adds the pages of the program, and divides shared ones among their processes. The programs in the containers do not count.
#
#   benches/memory.sh [N]        ORC=target/.../release/orc
set -euo pipefail
source "$(dirname "$0")/lib.sh"
own_machine "$@"
trap '"$orc" -f "$work/compose.yaml" down >/dev/null 2>&1; "$orc" engine stop >/dev/null 2>&1; rm -rf "$work"' EXIT

count=${1:-10}
stack "$work/compose.yaml" "$count" 'ports: ["127.0.0.1:2%03d:80"]'
"$orc" -f "$work/compose.yaml" up -d --wait >"$work/log" 2>&1 || { cat "$work/log" >&2; exit 1; }
for command in ps logs "stats --no-stream" "exec -T s1 demo echo"; do
    # shellcheck disable=SC2086
    "$orc" -f "$work/compose.yaml" $command >"$work/log" </dev/null
done
# The engine frees the memory that it used to start containers.
sleep 5

kib() { awk -v what="$1:" '$1 == what { print $2 }' "/proc/$2/smaps_rollup"; }
declare -A total=()
for process in /proc/[0-9]*; do
    pid=${process#/proc/}
    words=$(tr '\0' ' ' <"$process/cmdline" 2>/dev/null) || continue
    case "$words" in
        *" engine run "*) kind=engine ;;
        "orc shim "*) kind=shims ;;
        *) continue ;;
    esac
    for what in Pss Anonymous; do
        total[$kind $what]=$((${total[$kind $what]:-0} + $(kib $what "$pid")))
    done
done
for kind in engine shims; do
    row "$kind, $count containers: PSS" KiB "${total[$kind Pss]}"
    row "$kind, $count containers: anonymous" KiB "${total[$kind Anonymous]}"
done
row "all of orc, $count containers: PSS" KiB $((total[engine Pss] + total[shims Pss]))
row "all of orc, $count containers: anonymous" KiB $((total[engine Anonymous] + total[shims Anonymous]))
