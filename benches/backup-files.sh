#!/usr/bin/env bash
# Backs up a volume with many small files to a directory. Compares the CPU time of an unchanged backup with one
# `restic backup`, and measures the pause if one file keeps changing.
#
#   benches/backup-files.sh [FILES]      ORC=target/.../release/orc  RUNS=5
#
# Needs micromamba for restic.
set -euo pipefail

# shellcheck source=benches/lib.sh disable=SC2154
source "$(dirname "$0")/lib.sh"
export RESTIC_BIN=${RESTIC_BIN:-$(tests/e2e/support/install-conda restic "${orc%/*/*}/tmp/restic")}
PATH=$RESTIC_BIN:$PATH
own_machine "$@"
cd "$work"
trap '"$orc" down -v >/dev/null 2>&1; "$orc" engine stop >/dev/null 2>&1; rm -rf "$work"' EXIT
count=${1:-22000}

mkdir local
ms "$orc" backup target add local "$work/local" >/dev/null
cat >compose.yaml <<'YAML'
name: shop
services:
  app:
    image: orc/demo
    command: [demo, sleep]
    volumes: [data:/data]
    x-backup: {to: local, schedule: "0 0 29 2 *"}
volumes: {data: }
YAML
ms "$orc" up -d --wait >/dev/null
volume=$("$orc" volume inspect shop_data -f '{{.Mountpoint}}')
for ((i = 0; i < count; i++)); do
    ((i % 100)) || mkdir "$volume/$((i / 100))"
    echo "file $i" >"$volume/$((i / 100))/$i"
done

# cpu PID COMMAND... : prints the milliseconds of CPU time that a process and its children use during a command
cpu() {
    local before
    before=$(ticks "$1")
    ms "${@:2}" >/dev/null
    echo $((($(ticks "$1") - before) * 10))
}

export RESTIC_REPOSITORY=$work/alone RESTIC_PASSWORD=bench RESTIC_CACHE_DIR=$work/cache
ms restic init >/dev/null
ms restic backup "$volume" >/dev/null
ms "$orc" job run app/backup >/dev/null
pid=$(engine)
for ((r = 0; r < runs; r++)); do
    cpu $$ restic backup "$volume" >>alone.figures
    cpu "$pid" "$orc" job run app/backup >>unchanged.figures
done

while sleep 0.1; do now >"$volume/busy"; done &
for ((r = 0; r < runs; r++)); do
    cpu "$pid" "$orc" job run app/backup >>busy.figures
    "$orc" job history app/backup --format '{{.Detail}}' | sed -n '1s/.*paused for \([0-9.]*\)s.*/\1/p' >>pause.figures
done
kill $!

show() {
    mapfile -t figures <"$1.figures"
    row "$2" "$3" "${figures[@]}"
}
show alone "restic alone, unchanged: CPU time" ms
show unchanged "orc, unchanged: CPU time" ms
show busy "orc, one changing file: CPU time" ms
show pause "orc, one changing file: pause" s
