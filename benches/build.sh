#!/usr/bin/env bash
# Measures builds, and compares them with those of Docker if its daemon answers. Needs a static busybox.
#
#   benches/build.sh        ORC=target/.../release/orc  RUNS=5  BIG_MIB=1024  BUSYBOX=/bin/busybox  PEER="docker compose"
#
# `PEER=` leaves Docker out. Docker's build cache grows by several GiB; `docker builder prune` removes it.
set -euo pipefail

source "$(dirname "$0")/lib.sh"
peer=${PEER-$(docker info >/dev/null 2>&1 && echo "docker compose" || true)}
big=${BIG_MIB:-1024}
declare -A figures=()

clean_up() {
    "$orc" engine stop || true
    [ -z "$peer" ] || docker images --format '{{.Repository}}' 'orc-bench-*' | xargs -r docker rmi
    rm -rf "$work"
}
trap 'clean_up >/dev/null 2>&1' EXIT

build() { if [ "$program" = orc ]; then "$orc" build -q; else $peer build -q; fi; }
median() { row x x "$@" | awk '{ print $2 }'; }

# project NAME STEP... : creates a project with one service, and enters it
project() {
    mkdir -p "$work/$program/orc-bench-$1"
    cd "$work/$program/orc-bench-$1"
    printf '%s\n' "FROM orc-bench-base" "${@:2}" >Dockerfile
    echo 'services: {app: {build: {context: ., args: [STAMP]}}}' >compose.yaml
}

# fill COUNT BYTES : writes new files with this total size
fill() { rm -rf src; mkdir src; head -c $(($2 / $1 * $1)) /dev/urandom | split -a 5 -d -b $(($2 / $1)) - src/; sync; }
edit() { now >>src/00007; }
edit_twenty() { for i in {1..20}; do echo "$i $(now)" >"s$i/stamp"; done; }
stamp() { STAMP=$(now); export STAMP; }

# measure NAME [COMMAND...] : runs the command before each timed build
measure() {
    local times=() r
    for ((r = 0; r < runs; r++)); do
        "${@:2}"
        times+=("$(ms build)")
    done
    figures[$program $1]=$(median "${times[@]}")
}

memory() { awk -v field="$2:" '$1 == field { print int($2 / 1024) }' "/proc/$1/status"; }

measure_all() {
    project one "WORKDIR /app" "RUN true" "COPY . ."
    fill 100 102400
    ms build >/dev/null
    measure same
    measure line edit

    project twenty "COPY . /app/" "RUN wc -c /app/* >/size"
    echo services: >compose.yaml
    for i in {1..20}; do mkdir "s$i"; cp Dockerfile "s$i"; echo "  s$i: {build: s$i}" >>compose.yaml; done
    measure twenty-cold edit_twenty
    measure twenty-same

    project short "ARG STAMP" "RUN true"
    measure short stamp
    project long "ARG STAMP" "RUN true "{0..10}
    measure long stamp
    figures[$program run]=$(awk "BEGIN { print (${figures[$program long]} - ${figures[$program short]}) / 10 }")
    unset STAMP

    project big "COPY . ."
    local pid idle
    if [ "$program" = orc ]; then pid=$(engine); else pid=$(pgrep -ox dockerd); fi
    echo 5 >"/proc/$pid/clear_refs"
    idle=$(memory "$pid" VmRSS)
    measure big-cold fill 10000 $((big << 20))
    figures[$program memory]=$(($(memory "$pid" VmHWM) - idle))
    measure big-same
    measure big-file edit
    rm -rf src
    sync
}

mkdir "$work/base"
cp "${BUSYBOX:-$(command -v busybox)}" "$work/base/busybox"
printf '%s\n' "FROM scratch" "COPY busybox /bin/" 'RUN ["/bin/busybox", "--install", "/bin"]' >"$work/base/Dockerfile"
ms "$orc" image build -t orc-bench-base "$work/base" >/dev/null
[ -z "$peer" ] || ms docker build -t orc-bench-base "$work/base" >/dev/null
for program in orc ${peer:+peer}; do measure_all; done

printf '%-46s %12s %12s %7s\n' "medians of $runs" orc "${peer:+Docker}" "${peer:+ratio}"
while IFS='|' read -r name text unit; do
    ours=${figures[orc $name]} theirs=${figures[peer $name]:-}
    ratio=$(awk -v a="$ours" -v b="${theirs:-0}" 'BEGIN { if (a > 0 && b > 0) printf "1/%.1f", b / a }')
    printf '%-46s %12s %12s %7s\n' "$text" "$ours $unit" "${theirs:+$theirs $unit}" "$ratio"
done <<EOF
same|nothing changed, 1 service, 100 files|ms
twenty-same|nothing changed, 20 services|ms
twenty-cold|20 services, cold, COPY and one RUN each|ms
line|one line changed, COPY . . is the last step|ms
run|one RUN true|ms
big-cold|$big MiB in 10,000 files, cold|ms
big-same|the same, nothing changed|ms
big-file|the same, one file changed|ms
memory|memory above idle while it copies|MiB
EOF
