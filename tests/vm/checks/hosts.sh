# shellcheck shell=bash
# Host configurations that the other test suites cannot set up.

define_machine single debian12
define_machine selinux selinux

register crun "debian12 package" "\`runtime: crun\` runs a service with resource limits and read-only files"
check_crun() {
    local pid cgroup
    use_machines single
    assert_equal "cgroup file system" "$(on single stat --file-system --format %T /sys/fs/cgroup)" cgroup2fs
    install_package single current
    # A wrapper records the calls, because a running container does not show which runtime created it.
    on single "printf '#!/bin/sh\necho \"\$*\" >>/run/crun-calls\nexec /usr/bin/crun \"\$@\"\n' >/usr/local/bin/crun
        chmod +x /usr/local/bin/crun; orc engine install"
    build_toolbox single
    deploy crun single
    wait_until 60 responds_with "started by crun" single 8080
    on single "grep -wE 'create|run' /run/crun-calls"

    pid=$(on single pgrep --oldest --exact httpd)
    cgroup=/sys/fs/cgroup$(on single "cut -d: -f3 /proc/$pid/cgroup")
    assert_equal "limits" "$(on single "cd $cgroup; cat memory.max pids.max cpu.max | xargs")" \
        "$((64 * 1024 * 1024)) 50 50000 100000"
    assert_equal "cgroup of exec" "$(on single orc -p crun exec -T web cat /sys/fs/cgroup/pids.max)" 50
    assert_equal "read-only files" \
        "$(on single "grep -cE ' (/file|/run/secrets/file) ro[, ]' /proc/$pid/mountinfo")" 2

    remove_stack crun single
    wait_until 30 on single "test ! -e /proc/$pid && test ! -e $cgroup"
}

# limits_of SERVICE FILE...: prints files of the service's cgroup on one line.
limits_of() { on single "orc -p limits exec -T -w /sys/fs/cgroup $1 cat ${*:2} | xargs"; }

register limits "debian12 package" "The built-in runtime writes each resource limit on cgroup v2"
check_limits() {
    use_machines single
    install_package single current
    build_toolbox single
    deploy limits single
    assert_equal "default swap" "$(limits_of plain memory.swap.max)" $((64 * 1024 * 1024))
    assert_equal "no swap" "$(limits_of equal memory.swap.max)" 0
    assert_equal "some swap" "$(limits_of more memory.swap.max)" $((1024 * 1024))
    assert_equal "unlimited swap" "$(limits_of unlimited memory.swap.max)" max
    assert_equal "other limits" \
        "$(limits_of plain memory.max memory.low cpu.max cpu.weight cpuset.cpus pids.max io.weight)" \
        "$((64 * 1024 * 1024)) $((32 * 1024 * 1024)) 50000 100000 59 0 50 default 2930"
    remove_stack limits single
}

# Runs a script as `sudo -iu alice` does, without a login session.
as_alice() { on single "runuser -u alice -- env -u XDG_RUNTIME_DIR -C /home/alice sh -ec '$1'"; }

register user_service "debian12 package" "A shell without a login session uses the user's service, so limits apply"
check_user_service() {
    local login="export XDG_RUNTIME_DIR=/run/user/2000"
    use_machines single
    install_package single current
    on single "useradd --create-home --uid 2000 alice; loginctl enable-linger alice; systemctl start user@2000"
    as_alice "$login; orc engine install"

    as_alice "orc engine restart"
    assert_equal "service" "$(as_alice "$login; systemctl --user is-active orc || true")" active
    as_alice "cp -r $PAYLOAD/stacks/toolbox .; cp /bin/busybox toolbox; orc image build -t toolbox toolbox
        echo \"services: {box: {image: toolbox, network_mode: none, mem_limit: 64m}}\" >compose.yaml; orc up -d"
    assert_equal "limits" "$(as_alice "orc exec -T -w /sys/fs/cgroup box cat memory.max memory.swap.max | xargs")" \
        "$((64 * 1024 * 1024)) $((64 * 1024 * 1024))"
    as_alice "orc down; orc engine uninstall"
}

define_machine service debian12

service_is() { [ "$(on service systemctl show --value -p ActiveState orc)" = "$1" ]; }

register service "debian12 package" "The service retries until it is stopped, and a missing disk is named"
check_service() {
    local command
    use_machines service
    install_package service current
    on service "orc engine install; orc engine stop"

    for command in stop shutdown; do
        on service "mv /var/lib/orc /srv/away; ln -s /srv/orc /var/lib/orc; ! systemctl start orc"
        holds_for 15 service_is activating
        assert_contains "status" "$(on service "orc engine status || true")" "keeps failing"
        on service "orc engine $command; rm /var/lib/orc; mv /srv/away /var/lib/orc"
        holds_for 5 on service "! pgrep --exact orc"
    done

    on service "echo 'LABEL=absent /var/lib/orc ext4 nofail,x-systemd.device-timeout=2 0 0' >>/etc/fstab
        systemctl daemon-reload"
    assert_contains "error" "$(on service "orc status 2>&1 || true")" "mount '/var/lib/orc'"
    on service "mount -t tmpfs -o mode=700 none /var/lib/orc; orc status"
    wait_until 30 service_is active
}

register selinux "selinux package" "\`orc doctor\` warns that SELinux does not separate containers, which is true"
check_selinux() {
    local report engine_context container_context
    use_machines selinux
    assert_equal "SELinux mode" "$(on selinux getenforce)" Enforcing
    install_package selinux current
    on selinux orc engine install
    build_toolbox selinux
    deploy mesh selinux
    wait_until 60 responds_with 2000 selinux "$MESH_PORT"

    # shellcheck disable=SC2016
    engine_context=$(on selinux 'ps -o label= -p "$(systemctl show --value -p MainPID orc)"')
    container_context=$(on selinux 'ps -o label= -C httpd | head -n 1')
    assert_contains "engine's context" "$engine_context" system_r
    assert_equal "container's context" "$container_context" "$engine_context"

    report=$(on selinux orc doctor)
    echo "$report"
    grep -E '^!.*SELinux' <<<"$report" | grep -E 'separate|confine' || fail "doctor has no warning about SELinux"
}
