#!/usr/bin/env bash
# Measures the time until an image with a new layer of 50 MB, which one node has built, runs on four nodes. Swarm gets it through a
# registry. Then the link of that node is limited to 200 Mbit/s. Needs `tc`, and `docker-registry` for Swarm.
#
#   benches/layer.sh     RUNS=5
#
# nodes.sh explains the comparison with Swarm.
set -euo pipefail
# shellcheck source=benches/nodes.sh
source "$(dirname "$0")/nodes.sh"
mkdir "$work/app" && cd "$work/app"
deploy="deploy: {mode: global, update_config: {parallelism: 0, monitor: 1ms}}"

# edit BASE : writes a context with a file that does not compress
edit() {
    printf 'FROM %s\nCOPY payload /payload\n' "$1" >Dockerfile
    head -c 50000000 /dev/urandom >payload
}

# all_run PATTERN : whether four such processes see the new file
all_run() {
    [ "$(pgrep -f "$1" | while read -r pid; do ! cmp -s -n 16 payload "/proc/$pid/root/payload" || echo; done | wc -l)" = 4 ]
}

# rounds SERIES : deploys new images with orc
rounds() {
    local before
    start() { on n1 orc up -d --wait & await all_run 'demo sleep$'; }
    for ((r = 0; r < runs; r++)); do
        edit orc/demo && quiet on n1 orc image build -t app . && sync
        before=$(sent)
        sample "$1" start && wait $!
        echo $((($(sent) - before) / 1000000)) >>"$work/$1.sent"
    done
}
sent() { on n1 cat /proc/net/dev | awk '$1 == "eth0:" { print $10 }'; }

measure_orc() {
    quiet "$nodes" up 4
    quiet on n1 orc cluster init
    token=$(on n1 orc cluster token worker -q --uses 3)
    for node in n2 n3 n4; do quiet on $node orc join 10.0.0.11 --token "$token"; done
    image=app stack compose.yaml 1 "$deploy" "stop_signal: SIGKILL"
    runs=1 rounds first
    rounds orc.layer
    on n1 tc qdisc add dev eth0 root tbf rate 200mbit burst 256k latency 100ms
    rounds orc.slow
    quiet "$nodes" down
}

# shellcheck disable=SC2153,SC2329  # the peer sets IMAGE, and `sample` calls `start`
measure_swarm() {
    # Docker trusts a registry without TLS only on loopback, so each node serves the same directory there.
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $work/registry}}, http: {addr: '127.0.0.1:5000'}}" >../registry.yaml
    for node in 1 2 3 4; do in_n $node docker-registry serve ../registry.yaml >/dev/null 2>&1 & done
    start() { d 1 push "$image" && d 1 stack deploy --detach=true -c ../swarm.yaml app && await all_run 'park$'; }
    for ((r = 0; r <= runs; r++)); do
        image=127.0.0.1:5000/app:$r series=swarm.layer
        edit "$IMAGE" && quiet d 1 build -t "$image" . && sync
        command="[park]" stack ../swarm.yaml 1 "$deploy" "stop_signal: SIGKILL"
        ((r)) || series=first
        sample $series start
    done
}

measure_orc
with_swarm 1 3 measure_swarm
heading
compare "a new layer runs on four nodes, ms" layer
compare "  processor time, ms" layer.cpu
compare "the same at 200 Mbit/s, ms" slow
compare "  sent by the first node, MB" slow.sent
