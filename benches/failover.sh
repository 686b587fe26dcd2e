#!/usr/bin/env bash
# Measures a cluster of three managers and a worker: rolling updates of 10 replicas, a worker that is lost and returns,
# and a leader that is killed or hands over. For the other nodes, a cut link is the same as a power cut.
#
#   benches/failover.sh                  ORC=target/.../release/orc  RUNS=5
#
# nodes.sh explains the comparison with Swarm, which is measured once, because it takes minutes.
set -euo pipefail

source "$(dirname "$0")/nodes.sh"

# service ORDER : writes a new version of the service
service() {
    stack "$work/st/compose.yaml" 1 "environment: {VERSION: '$(now)'}" \
        "deploy: {replicas: 10, update_config: {parallelism: 1, monitor: 1ms, order: $1}}"
}

# running COUNT NODE... : succeeds if the nodes have this number of replicas
running() { [ "$(for node in "${@:2}"; do on "$node" pgrep -f 'demo sleep' || true; done | wc -l)" = "$1" ]; }

# hand_over WHO COMMAND... : repeats `change` while a command ends the leadership. Notes the failures and the slowest call.
hand_over() {
    local failed=0 longest=0 from took
    (sleep 0.5; quiet "${@:2}"; sleep 1) &
    while kill -0 $! 2>/dev/null; do
        from=$(now)
        change || failed=$((failed + 1))
        took=$((($(now) - from) / 1000))
        longest=$((took > longest ? took : longest))
    done
    echo $failed >>"$work/$1.failed"
    echo $longest >>"$work/$1.pause"
}

# restarts WHO BEFORE : notes how many of the earlier `containers` are gone
restarts() { comm -23 <(sort <<<"$2") <(containers | sort) | wc -l >>"$work/$1.restarts"; }

# choose COMMAND... : sets `leader` and `other` to the numbers of two managers; the command is orc or docker
choose() {
    leader=$("$@" node ls --format '{{.Hostname}} {{.ManagerStatus}}' | sed -n 's/^n\(.\) Leader/\1/p')
    other=$((leader % 3 + 1))
}

fail_leaders_of_orc() {
    change() { on "n$other" orc node set n4 --label "at=$(now)" &>/dev/null; }
    containers() { for node in n1 n2 n3 n4; do on $node pgrep -f 'demo sleep' | sed "s/^/$node /" || true; done; }
    restart() { quiet on "n$leader" orc ls; sleep 2; }
    before=$(containers)
    for ((r = 0; r < runs; r++)); do
        choose on n1 orc
        hand_over orc on "n$leader" orc engine stop
        restart
        choose on n1 orc
        on "n$leader" kill -KILL "$(tr -dc 0-9 <"$ORC_NODES/n$leader/data/engine.lock")"
        sample orc.killed await change
        restart
    done
    restarts orc "$before"
}

fail_leaders_of_swarm() {
    change() { d "$other" node update --label-add "at=$(now)" n4 &>/dev/null; }
    containers() { for i in 1 2 3; do d $i ps -q; done; }
    before=$(containers)
    choose d 1
    hand_over swarm d "$other" node demote "n$leader"
    sleep 10
    quiet d "$other" node promote "n$leader"
    sleep 10
    choose d "$other"
    kill -KILL "$(<"$S/n$leader/pid")"
    sample swarm.killed await change
    quiet start_node "$leader"
    restarts swarm "$before"
}

# Measures how soon commands give up.
measure_refusals() {
    fails() { ! "$@"; }
    stack "$work/nowhere/compose.yaml" 1 "deploy: {placement: {constraints: [node.labels.disk == none]}}"
    sample orc.unplaced fails on n1 orc -f "$work/nowhere/compose.yaml" up -d
    quiet on n1 orc -p nowhere down
    sample orc.join fails on n5 orc join 10.0.0.99 --token "$(on n1 orc cluster token worker -q)"
    quiet on n1 orc rebalance
    quiet "$nodes" cut n4
    sample orc.logs fails on n1 orc logs
}

measure_orc() {
    quiet "$nodes" up 5
    quiet on n1 orc cluster init
    for number in 2 3 4; do
        role=$( ((number <= 3)) && echo manager || echo worker)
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
        sample orc.replaced await running 0 n4
    done
    fail_leaders_of_orc
    measure_refusals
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
    fail_leaders_of_swarm
}

measure_orc
with_swarm 3 1 measure_swarm
heading
compare "a node is lost, until its tasks run elsewhere, ms" lost
compare "it returns after 10 s, until it has routes, ms" back
compare "  then until its replaced tasks have stopped, ms" replaced
compare "the leader is killed, until the next change, ms" killed
columns "  slowest run" "$(sort -n "$work/orc.killed" | tail -1)"
compare "the leader hands over: failed calls" failed
compare "  slowest call, with the start of the client, ms" pause
compare "containers restarted by these faults" restarts
compare "update of 10 replicas, stop-first, ms" stop-first
compare "update of 10 replicas, start-first, ms" start-first
compare "up fails because no node fits, ms" unplaced
compare "join gives up on a silent address, ms" join
compare "logs gives up on a silent node, ms" logs
