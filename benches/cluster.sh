#!/usr/bin/env bash
# Measures a cluster with one manager and three workers, each in its own namespaces on this machine: how long a node takes
# to join, how long `up` takes for 12 and 50 sleeping replicas, and the traffic between containers on two nodes.
# Then it runs failover.sh.
#
#   benches/cluster.sh                   ORC=target/.../release/orc  RUNS=5
#
# nodes.sh explains the comparison with Swarm. The traffic needs python3.
set -euo pipefail

source "$(dirname "$0")/nodes.sh"

# traffic SERVER CLIENT ADDRESS : prints how many Gbit/s one connection carries in two seconds. SERVER and CLIENT are
# commands that enter a network namespace.
traffic() {
    local receive='import socket, time
s = socket.create_server(("", 7000)); s.settimeout(20); c, _ = s.accept(); n = 0; t = time.time()
while True:
    d = c.recv(1 << 20)
    if not d: break
    n += len(d)
print(round(n * 8 / (time.time() - t) / 1e9, 2))'
    local send='import socket, sys, time
for _ in range(100):
    try: c = socket.create_connection((sys.argv[1], 7000)); break
    except OSError: time.sleep(0.05)
d = bytes(1 << 20); t = time.time()
while time.time() - t < 2: c.sendall(d)'
    $2 python3 -c "$send" "$3" &
    $1 python3 -c "$receive"
    wait $!
}

# links WHO NODE1 NODE2 ADDRESS1 CONTAINER1 CONTAINER2 : compares the traffic of two containers with that of their nodes
links() {
    local address bare overlay
    address=$($5 ip -o -4 address show eth0 | grep -oE '[0-9.]+/' | tr -d /)
    for ((r = 0; r < runs; r++)); do
        bare=$(traffic "$2" "$3" "$4") overlay=$(traffic "$5" "$6" "$address")
        echo "$overlay" >>"$work/$1.traffic"
        awk "BEGIN { printf \"%.2f\\n\", $overlay / $bare }" >>"$work/$1.share"
    done
}

measure_orc() {
    quiet "$nodes" up 4
    # Swarm does not encrypt either. encryption.sh measures the default.
    quiet on n1 orc cluster init --encrypted=false
    token=$(on n1 orc cluster token worker -q --uses 100)
    for node in n2 n3 n4; do quiet on $node orc join 10.0.0.11 --token "$token"; done
    for ((r = 0; r < runs; r++)); do
        quiet on n4 orc leave
        sleep 0.3 # a manager accepts five attempts per second from one address
        sample orc.join on n4 orc join 10.0.0.11 --token "$token"
    done
    stack "$work/st/compose.yaml" 1
    cd "$work/st"
    for size in 12 50; do
        for ((r = 0; r < runs; r++)); do
            sample "orc.up$size" on n1 orc up -d --scale "s1=$size"
            quiet on n1 orc down -t 1
        done
    done
    quiet on n1 orc up -d --scale s1=4
    inside() { echo "on $1 nsenter -n -t $(on "$1" pgrep -f 'demo sleep')"; }
    links orc "on n1" "on n2" 10.0.0.11 "$(inside n1)" "$(inside n2)"
    quiet "$nodes" down
}

measure_swarm() {
    token=$(d 1 swarm join-token -q worker)
    for ((r = 0; r < runs; r++)); do
        quiet d 4 swarm leave
        quiet d 1 node rm --force n4
        sample swarm.join d 4 swarm join --token "$token" 10.251.0.1:2377
    done
    # Counting processes takes less of the processors than asking four daemons.
    runs_exactly() { [ "$(cat /sys/fs/cgroup/{,pids/}peers-n*/*/cgroup.procs 2>/dev/null | xargs -r ps -o args= -p | grep -c 'park$')" = "$1" ]; }
    start() { d 1 stack deploy --resolve-image never --detach=true -c "$work/swarm.yaml" "$1" && await runs_exactly "$size"; }
    for size in 12 50; do
        image=$IMAGE command='[park]' stack "$work/swarm.yaml" 1 "deploy: {replicas: $size}"
        for ((r = 0; r < runs; r++)); do
            sample "swarm.up$size" start "st$size-$r"
            quiet d 1 stack rm "st$size-$r"
            await runs_exactly 0
            sleep 3 # Swarm removes containers and networks in the background
        done
    done
    quiet d 1 network create -d overlay --attachable traffic
    inside() { echo "nsenter -n -t $(d "$1" inspect -f '{{.State.Pid}}' "$(d "$1" run -d --network traffic "$IMAGE")")"; }
    links swarm "in_n 1" "in_n 2" 10.251.0.1 "$(inside 1)" "$(inside 2)"
}

measure_orc
with_swarm 1 3 measure_swarm
heading
compare "a node joins, ms" join
compare "  processor time, ms" join.cpu
for size in 12 50; do
    compare "up of $size replicas on 4 nodes, ms" "up$size"
    compare "  processor time, ms" "up$size.cpu"
done
compare "traffic between containers on two nodes, Gbit/s" traffic
columns "  compared with the bare link" "$(middle orc.share)" "$(middle swarm.share)"
echo "One machine without a cluster: run start.sh, memory.sh and compose.sh."
echo
PEER=$peer "$(dirname "$script")/failover.sh"
