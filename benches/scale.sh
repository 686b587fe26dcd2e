#!/bin/bash
# Measures a real manager with simulated agents: scale.sh [NODES]. The default is 10,000 nodes with 100,000 tasks, which
# needs 3 GiB of memory. SCALE=path selects a build of manager/examples/scale; otherwise this script builds it.
set -euo pipefail
nodes=${1:-10000}
SCALE=${SCALE:+$(realpath "$SCALE")}
cd "$(dirname "$0")/.."
if [ -z "$SCALE" ]; then
    cargo build --release -p manager --example scale
    SCALE=target/$(rustc -vV | sed -n 's/^host: //p')/release/examples/scale
fi
# /tmp may be in memory, and the log needs a disk.
work=$(mktemp -d /var/tmp/orc-bench.XXXXXX)
trap 'rm -rf "$work"' EXIT
ulimit -n $((nodes + 1000))

isolated() { unshare --net -- sh -c 'ip link set lo up && exec "$@"' sh "$SCALE" "$@"; }
isolated commits "$work/commits"
"$SCALE" place "$nodes"
isolated agents "$nodes" "$work/agents"
speed=$(cargo test --quiet --release -p orc-tests --test sim the_same_seed -- --ignored --nocapture | sed -n 's/^simulated seconds per second: //p')
printf '%-78s %18s\n' "simulated time per second of one core, 3 managers, 50 agents, with faults" "$speed s"
