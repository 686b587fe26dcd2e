#!/usr/bin/env bash
# Compares an encrypted network with the same WireGuard without orc, and published ports with those of another build. Needs iperf3 and wg.
#
#   benches/encryption.sh     RUNS=5  BEFORE=path/to/an/earlier/orc
#
# If the kernel has no WireGuard, it installs the library's own program, boringtun-cli, in `target/tools`.
set -euo pipefail
# shellcheck source=benches/nodes.sh
. "$(dirname "$0")/nodes.sh"
library=$PWD/target/tools/bin/boringtun-cli

# rate SERIES COMMAND... : adds the Gbit/s of one connection to a series. The command ends with the client's flags.
rate() {
    await "${@:2}" --time 2 --format m >"$work/rate" 2>&1
    awk '/receiver/ { print $7 / 1000 }' "$work/rate" >>"$work/$1"
}

# start NAME FLAG... : creates three nodes, of which n3 stays outside of the cluster. n1 runs the server, and n2 a client.
start() {
    export ORC_NODES=$work/$1
    quiet "$nodes" up 3
    quiet on n1 orc cluster init "${@:2}"
    quiet on n2 orc join 10.0.0.11 --token "$(on n1 orc cluster token worker -q)"
    quiet on n1 orc -f "$work/compose.yaml" up -d --wait
}

wireguard() {
    local n
    for n in 1 2; do (umask 077 && wg genkey >"$work/key$n"); done
    for n in 1 2; do
        if ! on "n$n" ip link add wg0 type wireguard 2>/dev/null; then
            [ -x "$library" ] || cargo install --quiet --locked --root "${library%/bin/*}" boringtun-cli
            on "n$n" "$library" --foreground --disable-drop-privileges --threads "$(nproc)" wg0 >/dev/null 2>&1 &
            await on "n$n" test -S /run/wireguard/wg0.sock
        fi
        on "n$n" wg set wg0 listen-port 5000 private-key "$work/key$n" \
            peer "$(wg pubkey <"$work/key$((3 - n))")" endpoint "10.0.0.1$((3 - n)):5000" allowed-ips "10.9.0.$((3 - n))/32"
        on "n$n" sh -c "ip address add 10.9.0.$n/24 dev wg0 && ip link set wg0 mtu 1420 up"
    done
    on n1 iperf3 --server --daemon
}

# The containers run the host's iperf3.
cat >"$work/compose.yaml" <<END
name: traffic
x-host: &host {image: orc/demo, volumes: [/usr:/usr:ro, /lib:/lib:ro, /lib64:/lib64:ro]}
services:
  server: {<<: *host, command: /usr/bin/iperf3 -s, ports: ["5201:5201"], deploy: {placement: {constraints: [node.hostname == n1]}}}
  client: {<<: *host, command: demo sleep, deploy: {placement: {constraints: [node.hostname == n2]}}}
END
trap 'for ORC_NODES in "$work"/*/; do ORC_NODES=${ORC_NODES%/} "$nodes" down >/dev/null; done; rm -rf "$work"' EXIT
start encrypted
start plain --encrypted=false
[ -z "${BEFORE:-}" ] || ORC=$BEFORE start before
export ORC_NODES=$work/alone
quiet "$nodes" up 2
wireguard

# The machine's speed varies, so the candidates take turns.
for ((r = 0; r < runs; r++)); do
    ORC_NODES=$work/alone rate alone.network on n2 iperf3 --client 10.9.0.1
    ORC_NODES=$work/encrypted rate encrypted.network on n1 orc -p traffic exec client /usr/bin/iperf3 --client server
    for kind in plain ${BEFORE:+before}; do
        ORC_NODES=$work/$kind rate "$kind.own" on n3 iperf3 --client 10.0.0.11
        ORC_NODES=$work/$kind rate "$kind.other" on n3 iperf3 --client 10.0.0.12
        ORC_NODES=$work/$kind rate "$kind.answers" on n3 iperf3 --client 10.0.0.12 --reverse
    done
done
ratio() { columns "$1" "$(middle "$2")" "$(middle "$3")" "$(awk -v a="$(middle "$2")" -v b="$(middle "$3")" 'BEGIN { if (b + 0) printf "%.2f", a / b }')"; }
columns "Gbit/s, median of $runs runs" orc other ratio
ratio "an encrypted network; WireGuard alone" encrypted.network alone.network
ratio "a port on the task's node; BEFORE" plain.own before.own
ratio "a port on another node; BEFORE" plain.other before.other
ratio "the answers of that port; BEFORE" plain.answers before.answers
