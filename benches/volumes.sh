#!/usr/bin/env bash
# Moves a PostgreSQL with 1 GiB between two workers while a client writes, and measures the longest gap between its rows. Kills
# either node during further moves, and counts the rows. Then measures the memory for moving, exporting and importing 5 GiB.
#
#   benches/volumes.sh                   ORC=target/.../release/orc  RUNS=5  GIB=5
#
# Needs GNU time, and apt for the image.
set -euo pipefail

# shellcheck source=benches/nodes.sh disable=SC2154
source "$(dirname "$0")/nodes.sh"
layout=$(tests/images/build "$(dirname "$(dirname "$orc")")/tmp/images")
quiet "$nodes" up 3
quiet on n1 orc cluster init
token=$(on n1 orc cluster token worker -q --uses 2)
for node in n2 n3; do quiet on $node orc join 10.0.0.11 --token "$token"; done
tar -c -C "$layout" . | quiet on n1 orc image load
cd "$work"
cat >compose.yaml <<'YAML'
name: shop
services:
  db:
    image: postgres:17
    restart: always
    environment: {POSTGRES_PASSWORD: word, PGPASSWORD: word}
    volumes: [data:/var/lib/postgresql/data]
    deploy: {placement: {constraints: [node.role == worker]}}
volumes: {data: }
YAML
quiet on n1 orc up -d

sql() { on n1 orc exec -T db psql -h 127.0.0.1 -U postgres -qtAc "$1" 2>>log; }
home() { on n1 orc volume ls -f "name=$1" --format '{{.Node}}'; }
other() { if [ "$(home "$1")" = n2 ]; then echo n3; else echo n2; fi; }
pid_on() { on "$1" orc engine status --format json | grep -oE '"Pid": *[0-9]+' | grep -oE '[0-9]+'; }
all_ready() { [ "$(on n1 orc node ls --format '{{.Status}}' | sort -u)" = Ready ]; }
has_said() { grep -q "$1" move.log; }

await sql "create table rows as select n, repeat(md5(n::text), 31) as text from generate_series(1, 920000) n; create table ticks (at timestamptz)"
echo "the table has $(sql "select pg_size_pretty(pg_table_size('rows'))")"
sum="select count(*), sum(hashtext(text)) from rows"
expected=$(sql "$sum")
# Otherwise PostgreSQL would write the whole new table when it stops for the first move.
sql checkpoint

# Changes the large table, too, so that each pass of a move must compare its files.
tick() { sql "update rows set n = n where ctid = '($RANDOM,1)'; insert into ticks values (clock_timestamp())" && ticks=$((ticks + 1)); }

# A node has its own PID namespace, in which only `sleep infinity` must stay.
# shellcheck disable=SC2016
crash='kill -KILL $(ps -eo pid=,args= | awk "!/infinity/ { print \$1 }") 2>/dev/null; true'

# move [NODE PHASE] : moves the database under load, and checks its rows. Kills all processes of a node in that phase.
move() {
    local ticks=0 mover
    await all_ready
    sql "truncate ticks"
    : >move.log
    on n1 orc volume move shop_data "$(other shop_data)" 2>move.log &
    mover=$!
    if (($#)); then
        { await has_said "$2"; on "$1" sh -c "$crash" || true; quiet on "$1" orc ls; } &
    fi
    while kill -0 $mover 2>/dev/null; do tick || true; done
    wait $mover || (($#))
    wait
    await tick
    if [ "$(sql "$sum")" != "$expected" ] || (($(sql "select count(*) from ticks") < ticks)); then
        echo "rows were lost" >&2
        exit 1
    fi
}

gaps=()
for ((r = 0; r < runs; r++)); do
    move
    gaps+=("$(sql "select round(extract(epoch from max(gap)), 1) from (select at - lag(at) over (order by at) gap from ticks) t")")
done
tail -1 move.log
row "longest gap between two writes" s "${gaps[@]}"
for phase in copying verifying starting; do
    for side in home other; do
        move "$($side shop_data)" $phase
        echo "$side node killed while $phase: all rows are there; $(grep -m1 -E 'error|moved' move.log)"
    done
done
quiet on n1 orc down -v

# memory TITLE ARGUMENT... : prints the highest resident memory of a command and of the three engines during it
memory() {
    local node peaks=()
    for node in n1 n2 n3; do
        quiet on $node orc engine restart
        await all_ready
    done
    quiet on n1 /usr/bin/time -f '%M %e' -o used orc "${@:2}"
    for node in n1 n2 n3; do peaks+=("$(on $node cat "/proc/$(pid_on $node)/status" | awk '/VmHWM/ { print int($2 / 1024) }')"); done
    awk -v title="$1" -v peaks="${peaks[*]}" '{ printf "%-14s %5.1f s   command %d MiB, engines %s MiB\n", title, $2, $1 / 1024, peaks }' used
}

mkdir files
head -c "${GIB:=5}G" /dev/urandom >files/large
tar --remove-files -cf large.tar files
memory "import $GIB GiB" volume import large large.tar --node n2
rm large.tar
memory "move $GIB GiB" volume move large n3
memory "export $GIB GiB" volume export large -o /dev/null
