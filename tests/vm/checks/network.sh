# shellcheck shell=bash
# Other programs change a node's firewall, routing rules and addresses.

is_network_healthy() { all_nodes_reach_each_other && has_no_problems; }

# The nodes need several seconds to notice that another one is unreachable, so one good result proves little.
assert_network_recovers() {
    wait_until 90 is_network_healthy
    holds_for 10 is_network_healthy
    assert_voting_works
}

register networkd "$CLUSTER_INPUTS" "Traffic survives restarts of systemd-networkd"
check_networkd() {
    use_cluster
    # Each restart races with orc's repair.
    for _ in 1 2 3; do
        on n2 'systemctl restart systemd-networkd; /lib/systemd/systemd-networkd-wait-online --interface eth0'
        wait_until 90 is_network_healthy
    done
    assert_network_recovers
}

register nftables "$CLUSTER_INPUTS" "Traffic survives a flushed ruleset and restarts of nftables"
check_nftables() {
    local command
    use_cluster
    for command in 'nft flush ruleset' 'systemctl restart nftables' 'systemctl reload nftables'; do
        on n2 "$command"
        wait_until 90 is_network_healthy
    done
    assert_network_recovers
    on n2 systemctl stop nftables
    wait_until 90 is_network_healthy
}

register ufw "$CLUSTER_INPUTS" "A running node stays in load balancing when ufw is enabled and reloaded"
check_ufw() {
    use_cluster
    on n2 'ufw allow 22/tcp; ufw allow 4790/tcp; ufw allow 4790:4791/udp; ufw --force enable'
    assert_contains "firewall" "$(on n2 iptables --list-rules INPUT)" "-P INPUT DROP"
    assert_network_recovers
    on n2 ufw reload
    assert_network_recovers
    on n2 ufw disable
}

# Prints the `firewall-cmd` command that the status recommends for a node, and fails if there is none.
recommended_firewall_command() {
    # shellcheck disable=SC2016
    status_json | jq -r --arg node "$1" '.Problems[] | select(.Subject == $node) | .Message, .Hint' |
        grep -oP '`\K(sudo )?firewall-cmd [^`]*' | sed 's/sudo //g' | sort -u
}

# Runs a command that reloads firewalld on n3. Under emulation, the reload can outlast the client's limit of 25 seconds.
reload_firewalld() {
    local output
    output=$(on n3 "$1" 2>&1) || assert_contains "error of firewall-cmd" "$output" "Did not receive a reply"
    wait_until 180 on n3 firewall-cmd --state
}

register firewalld "$CLUSTER_INPUTS" "The status reports firewalld on a node, with a command that solves the problem"
check_firewalld() {
    local command
    use_cluster
    on n3 'firewall-offline-cmd --add-port=4790/tcp --add-port=4790-4791/udp; systemctl start firewalld'
    wait_until 180 recommended_firewall_command n3
    command=$(recommended_firewall_command n3)
    reload_firewalld "$command"
    assert_network_recovers
    reload_firewalld 'firewall-cmd --reload'
    assert_network_recovers
    on n3 systemctl stop firewalld
}

datagram_count() { on "$1" "wc -l </var/tmp/$1/datagrams"; }
has_counted() { [ "$(datagram_count "$1")" -ge "$2" ]; }

# Waits until the sender on n2, or the receiver on n3, has handled ten more datagrams.
wait_for_datagrams() {
    local count
    count=$(datagram_count "$1")
    wait_until 120 has_counted "$1" $((count + 10))
}

# Whether the capture contains a text that n2 sends without encryption, and so everything that n2 has sent before.
captures_plain_text() { on n2 "echo $2 >/dev/udp/$HOST_ADDRESS/9" && grep -qaF "$2" "$1"; }

# Runs commands on n2 while its engine is stopped, so that nothing repairs the damage before the sender has used it.
damage_network() {
    local command
    on n2 systemctl stop orc
    for command in "$@"; do
        on n2 "$command"
        wait_for_datagrams n2
    done
    on n2 systemctl start orc
    wait_for_datagrams n3
}

register encryption "$CLUSTER_INPUTS" "No plain text leaves a node that loses its rules, routes or WireGuard device"
check_encryption() {
    local capture=$LOGS/encryption.pcap tcpdump
    # shellcheck disable=SC2016
    local delete_rules='ip rule flush; ip rule add priority 32766 table main' \
        delete_routes='for table in $(ip route show table all | grep -oP "table \K\d+" | sort -u); do
            ip route flush table "$table"; done' \
        delete_device='ip link delete "$(ip -brief link show type wireguard | cut -d" " -f1)"'
    use_cluster
    on n2 mkdir -p /var/tmp/n2
    on n3 mkdir -p /var/tmp/n3
    deploy stream
    wait_until 120 has_counted n3 1
    tcpdump --interface tap-n2 --direction in --packet-buffered --immediate-mode -w - >"$capture" &
    tcpdump=$!
    wait_until 30 captures_plain_text "$capture" start-of-capture

    # Without an engine, either orc's routes or its nftables table must remain, as the manual says.
    damage_network 'nft flush ruleset' "$delete_rules" "$delete_device"
    damage_network "$delete_routes" "$delete_rules" "$delete_device"

    wait_until 30 captures_plain_text "$capture" end-of-capture
    kill "$tcpdump"
    if grep -qaF confidential-container-data "$capture"; then fail "n2 has sent container data as plain text"; fi
    remove_stack stream
    assert_cluster_recovers
}
