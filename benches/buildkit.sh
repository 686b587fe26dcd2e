#!/usr/bin/env bash
# Measures the same `docker build`, through buildx, with orc and with a Docker daemon, in turns. Needs a static busybox.
#
#   benches/buildkit.sh     RUNS=21  BUSYBOX=/bin/busybox  TOOLS=directory/with/docker/and/dockerd
set -euo pipefail
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
# shellcheck source=benches/two-daemons.sh
. benches/two-daemons.sh

export DOCKER_CONFIG=$work/config
mkdir -p "$DOCKER_CONFIG" "$work/app/src"
ln -s "$TOOLS" "$DOCKER_CONFIG/cli-plugins"
for i in {1..1000}; do seq "$i" $((i + 1000)) >"$work/app/src/$i"; done
echo dependencies >"$work/app/lock"
cat >"$work/app/Dockerfile" <<END
FROM busybox
COPY lock /app/
RUN ["busybox", "cp", "/app/lock", "/app/installed"]
COPY src /app/src
RUN ["busybox", "cp", "/app/src/1", "/app/program"]
END
build() { on "$1" build -t app "$work/app"; }
edit() { now >>"$work/app/src/1"; }

# compare NAME COMMAND : builds with both daemons, each time after the command
compare() {
    local ours=() theirs=() i
    for ((i = 0; i < runs; i++)); do
        "$2"
        ours+=("$(ms build orc)")
        theirs+=("$(ms build docker)")
    done
    row "$1: orc" ms "${ours[@]}"
    row "$1: Docker" ms "${theirs[@]}"
}

for name in orc docker; do ms build "$name" >/dev/null; done
compare "unchanged build" true
compare "changed line" edit

starts=()
for ((i = 0; i < runs; i++)); do starts+=("$(ms on orc buildx version)"); done
row "the client alone: docker buildx version" ms "${starts[@]}"
