#!/usr/bin/env bash
# Backs up a busy PostgreSQL with a table of 1 GiB, in turn to a directory and to an S3 server behind a link of
# 10 Mbit/s. Measures the pause, the duration and the engine's memory.
#
#   benches/backups.sh                   ORC=target/.../release/orc  RUNS=5
#
# Needs micromamba for restic and SeaweedFS, and apt for the image.
set -euo pipefail

# shellcheck source=benches/lib.sh disable=SC2154
source "$(dirname "$0")/lib.sh"
export RESTIC_BIN=${RESTIC_BIN:-$(tests/e2e/support/install-conda restic "${orc%/*/*}/tmp/restic")}
export WEED_BIN=${WEED_BIN:-$(tests/e2e/support/install-conda seaweedfs "${orc%/*/*}/tmp/seaweedfs")}
PATH=$RESTIC_BIN:$PATH
own_machine_with_images "$@"

# The server has a network namespace of its own, so that only the traffic to it is slowed down.
ip netns add s3
ip link add uplink type veth peer name eth0 netns s3
ip address add 192.0.2.1/24 dev uplink
ip link set uplink up
ip -n s3 address add 192.0.2.2/24 dev eth0
ip -n s3 link set eth0 up
ip -n s3 link set lo up
mkdir s3 local
echo '{"identities": [{"name": "orc", "credentials": [{"accessKey": "bench", "secretKey": "bench"}], "actions": ["Admin"]}]}' >s3/users
printf '%s\n' AWS_ACCESS_KEY_ID=bench AWS_SECRET_ACCESS_KEY=bench >keys.env
# Its sockets have fixed names in `/tmp`. It ends with the PID namespace.
# shellcheck disable=SC2016
(cd s3 && exec ip netns exec s3 sh -ec 'exec 3<"$WEED_BIN/weed"; mount -t tmpfs none /tmp
    exec /proc/self/fd/3 server -ip 192.0.2.2 -dir /proc/self/cwd -master.volumeSizeLimitMB 512 -volume.max 50 -s3 -s3.config /proc/self/cwd/users') >s3.log 2>&1 &
ms curl --silent --noproxy '*' --max-time 2 --retry 40 --retry-delay 1 --retry-all-errors 192.0.2.2:8333 >/dev/null
ms "$orc" backup target add local "$work/local" >/dev/null
ms "$orc" backup target add slow s3:http://192.0.2.2:8333/backups --env-file keys.env >/dev/null

cat >compose.yaml <<'YAML'
name: shop
services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: word, PGPASSWORD: word}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, start_period: 1m, start_interval: 200ms}
    x-backup: {to: "${TARGET:-local}", schedule: "0 0 29 2 *"}
volumes: {data: }
YAML
ms "$orc" up -d --wait >/dev/null
sql() { "$orc" exec -T db psql -h 127.0.0.1 -U postgres -qtAc "$1"; }
text="(select string_agg(md5(random()::text), '') from generate_series(0, 30 + 0 * n))"
sql "create table rows as select n, $text as text from generate_series(1, 920000) n; create index on rows (n)"
sql "vacuum freeze"
sql checkpoint
echo "the table has $(sql "select pg_size_pretty(pg_table_size('rows'))")"
"$orc" engine restart >>log 2>&1

# Updates ten of the newest 1 % of the rows. The checkpoint makes the table's file change during every part of a backup.
write() {
    local first=$((910800 + RANDOM % 9190))
    sql "update rows set text = $text where n between $first and $first + 9"
    sql "checkpoint; select from pg_sleep(0.1)"
}

# backup TARGET : prints the pause in milliseconds and the duration in seconds. A client writes meanwhile.
backup() {
    local run from pause
    TARGET=$1 ms "$orc" up -d --wait >/dev/null
    from=$(now)
    "$orc" job run db/backup >>log 2>&1 &
    run=$!
    while kill -0 $run 2>/dev/null; do write >>log 2>&1; done
    wait $run
    pause=$("$orc" job history db/backup --format '{{.Detail}}' | sed -n '1s/.*paused for \([0-9.]*\)s.*/\1/p')
    echo "$(awk -v s="$pause" 'BEGIN { print s * 1000 }') $((($(now) - from) / 1000000))"
}

# The first upload of the whole table would take ten minutes on the slow link, so it runs at full speed.
backup local >first
read -r pause _ <first
row "first backup: pause" ms "$pause"
backup slow >/dev/null
tc qdisc add dev uplink root tbf rate 10mbit burst 64k latency 100ms

for ((r = 0; r < runs; r++)); do
    backup local >>local.figures
    backup slow >>slow.figures
done
for target in local slow; do
    mapfile -t pauses < <(cut -d' ' -f1 $target.figures)
    mapfile -t durations < <(cut -d' ' -f2 $target.figures)
    row "$target target: pause" ms "${pauses[@]}"
    row "$target target: whole backup" s "${durations[@]}"
done
row "peak memory of the engine" MiB "$(awk '/VmHWM/ { print $2 / 1024 }' "/proc/$(engine)/status")"
