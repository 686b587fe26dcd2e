# shellcheck shell=bash
# Reboots and power cuts. The database is on n2.

register reboot "$CLUSTER_INPUTS" "The database's node reboots, and its containers return with their data"
check_reboot() {
    local votes
    use_cluster
    assert_voting_works
    votes=$(sql 'SELECT count(*) FROM vote')
    reboot_machine n2
    wait_for_healthy_cluster
    assert_equal "votes" "$(sql 'SELECT count(*) FROM vote')" "$votes"
    assert_voting_works
}

# Inserts rows until it is killed or loses its connection, and prints the ID of each row after its commit.
insert_rows() {
    seq 10000000 | awk -v table="$1" '{ print "INSERT INTO", table, "VALUES (" $1 ");"; print "\\echo", $1 }' |
        psql_through n1
}

has_lines() { [ "$(wc -l <"$1")" -ge "$2" ]; }

# cut_power_during_writes TABLE NODE...
cut_power_during_writes() {
    local table=$1 acknowledged=$STATE/$1.acknowledged writer node last_id
    shift
    sql "CREATE TABLE $table (id integer PRIMARY KEY)"
    : >"$acknowledged"
    # Job control gives the pipeline a process group, which can be killed as a whole.
    set -m
    insert_rows "$table" >"$acknowledged" &
    writer=$!
    set +m
    wait_until 120 has_lines "$acknowledged" 500
    kill -0 "$writer" || fail "the writes have ended before the power cut"
    cut_power "$@"
    # The client would wait for its response for many minutes.
    kill -- "-$writer"

    for node in "$@"; do power_on "$node"; done
    wait_for_boot "$@"
    wait_for_healthy_cluster
    last_id=$(tail -n 1 "$acknowledged")
    log "$last_id rows were acknowledged"
    assert_equal "acknowledged rows" "$(sql "SELECT count(*) FROM $table WHERE id <= $last_id")" "$last_id"
    assert_voting_works
}

register power_cut_database "$CLUSTER_INPUTS" "PostgreSQL keeps all acknowledged writes when its node loses power"
check_power_cut_database() {
    use_cluster
    cut_power_during_writes one_node n2
}

register power_cut_cluster "$CLUSTER_INPUTS" "The cluster and all acknowledged writes survive a power cut of all nodes"
check_power_cut_cluster() {
    use_cluster
    cut_power_during_writes all_nodes "${NODES[@]}"
}
