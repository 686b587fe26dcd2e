#!/usr/bin/env bash
# Compares the engine of an ordinary user with that of root, and its published ports with Docker's userland proxy. Needs iperf3 and uidmap.
#
#   benches/rootless.sh     RUNS=11  TOOLS=directory/with/docker-proxy
set -euo pipefail
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
export TOOLS=${TOOLS:-$(tests/docker/install target/tools)}
own_machine "$@"
runs=${RUNS:-11}

chmod 755 "$work"
install "$orc" "$work/orc"
install -d -o nobody "$work/user"
echo nobody:100000:65536 >"$work/subids"
mount --bind "$work/subids" /etc/subuid
mount --bind "$work/subids" /etc/subgid
cd "$work"
root() { ./orc "$@"; }
user() { ORC_DATA_DIR=$work/user setpriv --reuid nobody --regid nogroup --clear-groups ./orc "$@"; }
clean_up() {
    for who in root user; do "$who" -p port down -t 0 && "$who" engine stop; done >/dev/null 2>&1
    rm -rf "$work"
}
trap clean_up EXIT

stack ten/compose.yaml 10
declare -A times
for ((i = 0; i <= runs; i++)); do
    for who in root user; do
        took=$(ms "$who" -f ten/compose.yaml up -d)
        # The first run starts the engine, and creates the image.
        [ "$i" = 0 ] || times[$who]+=" $took"
        ms "$who" -f ten/compose.yaml down -t 0 >/dev/null
    done
done
# shellcheck disable=SC2086
for who in root user; do row "up of 10 services: $who" ms ${times[$who]}; done

# The containers run the host's iperf3. Docker's proxy leads to that of root.
serve() {
    command="[/usr/bin/iperf3, -s]" stack port/compose.yaml 1 "volumes: [/usr:/usr:ro, /lib:/lib:ro, /lib64:/lib64:ro] #%d" "$2 #%d"
    ms "$1" -f port/compose.yaml up -d >/dev/null
}
serve user "ports: [5001:5201]"
serve root "hostname: server"
address=$(root -p port exec s1 demo resolve server | grep -oE '[0-9]+(\.[0-9]+){3}' | head -1)
"$TOOLS/docker-proxy" -host-ip 127.0.0.1 -host-port 5002 -container-ip "$address" -container-port 5201 3>/dev/null &
rate() {
    until iperf3 --client 127.0.0.1 --time 1 --format m "$@" >"$work/rate" 2>&1; do sleep 0.1; done
    awk '/receiver/ { print $7 / 1000 }' "$work/rate"
}
for direction in "" --reverse; do
    ours=() theirs=()
    for ((i = 0; i < runs; i++)); do
        ours+=("$(rate --port 5001 $direction)")
        theirs+=("$(rate --port 5002 $direction)")
    done
    row "one connection $direction: orc's relay" Gbit/s "${ours[@]}"
    row "one connection $direction: Docker's proxy" Gbit/s "${theirs[@]}"
done
