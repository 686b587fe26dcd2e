#!/usr/bin/env bash
# Reaches PostgreSQL through `orc -H ssh://... forward`, and through `ssh -L`. Needs psql, pg_dump, and apt for the image and the server.
#
#   benches/forward.sh     RUNS=5
set -euo pipefail
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
export SSHD_PACKAGE=${orc%/*/*}/tmp/sshd
server=$PWD/tests/git/ssh-server
"$server" "$work"
own_machine_with_images "$@"
cat >compose.yaml <<'YAML'
name: shop
services:
  db:
    image: postgres:17
    environment: [POSTGRES_PASSWORD=word]
    ports: ['127.0.0.1:5432:5432']
    healthcheck: {test: pg_isready -h 127.0.0.1, start_period: 1m, start_interval: 200ms}
YAML
ms "$orc" up -d --wait >/dev/null
export PGHOST=127.0.0.1 PGUSER=postgres PGPASSWORD=word
psql -qc "create table rows as select n, repeat(md5(n::text), 30) from generate_series(1, 500000) n" -c "vacuum freeze" -c checkpoint
seq -f 'select %g;' 5000 >queries

mkdir bin
ln -s "$orc" bin/orc
ssh-keygen -qt ed25519 -N '' -f key
cp key.pub authorized_keys
printf '%s\n' "IdentityFile $work/key" "StrictHostKeyChecking no" "UserKnownHostsFile /dev/null" "LogLevel error" >ssh_config
mount --bind ssh_config /etc/ssh/ssh_config
read -r < <(sleep infinity | "$server" "$work" 127.0.0.1:22)
declare -A ports=([forward]=6001 [ssh]=6002)
env -u ORC_DATA_DIR "$orc" -H "ssh://root@127.0.0.1$ORC_DATA_DIR" forward db 6001:5432 >>log 2>&1 &
ssh -NL 6002:127.0.0.1:5432 root@127.0.0.1 &
for port in "${ports[@]}"; do timeout 20 sh -c "until pg_isready -qp $port; do sleep 0.1; done"; done

# compare TITLE COMMAND...
compare() {
    local ours=() theirs=() r
    for ((r = 0; r < runs; r++)); do
        ours+=("$(PGPORT=${ports[forward]} ms "${@:2}")")
        theirs+=("$(PGPORT=${ports[ssh]} ms "${@:2}")")
    done
    row "$1: forward" ms "${ours[@]}"
    row "$1: ssh -L" ms "${theirs[@]}"
}
compare "pg_dump of 480 MB" pg_dump --no-sync -f /dev/null
compare "psql with 5,000 queries" psql -f queries -o /dev/null
