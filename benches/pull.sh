#!/usr/bin/env bash
# Pulls PostgreSQL from a registry on loopback, with orc and with a Docker daemon in turns, and then at 200 Mbit/s. It also starts
# four services on an empty store, beside Compose. Needs `docker-registry`, `tc`, curl, a static busybox, and apt for the images.
#
#   benches/pull.sh     RUNS=5  TOOLS=directory/with/docker/and/dockerd
set -euo pipefail
export RUNS=${RUNS:-5}
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
export LAYOUT=${LAYOUT:-$(tests/images/build "$(dirname "$(dirname "$orc")")/tmp/whole-images" postgres redis nginx node)}
# shellcheck source=benches/two-daemons.sh
. benches/two-daemons.sh
cd "$work"

registry=127.0.0.1:5000
echo "{version: 0.1, storage: {filesystem: {rootdirectory: $work/registry}}, http: {addr: '$registry'}}" >registry.yaml
docker-registry serve registry.yaml >/dev/null 2>&1 &
tar -c -C "$LAYOUT" . | ms "$orc" image load >/dev/null
push() { "$orc" image tag "$1" "$registry/$1" && "$orc" image push "$registry/$1"; }
image=$registry/postgres:17
ms push postgres:17 >/dev/null
mapfile -t blobs < <(find registry -name data -size +1M -printf '%h\n' | sed "s|.*/|$registry/v2/postgres/blobs/sha256:|")
echo "the image has $(du -sm registry | cut -f1) MiB"
for name in redis:7 nginx:1 node:18; do ms push "$name" >/dev/null; done

empty() {
    ms "$orc" image prune --all >/dev/null
    ms on docker image prune --all --force >/dev/null
    sync
}

ours=() theirs=()
for ((r = 0; r < runs; r++)); do
    empty
    ours+=("$(ms "$orc" image pull "$image")")
    theirs+=("$(ms on docker pull "$image")")
done
row "pull: orc" ms "${ours[@]}"
row "pull: Docker" ms "${theirs[@]}"
row "disk: orc" MiB "$(du -sm data/images | cut -f1)"
row "disk: Docker" MiB "$(du -sm docker/data | cut -f1)"

often="interval: 200ms, retries: 300"
cat >compose.yaml <<YAML
name: first
services:
  db: {image: $image, environment: [POSTGRES_PASSWORD=word], healthcheck: {test: pg_isready -h 127.0.0.1, $often}}
  cache: {image: $registry/redis:7, healthcheck: {test: redis-cli ping, $often}}
  proxy: {image: $registry/nginx:1}
  app: {image: $registry/node:18, command: [node, -e, "require('http').createServer((_, answer) => answer.end()).listen(80)"]}
YAML
compose() { DOCKER_HOST=${hosts[docker]} docker-compose "$@"; }
ours=() theirs=()
for ((r = 0; r < runs; r++)); do
    empty
    ours+=("$(ms "$orc" up -d --wait)")
    ms "$orc" down -v -t 0 >/dev/null
    theirs+=("$(ms compose up -d --wait)")
    ms compose down -v -t 0 >/dev/null
done
row "up --wait of four services: orc" ms "${ours[@]}"
row "up --wait of four services: Compose" ms "${theirs[@]}"

tc qdisc add dev lo root tbf rate 200mbit burst 256k latency 100ms
download() { curl -fsS "${blobs[@]}" >/dev/null; }
ours=() theirs=()
for ((r = 0; r < runs; r++)); do
    empty
    ours+=("$(ms "$orc" image pull "$image")")
    theirs+=("$(ms download)")
done
row "at 200 Mbit/s: orc" ms "${ours[@]}"
row "at 200 Mbit/s: curl" ms "${theirs[@]}"
