# shellcheck shell=bash
# The encrypted cluster of three nodes that most checks share. It runs the stacks `voting` and `mesh`.

NODES=(n1 n2 n3)
define_machine n1 debian12
define_machine n2 debian12
define_machine n3 debian12
# shellcheck disable=SC2034 # The checks use it.
CLUSTER_INPUTS="debian12 package voting_images"

# The role of n2 and n3. Three emulated managers lose their quorum on a small or busy host.
JOIN_ROLE=${ORC_VM_ROLE:-worker}

VOTE_PORT=8080
RESULT_PORT=8081
MESH_PORT=8090

# use_cluster [MACHINE...]: provides a healthy cluster, and these additional machines.
use_cluster() {
    use_machines "${NODES[@]}" "$@"
    once n1 create_cluster current
    wait_for_healthy_cluster
}

# create_cluster current|previous
create_cluster() {
    local node pid installs=()
    for node in "${NODES[@]}"; do
        install_package "$node" "$1" &
        installs+=($!)
    done
    for pid in "${installs[@]}"; do wait "$pid"; done
    on n1 orc cluster init --encrypted
    join_cluster n2 "$JOIN_ROLE"
    join_cluster n3 "$JOIN_ROLE"
    on n1 orc image load --input "$PAYLOAD/images"
    build_toolbox n1
    deploy mesh
    TIME_LIMIT=1200 on n1 "orc -f $PAYLOAD/examples/voting/compose.yaml -f $PAYLOAD/stacks/voting.override.yaml" \
        "up -d --wait"
}

# join_cluster MACHINE manager|worker
join_cluster() {
    local token
    token=$(on n1 "orc cluster token $2 --quiet")
    on "$1" "orc join $(address_of n1) --token $token"
}

# deploy STACK [MACHINE]: starts a stack from the directory `stacks`.
deploy() { on "${2:-n1}" "orc -p $1 -f $PAYLOAD/stacks/$1.yaml up -d --wait"; }
remove_stack() { on "${2:-n1}" "orc -p $1 down --volumes --timeout 1"; }

# Prints the status as JSON. The command exits with 1 if it lists an error.
status_json() { on n1 'orc status --format json || [ $? = 1 ]'; }

# `node_flapping` does not count, because it stays for an hour after the outages that the checks cause.
has_no_problems() {
    local status
    status=$(status_json) && jq -r '.Problems[] | "\(.Kind): \(.Message)"' <<<"$status" &&
        [ "$(jq '.Ok and all(.Problems[]; .Kind == "node_flapping")' <<<"$status")" = true ]
}

has_ready_nodes() {
    local nodes
    nodes=$(on n1 "orc node ls --format '{{.Status}}'") && echo "$nodes" && [ "$(grep -cix ready <<<"$nodes")" = "$1" ]
}

# Whether each node forwards requests to the replicas on all nodes. A response needs several full-size packets.
all_nodes_reach_each_other() {
    local entry attempt response
    local -A reached
    for entry in "${NODES[@]}"; do
        reached=()
        for ((attempt = 0; attempt < 30 && ${#reached[@]} < ${#NODES[@]}; attempt++)); do
            response=$(request "$entry" "$MESH_PORT") && [ ${#response} -gt 5000 ] || return
            reached[${response%%$'\n'*}]=yes
        done
        echo "$entry forwards to: ${!reached[*]}"
        [ ${#reached[@]} = ${#NODES[@]} ] || return
    done
}

# sql STATEMENT: queries the voting database from the host.
sql() { psql_through n1 --command "$1"; }

# psql_through NODE [OPTION...]: connects to the database through the published port of this node.
psql_through() {
    PGPASSWORD=$(cat "$REPOSITORY/examples/stacks/voting/password.txt") PGCONNECT_TIMEOUT=20 \
        psql --no-psqlrc --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 \
        --host "$(address_of "$1")" --username postgres "${@:2}"
}

is_vote_stored() { [ "$(sql "SELECT count(*) FROM vote WHERE voter = '$1'")" = 1 ]; }

# Sends a vote to each node, and follows it through Redis, the worker and PostgreSQL to the result page.
assert_voting_works() {
    local node voter
    for node in "${NODES[@]}"; do
        voter=voter-$EPOCHREALTIME
        wait_until 120 request "$node" "$VOTE_PORT" / --data "vote=cats&voter=$voter"
        wait_until 120 is_vote_stored "$voter"
    done
    wait_until 120 responds_with "cats: $(sql 'SELECT count(*) FROM vote')" n1 "$RESULT_PORT"
}

wait_for_healthy_cluster() {
    wait_until 300 has_ready_nodes ${#NODES[@]}
    wait_until 300 has_no_problems
    wait_until 60 all_nodes_reach_each_other
}

assert_cluster_recovers() {
    wait_for_healthy_cluster
    assert_voting_works
}
