#!/usr/bin/env bash
# Measures a cluster of four nodes: rolling updates of 10 replicas, how soon the tasks of a lost node run elsewhere, and
# how soon that node knows of it after its return. For the other nodes, a cut link is the same as a power cut.
#
#   benches/failover.sh                  ORC=target/.../release/orc  RUNS=5  MANAGERS=3
#
# nodes.sh explains the comparison with Swarm, which is measured once, because it takes minutes.
set -euo pipefail

source "$(dirname "$0")/nodes.sh"
managers=${MANAGERS:-3}

# service ORDER : writes a new version of the service
service() {
    stack "$work/st/compose.yaml" 1 "environment: {VERSION: '$(now)'}" \
        "deploy: {replicas: 10, update_config: {parallelism: 1, monitor: 1ms, order: $1}}"
}

# running COUNT NODE... : succeeds if the nodes have this number of replicas
running() { [ "$(for node in "${@:2}"; do on "$node" pgrep -f 'demo sleep' || true; done | wc -l)" = "$1" ]; }

measure_orc() {
    quiet "$nodes" up 4
    quiet on n1 orc cluster init
    for number in 2 3 4; do
        role=$( ((number <= managers)) && echo manager || echo worker)
        quiet on "n$number" orc join 10.0.0.11 --token "$(on n1 orc cluster token "$role" -q)"
    done
    service stop-first
    cd "$work/st"
    quiet on n1 orc up -d
    routes() { on n4 ip route | grep encap; }
    has_new_routes() { [ "$(routes)" != "$old_routes" ]; }
    for ((r = 0; r < runs; r++)); do
        for order in stop-first start-first; do
            service $order
            sample "orc.$order" on n1 orc up -d
        done
        quiet on n1 orc rebalance
        quiet "$nodes" cut n4
        sleep 10 &
        sample orc.lost await running 10 n1 n2 n3
        wait
        old_routes=$(routes)
        quiet "$nodes" heal n4
        sample orc.back await has_new_routes
        await running 0 n4
    done
    quiet "$nodes" down
}

measure_swarm() {
    image=$IMAGE command='[park]' service stop-first
    quiet d 1 stack deploy --resolve-image never --detach=true -c "$work/st/compose.yaml" st
    quiet wait_live st_s1 10
    is_updated() { [ "$(for i in 1 2 3 4; do d $i ps -q -f "label=order=$1"; done | wc -l)" = 10 ]; }
    update() { d 1 service update -d --no-resolve-image --update-order "$1" --container-label-add "order=$1" st_s1 && await is_updated "$1"; }
    for order in stop-first start-first; do
        sample "swarm.$order" update $order
        sleep 5 # the last old container stops
    done
    kill_node 4
    sample swarm.lost wait_live st_s1 10
}

measure_orc
with_swarm "$managers" $((4 - managers)) measure_swarm
heading
compare "a node is lost, until its tasks run elsewhere, ms" lost 6000 3000
compare "it returns after 10 s, until it has routes, ms" back 1000
compare "update of 10 replicas, stop-first, ms" stop-first 0.33 0.10
compare "update of 10 replicas, start-first, ms" start-first 0.33 0.10
