# shellcheck shell=bash
# An exclusive task on a volume of a separate NFS server.

define_machine storage debian12 512

start_nfs_server() {
    on storage "echo '/srv $SUBNET.0/24(rw,no_root_squash,no_subtree_check)' >/etc/exports; systemctl start nfs-server"
}

# Starts the stack `nfs` on a new directory of the server, and waits until it writes.
start_nfs_writer() {
    local directory=$1
    once storage start_nfs_server
    on storage mkdir "$directory"
    on n1 "export NFS_SERVER=$(address_of storage) NFS_EXPORT=$directory
        orc -p nfs -f $PAYLOAD/stacks/nfs.yaml up -d --wait"
    wait_until 180 on storage "test -s $directory/first-node"
}

has_only_fresh_records() {
    local records
    records=$(on storage "sort $1/records | uniq -c | xargs") && echo "$records" && [ "$records" = "2000 fresh" ]
}

has_no_writer() { on "$1" '! pgrep --full "[e]cho stale"'; }

register nfs_failover "$CLUSTER_INPUTS" "Buffered writes of a disconnected node do not overwrite its replacement's"
check_nfs_failover() {
    local directory=/srv/failover node
    use_cluster storage
    start_nfs_writer $directory
    node=$(on storage cat $directory/first-node)
    on "$node" 'pgrep --full "[e]cho stale"'

    unplug_cable "$node"
    close_ssh_connection "$node"
    wait_until 300 on storage "test -s $directory/second-node"
    has_only_fresh_records $directory
    plug_cable "$node"

    wait_until 120 has_no_writer "$node"
    # This sends whatever the node still has in its page cache.
    TIME_LIMIT=200 on "$node" sync
    assert_cluster_recovers
    holds_for 30 has_only_fresh_records $directory
    remove_stack nfs
}

register nfs_hang "$CLUSTER_INPUTS" "Commands finish and other stacks work while the NFS server hangs"
check_nfs_hang() {
    local directory=/srv/hang node pid output
    use_cluster storage
    start_nfs_writer $directory
    node=$(on storage cat $directory/first-node)
    freeze_machine storage
    # Makes sure that the share really hangs.
    pid=$(on "$node" 'pgrep --oldest --full "[e]cho stale"')
    assert_equal "exit code of a query that is killed after 5 s" \
        "$(on "$node" "timeout --signal KILL 5 stat --file-system /proc/$pid/root/data || echo \$?")" 137

    assert_contains "df" "$(TIME_LIMIT=60 on n1 orc df)" "$node"
    assert_contains "ps" "$(TIME_LIMIT=60 on n1 orc -p nfs ps)" writer
    assert_contains "volume ls" "$(TIME_LIMIT=60 on n1 orc volume ls)" nfs_data
    assert_voting_works
    # The container can exit only if it has no buffered writes at this moment.
    output=$(TIME_LIMIT=90 remove_stack nfs 2>&1) || assert_contains "down" "$output" "cannot remove \`writer\` now"

    thaw_machine storage
    wait_until 180 has_no_writer "$node"
    wait_until 180 on "$node" '! grep -w nfs4 /proc/mounts'
    wait_until 60 on n1 '! orc ls --all --quiet | grep -x nfs'
    assert_cluster_recovers
}
