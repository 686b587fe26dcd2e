#!/usr/bin/env bash
# Measures scaling, balancing, the cost of sampling, and the dashboard's delay. Needs wrk and curl.
#
#   benches/load.sh [scale] [balance] [sample]     RUNS=5
set -euo pipefail
# shellcheck source=benches/nodes.sh
. "$(dirname "$0")/nodes.sh"
cp examples/stacks/autoscale/compose.yaml "$work/autoscale.yaml"
quiet "$nodes" up 3
cd "$work"

cluster() {
    quiet on n1 orc cluster init
    for node in n2 n3; do quiet on "$node" orc join 10.0.0.11 --token "$(on n1 orc cluster token manager -q)"; done
}

# One client keeps one replica busy at a time, so the load is the same with any number of them.
scale() {
    local from count last=2
    quiet on n2 orc -f autoscale.yaml up -d --wait
    from=$(now)
    on n2 wrk -t1 -c1 -d20 -H 'Connection: close' http://10.0.0.12:8080/ >requests &
    sleep 1
    on n1 pkill -KILL -f 'engine run'
    sleep 3
    quiet on n1 orc engine restart
    while (($(now) - from < 50000000)); do
        count=$(on n2 orc -p autoscale ps -q | wc -l)
        [ "$count" = "$last" ] || echo "after $((($(now) - from) / 1000)) ms: $count replicas; $(on n2 orc -p autoscale why | tail -1)"
        last=$count
        sleep 0.25
    done
    grep -E 'requests in|errors|Non-2xx' requests
    quiet on n1 orc -p autoscale down
}

# Each replica does one request at a time: two in 10 ms, and one in 50 ms. Six clients use a new connection for each.
balance() {
    local rule times
    for rule in "" "x-balance: {metric: {port: 80, name: jobs_in_progress}}"; do
        echo "services: {web: {image: orc/demo, command: demo work 80 10, ports: ['8080:80'], x-probe: {tcp: 80}, deploy: {replicas: 3, $rule}}}" >balance.yaml
        quiet on n1 orc -p balance -f balance.yaml up -d --wait
        quiet on n1 orc -p balance exec -T web demo put http://127.0.0.1/milliseconds 50
        times=()
        for ((r = -2; r < runs; r++)); do
            on n1 wrk -t1 -c6 -d4 -H 'Connection: close' http://10.0.0.12:8080/ >requests
            # The first runs give the weights time to move.
            ((r < 0)) || times+=("$(awk '$1 == "Latency" { print $2 + 0 }' requests)")
        done
        row "mean latency: ${rule:+balanced}${rule:+ }(one of three is slow)" ms "${times[@]}"
    done
    quiet on n1 orc -p balance down
}

sample() {
    local engine before link pid from times=()
    echo "services: {idle: {image: orc/demo, command: demo sleep, scale: 200}}" >many.yaml
    quiet on n1 orc -p many -f many.yaml up -d
    engine=$(on n1 pgrep -f 'engine run')
    used() { on n1 cat "/proc/$engine/stat" | awk '{ print $14 + $15 }'; }
    share() {
        sleep 3
        before=$(used)
        sleep 20
        row "$1" "% of a core" "$(awk -v ticks=$(($(used) - before)) 'BEGIN { print ticks / 20 }')"
    }
    share "engine with 200 containers, unwatched"
    quiet on n1 orc engine record on
    share "the same, recording"
    quiet on n1 orc engine record off
    on n1 orc ui >address 2>/dev/null &
    await test -s address
    link=$(<address)
    on n1 curl -sN "$link?live" >events &
    share "the same, sampled for a dashboard"
    for ((r = 1; r <= runs; r++)); do
        pid=$(on n1 pgrep -of 'demo sleep') from=$(now)
        on n1 kill -KILL "$pid"
        await grep -qF "<td>$((200 - r)) of 200" events
        times+=($((($(now) - from) / 1000)))
        sleep 0.3
    done
    row "a killed container reaches the page" ms "${times[@]}"
    on n1 pkill -f 'orc ui'
    quiet on n1 orc -p many down
}

[ $# -gt 0 ] || set -- sample balance scale
[[ $* != *sample* ]] || sample "$@"
cluster
for part in "$@"; do [ "$part" = sample ] || "$part"; done
