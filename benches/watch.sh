#!/usr/bin/env bash
# Measures how long saved files take to arrive in a container. Needs a static busybox.
#
#   benches/watch.sh     RUNS=5  BUSYBOX=/bin/busybox  PEER="docker compose"
set -euo pipefail
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
trap '"$orc" engine stop >/dev/null 2>&1; rm -rf "$work"' EXIT

mkdir -p "$work/watched/"{src,bin}
cd "$work/watched"
cp "${BUSYBOX:-$(command -v busybox)}" bin/busybox
for tool in sh sleep tar rm; do ln -s busybox "bin/$tool"; done
printf 'FROM scratch\nCOPY . /\nCMD ["/bin/sleep", "86398"]\n' >Dockerfile
echo 'services: {app: {build: ., init: true, develop: {watch: [{action: sync, path: src, target: /src}]}}}' >compose.yaml

# save COUNT TEXT : writes files, and prints the milliseconds from the last write until the container has all
save() {
    local i from found
    for ((i = 0; i < $1; i++)); do echo "$2" >"src/f$i"; done
    from=$(now)
    for ((i = 0; i < $1; i++)); do
        until read -r found 2>/dev/null <"/proc/$pid/root/src/f$i" && [ "$found" = "$2" ]; do sleep 0.001; done
    done
    echo $((($(now) - from) / 1000))
}

measure() {
    local count times run
    "${@:2}" up -d --build >>"$work/log" 2>&1
    pid=$(pgrep -xf '/bin/sleep 86398')
    "${@:2}" watch --no-up >>"$work/log" 2>&1 &
    # Neither program says reliably when it is ready.
    sleep 3
    for count in 1 2000; do
        times=()
        for ((run = 0; run < runs; run++)); do times+=("$(save "$count" "$1 $count $run")") && sleep 1; done
        row "$count saved: $1" ms "${times[@]}"
    done
    pkill -P $! || true
    kill $!
    "${@:2}" down -t 0 --rmi local >>"$work/log" 2>&1
}

measure orc "$orc"
# shellcheck disable=SC2086
[ -z "${PEER:-}" ] || measure peer $PEER
