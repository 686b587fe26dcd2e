#!/usr/bin/env bash
# Searches 1 GiB of logs of removed containers on three nodes, beside grep on the same text. Needs GNU time.
#
#   benches/search.sh     RUNS=5
set -euo pipefail
# shellcheck source=benches/nodes.sh
. "$(dirname "$0")/nodes.sh"
cd "$work"
quiet "$nodes" up 3
quiet on n1 orc cluster init
for node in n2 n3; do quiet on "$node" orc join 10.0.0.11 --token "$(on n1 orc cluster token manager -q)"; done

# Each of six containers prints a sixth. One line in 10,000 is an error.
awk 'BEGIN { for (n = 1; bytes < 2 ^ 30 / 6; n++) {
    line = sprintf("%s request=%08x method=GET path=/orders/%d/items status=200 agent=curl user=%d took %d ms %s",
        n % 10000 ? "INFO" : "ERROR", rand() * 2 ^ 31, rand() * 1e6, rand() * 1e4, rand() * 900, n % 10000 ? "" : "timeout")
    print line; bytes += length(line) + 1 } }' >part
cat part part part part part part >text
service="{image: orc/demo, command: demo cat /part, volumes: ['$work/part:/part:ro'], restart: 'no', deploy: {mode: global}, logging: {options: {max-file: '30'}}}"
echo "{name: search, services: {a: $service, b: $service}}" >compose.yaml
quiet on n1 orc up -d
has_ended() { [ -z "$(on n1 orc ps -q)" ]; }
await has_ended
quiet on n1 orc down
for node in n1 n2 n3; do quiet on "$node" orc engine restart; done
await on n1 orc history >/dev/null 2>&1
sync

for pattern in timeout 'timeout|refused' '^ERROR.*took [0-9]{3} ms' 'user=[0-9]{5}'; do
    ours=() theirs=()
    for ((r = 0; r < runs; r++)); do
        ours+=("$(ms on n1 sh -c "exec time -ao peaks -f %M orc logs --all --no-log-prefix --grep '$pattern' >ours")")
        theirs+=("$(ms on n1 sh -c "LC_ALL=C grep -E '$pattern' text >theirs || [ \$? = 1 ]")")
    done
    cmp <(sort ours) <(sort theirs)
    row "$pattern: orc" ms "${ours[@]}"
    row "$pattern: grep" ms "${theirs[@]}"
done
row "peak memory of the command" MiB $(($(sort -n peaks | tail -1) / 1024))
for node in n1 n2 n3; do
    row "peak memory of the engine of $node" MiB "$(on "$node" cat "/proc/$(on "$node" pgrep -f 'engine run')/status" | awk '/VmHWM/ { print $2 / 1024 }')"
done
