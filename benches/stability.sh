#!/usr/bin/env bash
# Counts the replicas that move in a healthy cluster on poor machines: three managers with default settings, 80 ms of delay
# in each direction, 1 % packet loss, and a busy loop on each CPU.
#
#   benches/stability.sh                 ORC=target/.../release/orc  MINUTES=20
#
# It needs `ping`, and Debian's vde-switch and vde-wirefilter, which also work on kernels without netem.
set -euo pipefail

# shellcheck source=/dev/null
source "$(dirname "$0")/nodes.sh"
minutes=${MINUTES:-20}
: "${work:?}" "${nodes:?}"

# impair NODE : leads the node's link through a filter. A packet passes two links, so each adds half of the delay and loss.
impair() {
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    on switch bash -ec '
        ip link add "$1-side" type bridge
        for tap in near far; do ip tuntap add "$1-$tap" mode tap; done
        ip link set "$1" master "$1-side"
        ip link set "$1-near" master "$1-side" up
        ip link set "$1-far" master br0 up
        ip link set "$1-side" up
        vde_switch --daemon --hub --tap "$1-near" --sock "$2"
        sleep infinity | wirefilter -v "$2:tap://$1-far" -d 40 -l 0.5 &
    ' impair "$1" "$work/$1.hub" </dev/null >"$work/$1.log" 2>&1
}

containers() { for node in n1 n2 n3; do on "$node" pgrep -f '^demo sleep' | sed "s/^/$node /" || true; done | sort; }
logged() { cat "$work"/nodes/n?/data/engine.log | grep -c "$1" || true; }

quiet "$nodes" up 3
for node in n1 n2 n3; do impair "$node"; done
quiet on n1 orc cluster init
for node in n2 n3; do
    quiet on "$node" orc join 10.0.0.11 --token "$(on n1 orc cluster token manager -q)"
done
stack "$work/st/compose.yaml" 1 "deploy: {replicas: 6}"
cd "$work/st"
quiet on n1 orc up -d --wait
before=$(containers)
[ "$(wc -l <<<"$before")" = 6 ] || { echo "expected six containers, found: $before" >&2; exit 1; }
elections=$(logged 'was elected leader')

# The loops end with their node.
for ((cpu = 0; cpu < $(nproc); cpu++)); do on "n$((cpu % 3 + 1))" sha256sum /dev/zero & done
on n1 ping -q -i 1 -w $((minutes * 60)) 10.0.0.12 | tail -2

echo "replicas that moved or restarted: $(comm -23 <(echo "$before") <(containers) | wc -l)"
echo "times that a node was down:       $(logged 'WARN.* node_down:')"
echo "new leaders, as seen by the three managers: $(($(logged 'was elected leader') - elections))"
