# shellcheck shell=bash
# Installing and upgrading the Debian package.

package_version() { dpkg-deb --field "$STATE/payload/$1.deb" Version; }
cluster_property() { on n1 orc cluster status --format json | jq -r ".$1"; }
has_cluster_version() { [ "$(cluster_property Version)" = "$1" ]; }

# Prints the process IDs of the applications' main processes on all nodes.
application_pids() {
    local node
    for node in "${NODES[@]}"; do
        on "$node" "for name in httpd postgres redis-server; do pgrep --oldest --exact \$name || true; done
            pgrep --full '^python3 (vote|worker|result).py' || true"
    done
}

# Requests a page from each node in turn, and prints one line per request, until the file `stop-requests` exists.
send_requests() {
    local node
    until [ -e "$STATE/stop-requests" ]; do
        for node in "${NODES[@]}"; do
            if request "$node" "$MESH_PORT" >/dev/null; then echo ok; else echo "failed at $node"; fi
        done
        sleep 1
    done
}

register upgrade "$CLUSTER_INPUTS previous_package" "A cluster of the previous release is upgraded under load"
check_upgrade() {
    local old_version new_version pids client node
    old_version=$(package_version previous)
    new_version=$(package_version current)
    use_machines "${NODES[@]}"
    once n1 create_cluster previous
    assert_cluster_recovers
    assert_equal "cluster version" "$(cluster_property Version)" "${old_version%.*}"
    pids=$(application_pids)
    assert_equal "number of application processes" "$(wc -l <<<"$pids")" 9

    send_requests >"$STATE/requests" &
    client=$!
    on n1 orc cluster backup before-upgrade.orc
    for node in "${NODES[@]}"; do
        install_package "$node" current
        assert_contains "engine of $node" "$(on "$node" orc engine status)" "$new_version"
        assert_equal "retry pause of $node" "$(on "$node" systemctl show --value -p RestartUSec orc)" 1s
        wait_until 120 has_ready_nodes ${#NODES[@]}
    done
    wait_until 120 has_cluster_version "${new_version%.*}"
    # The manual recommends this to get the default of new clusters.
    on n1 orc cluster set --node-timeout 10s
    touch "$STATE/stop-requests"
    wait "$client"

    assert_equal "results of the requests" "$(sort -u "$STATE/requests")" ok
    assert_equal "votes from before the upgrade" "$(sql 'SELECT count(*) FROM vote')" ${#NODES[@]}
    assert_cluster_recovers
    assert_equal "application processes" "$(application_pids)" "$pids"
}

register voting "$CLUSTER_INPUTS" "Three machines with the package form an encrypted cluster and count votes"
check_voting() {
    local node
    use_cluster
    [ "$JOIN_ROLE" = worker ] || assert_equal "voters" "$(cluster_property Voters)" ${#NODES[@]}
    assert_equal "encryption" "$(cluster_property Encrypted)" true
    for node in "${NODES[@]}"; do
        assert_equal "installed version" "$(on "$node" "dpkg-query --show --showformat '\${Version}' orc")" \
            "$(package_version current)"
        on "$node" 'systemctl is-enabled orc; systemctl is-active orc; orc doctor'
        on "$node" 'ip link show type wireguard | grep UP'
    done
    on n2 "dpkg --remove orc; dpkg --install $PAYLOAD/current.deb; systemctl is-active orc"
    wait_until 120 has_ready_nodes ${#NODES[@]}
    assert_voting_works
}
