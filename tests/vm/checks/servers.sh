# shellcheck shell=bash
# From machines without orc to a database that survives a power cut. The host is the laptop.

SERVERS=(s1 s2 s3)
for server in "${SERVERS[@]}" s4; do define_machine "$server" debian12; done
SUDO_PASSWORD="it's secret"

# laptop ARGUMENT...: runs orc in the application's directory, with the suite's SSH configuration.
laptop() (
    log "laptop\$ orc $*"
    cd "$STATE/laptop/shop" || exit
    HOME=$STATE/laptop PATH=$STATE/laptop:$PATH timeout "${TIME_LIMIT:-1200}" "$STATE/orc" "$@"
)

create_laptop() {
    mkdir -p "$STATE/laptop/shop"
    # shellcheck disable=SC2016 # The wrapper expands the variable.
    printf '#!/bin/sh\nexec %q -F %q"${SSH_CONFIG_SUFFIX:-}" "$@"\n' "$(command -v ssh)" "$STATE/ssh-config" >"$STATE/laptop/ssh"
    grep -v '^ *Control' "$STATE/ssh-config" >"$STATE/ssh-config.unshared"
    chmod +x "$STATE/laptop/ssh"
    cp -r "$REPOSITORY/examples/stacks/postgres-ha" "$SUITE"/stacks/postgres-ha/. "$STATE/laptop/shop"
    printf 'DB_PASSWORD=word\nDB_ADMIN_PASSWORD=admin\n' >"$STATE/laptop/shop/.env"
    [ "$(x86_accelerator)" = kvm ] || slow_down_example "$STATE/laptop/shop/postgres-ha"
}

# Under emulation, the example's heartbeats and health checks alone would take all CPU time.
slow_down_example() (
    cd "$1" || exit
    sed -i -E 's/(start_)?interval: [0-9]s/\1interval: 20s/g; s/timeout: 3s/timeout: 30s/' compose.yaml
    sed -i 's/^exec etcd /&--heartbeat-interval 1000 --election-timeout 10000 /' start-etcd.sh
    sed -i 's/ttl: .*/ttl: 90/; s/loop_wait: .*/loop_wait: 10/; s/retry_timeout: .*/retry_timeout: 40/' patroni.yaml
    sed -i -E 's/(inter|connect|check|valid) [0-9]s/\1 10s/' haproxy.cfg
)

load_image_on_servers() {
    local server pid loads=()
    for server in "${SERVERS[@]}"; do
        on "$server" "orc image load --input $PAYLOAD/patroni" &
        loads+=($!)
    done
    for pid in "${loads[@]}"; do wait "$pid"; done
}

# app_sql SERVER STATEMENT
app_sql() {
    PGPASSWORD=word timeout 20 psql --no-psqlrc --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 \
        --host "$(address_of "$1")" --username app --command "$2"
}

# Inserts rows through a server until the file `stop-writes` exists, and prints the ID of each acknowledged one.
write_rows() {
    until [ -e "$STATE/stop-writes" ]; do
        app_sql "$1" 'INSERT INTO item DEFAULT VALUES RETURNING id' >"$STATE/row" && cat "$STATE/row"
        sleep 1
    done
}

find_primary() {
    local server
    for server in "${SERVERS[@]}"; do
        if on "$server" "pgrep --full '[w]alsender'" >/dev/null; then echo "$server" && return; fi
    done
    return 1
}

# Only a synchronous standby may take over, and Patroni chooses one some time after the first start.
has_synchronous_standby() { [[ $(laptop --context prod exec -T db patronictl -c /patroni.yaml list </dev/null) = *"Sync Standby"* ]]; }

has_healthy_databases() { [ "$(laptop --context prod ps db --format '{{.Health}}' | grep -cx healthy)" = 3 ]; }

add_user() {
    on "$1" "useradd --create-home --groups sudo deploy; echo \"deploy:$SUDO_PASSWORD\" | chpasswd
        install -D --owner deploy .ssh/authorized_keys ~deploy/.ssh/authorized_keys; sync"
}

register postgres_ha "debian12 binary patroni_image" "Two commands set up servers, whose database survives a power cut"
check_postgres_ha() {
    local server primary other writer cut_at acknowledged=$STATE/acknowledged
    use_machines
    use_machines "${SERVERS[@]}"
    for server in "${SERVERS[@]}"; do add_user "$server"; done
    create_laptop
    laptop server setup prod ssh://deploy@s1,s2,s3 --yes <<<"$SUDO_PASSWORD"
    load_image_on_servers
    laptop --context prod up -d --wait
    assert_equal "encryption and voters" \
        "$(laptop --context prod cluster status --format json | jq -c '[.Encrypted, .Voters]')" '[true,3]'

    wait_until 120 app_sql s1 'CREATE TABLE IF NOT EXISTS item (id serial)'
    primary=$(find_primary)
    if [ "$primary" = s1 ]; then other=s2; else other=s1; fi
    write_rows "$other" >"$acknowledged" &
    writer=$!
    wait_until 300 has_lines "$acknowledged" 20
    wait_until 300 has_synchronous_standby
    cut_power "$primary"
    cut_at=$SECONDS
    # One row may have been committed before the cut.
    wait_until 600 has_lines "$acknowledged" $(($(wc -l <"$acknowledged") + 2))
    log "writes have resumed after $((SECONDS - cut_at)) s"

    power_on "$primary"
    wait_for_boot "$primary"
    wait_until 600 has_healthy_databases
    touch "$STATE/stop-writes"
    wait "$writer"
    app_sql "$primary" 'SELECT id FROM item' | sort >"$STATE/stored"
    log "$(wc -l <"$acknowledged") rows were acknowledged"
    assert_equal "lost rows" "$(sort "$acknowledged" | comm -23 - "$STATE/stored")" ""
    assert_contains "journal" "$(laptop --context prod engine logs)" INFO
}

# server_command ARGUMENT...: runs `orc server` without the connections that the suite shares, as a user would.
server_command() { SSH_CONFIG_SUFFIX=.unshared laptop server "$@" --yes <<<"$SUDO_PASSWORD" 2>&1; }

# set_up_behind_ufw ADDRESS SERVER...: fails once, and then runs the command that orc has named on these servers.
set_up_behind_ufw() {
    local server output command
    ! output=$(server_command setup prod "$1") || fail "the setup has passed a closed firewall"
    log "$output"
    # shellcheck disable=SC2016 # The backticks are text.
    command=$(tr '\n' ' ' <<<"$output" | grep -o '`sudo ufw [^`]*' | cut -c 2-)
    for server in "${@:2}"; do on "$server" "$command"; done
    server_command setup prod "$1"
}

voters() { laptop --context prod cluster status --format json | jq .Voters; }

# Prints the number of voters until the file `stop-writes` exists.
watch_voters() {
    until [ -e "$STATE/stop-writes" ]; do
        on s1 'orc cluster status --format json' | jq .Voters
        sleep 5
    done
}

register replace "debian12 binary voting_images" "Hardened servers are set up, and one is replaced during writes"
check_replace() {
    local server writer watcher acknowledged=$STATE/acknowledged
    use_machines
    use_machines "${SERVERS[@]}" s4
    for server in "${SERVERS[@]}" s4; do
        add_user "$server"
        on "$server" 'ufw limit ssh; ufw --force enable'
    done
    create_laptop
    set_up_behind_ufw ssh://deploy@s1,s2,s3 "${SERVERS[@]}"
    assert_equal "voters" "$(voters)" 3
    # Four emulated machines can miss their heartbeats.
    [ "$(x86_accelerator)" = kvm ] || on s1 orc cluster set --node-timeout 60s

    on s1 "orc image load --input $PAYLOAD/images; orc node set s2 --label db=yes"
    on s1 "orc -p shop -f $PAYLOAD/stacks/replaced.yaml up -d --wait"
    wait_until 120 app_sql s1 'CREATE TABLE IF NOT EXISTS item (id serial)'
    rm -f "$STATE/stop-writes"
    write_rows s1 >"$acknowledged" &
    writer=$!
    watch_voters >"$STATE/voters" &
    watcher=$!
    wait_until 300 has_lines "$acknowledged" 20

    set_up_behind_ufw ssh://deploy@s1,s2,s3,s4 s4
    on s1 orc node set s4 --label db=yes
    server_command remove prod s2
    cut_power s2
    wait_until 300 has_lines "$acknowledged" $(($(wc -l <"$acknowledged") + 20))
    touch "$STATE/stop-writes"
    wait "$writer" "$watcher"

    app_sql s4 'SELECT id FROM item' | sort >"$STATE/stored"
    log "$(wc -l <"$acknowledged") rows were acknowledged"
    assert_equal "lost rows" "$(sort "$acknowledged" | comm -23 - "$STATE/stored")" ""
    assert_equal "fewest and last voters" "$(sort -n "$STATE/voters" | head -n 1) $(voters)" "3 3"
    assert_contains "context" "$(laptop context ls)" ssh://deploy@s1,s3,s4
    assert_equal "problems" "$(laptop --context prod status --format json | jq -c '[.Problems[].Kind]')" '[]'
}
