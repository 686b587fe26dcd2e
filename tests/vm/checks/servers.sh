# shellcheck shell=bash
# From machines without orc to a database that survives a power cut. The host is the laptop.

SERVERS=(s1 s2 s3)
for server in "${SERVERS[@]}"; do define_machine "$server" debian12; done
SUDO_PASSWORD="it's secret"

# laptop ARGUMENT...: runs orc in the application's directory, with the suite's SSH configuration.
laptop() (
    log "laptop\$ orc $*"
    cd "$STATE/laptop/shop" || exit
    HOME=$STATE/laptop PATH=$STATE/laptop:$PATH timeout "${TIME_LIMIT:-1200}" "$STATE/orc" "$@"
)

create_laptop() {
    mkdir -p "$STATE/laptop/shop"
    printf '#!/bin/sh\nexec %q -F %q "$@"\n' "$(command -v ssh)" "$STATE/ssh-config" >"$STATE/laptop/ssh"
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

register postgres_ha "debian12 binary patroni_image" "Two commands set up servers, whose database survives a power cut"
check_postgres_ha() {
    local server primary other writer cut_at acknowledged=$STATE/acknowledged
    use_machines "${SERVERS[@]}"
    for server in "${SERVERS[@]}"; do
        on "$server" "useradd --create-home --groups sudo deploy; echo \"deploy:$SUDO_PASSWORD\" | chpasswd
            install -D --owner deploy .ssh/authorized_keys ~deploy/.ssh/authorized_keys; sync"
    done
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
