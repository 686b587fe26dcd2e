#!/usr/bin/env bash
# Measures how long the example `postgres-ha` accepts no writes after its primary's node is lost, and counts lost rows.
# For the other nodes, a cut link is the same as a power cut.
#
#   benches/postgres-ha.sh               ORC=target/.../release/orc  RUNS=5
set -euo pipefail

# shellcheck source=benches/nodes.sh
source "$(dirname "$0")/nodes.sh"
: "${work:?}" "${nodes:?}" "${orc:?}" "${runs:?}"
layout=$(tests/images/build "$(dirname "$(dirname "$orc")")/tmp/patroni-image" patroni)
cp -r examples/stacks/postgres-ha tests/vm/stacks/postgres-ha/. "$work"
cd "$work"
printf 'DB_PASSWORD=word\nDB_ADMIN_PASSWORD=admin\n' >.env

# sql NUMBER STATEMENT : queries the database through the published port of a node, from the client n4
sql() { PGPASSWORD=word on n4 timeout 2 psql -h "10.0.0.1$1" -U app -qAtc "$2" 2>/dev/null; }
insert() { sql "$1" 'INSERT INTO item DEFAULT VALUES RETURNING id' >row && cat row >>acknowledged; }

# Sets `primary` to the number of the node that streams to both standbys. A former primary seems to do so for a while.
find_primary() {
    case $(for node in n1 n2 n3; do on $node pgrep -fc 'walsender.*streaming' || true; done | tr -d '\n') in
    200) primary=1 ;;
    020) primary=2 ;;
    002) primary=3 ;;
    *) return 1 ;;
    esac
}

quiet "$nodes" up 4
quiet on n1 orc cluster init
for node in n2 n3; do
    quiet on $node orc join 10.0.0.11 --token "$(on n1 orc cluster token manager -q)"
done
quiet on n1 orc image load --input "$layout"
quiet on n1 orc up -d --wait
quiet await sql 1 'CREATE TABLE IF NOT EXISTS item (id serial)'

for ((run = 0; run < runs; run++)); do
    quiet on n1 orc rebalance
    quiet await find_primary
    other=$((primary % 3 + 1))
    for _ in {1..100}; do quiet await insert $other; done
    quiet "$nodes" cut "n$primary"
    sample outage await insert $other
    quiet "$nodes" heal "n$primary"
    quiet await on n1 orc status
done

mapfile -t outages <outage
row "no writes after the primary's node is lost" ms "${outages[@]}"
sql "$other" 'SELECT id FROM item' | sort >stored
echo "lost rows: $(sort acknowledged | comm -23 - stored | wc -l) of $(wc -l <acknowledged)"
