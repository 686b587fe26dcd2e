#!/usr/bin/env bash
# Backs up a PostgreSQL with a table of 1 GiB to a directory. Before each further backup, 1 % of its rows change: first
# neighbours, then rows all over the table. Measures the pause, the sent bytes and the engine's memory.
#
#   benches/backups.sh                   ORC=target/.../release/orc  RUNS=5
#
# Needs restic, and apt for the image.
set -euo pipefail

# shellcheck source=benches/lib.sh disable=SC2154
source "$(dirname "$0")/lib.sh"
own_machine_with_images "$@"
cat >compose.yaml <<'YAML'
name: shop
services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: word, PGPASSWORD: word}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, start_period: 1m, start_interval: 200ms}
    x-backup: {to: vault, schedule: "0 0 29 2 *"}
volumes: {data: }
YAML
mkdir vault
ms "$orc" backup target add vault "$work/vault" >/dev/null
ms "$orc" up -d --wait >/dev/null
sql() { "$orc" exec -T db psql -h 127.0.0.1 -U postgres -qtAc "$1"; }
text="(select string_agg(md5(random()::text), '') from generate_series(0, 30 + 0 * n))"
sql "create table rows as select n, $text as text from generate_series(1, 920000) n; create index on rows (n); create table ticks (at timestamptz)"
sql "vacuum freeze"
sql checkpoint
echo "the table has $(sql "select pg_size_pretty(pg_table_size('rows'))")"
"$orc" engine restart >>log 2>&1

size() { du -sb vault | cut -f1; }
# Prints the pause in seconds and the growth of the target in MB. A client writes meanwhile.
backup() {
    local before run
    before=$(size)
    "$orc" job run db/backup >>log 2>&1 &
    run=$!
    while kill -0 $run 2>/dev/null; do sql "insert into ticks values (now()); select from pg_sleep(0.1)" >>log 2>&1 || true; done
    wait $run
    echo "$("$orc" job history db/backup --format '{{.Detail}}' | sed -n '1s/.*paused for \([0-9.]*\)s.*/\1/p') $((($(size) - before) / 1000000))"
}

read -r pause sent < <(backup)
row "first backup: pause" s "$pause"
row "first backup: sent" MB "$sent"
for kind in neighbours scattered; do
    pauses=() bytes=()
    for ((r = 0; r < runs; r++)); do
        [ $kind = neighbours ] && rows="n between $r * 9200 and $r * 9200 + 9199" || rows="n % 100 = $r"
        sql "update rows set text = $text where $rows"
        sql checkpoint
        read -r pause sent < <(backup)
        pauses+=("$pause") bytes+=("$sent")
    done
    row "1 % changed, $kind: pause" s "${pauses[@]}"
    row "1 % changed, $kind: sent" MB "${bytes[@]}"
done
row "peak memory of the engine" MiB "$(awk '/VmHWM/ { print $2 / 1024 }' "/proc/$(engine)/status")"
