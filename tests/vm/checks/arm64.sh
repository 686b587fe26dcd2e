# shellcheck shell=bash
# The arm64 binary on an arm64 kernel.

define_machine arm arm64
ARM64_INPUTS="arm64 arm64_binary"

install_arm64_binary() {
    assert_equal "kernel architecture" "$(on arm uname -m)" aarch64
    on arm "cp $PAYLOAD/orc-arm64 /usr/bin/orc; orc doctor"
}

use_arm64_machine() {
    use_machines arm
    once arm install_arm64_binary
}

# This check comes first, while the cluster of the earlier groups is still running.
register arm64_join "$CLUSTER_INPUTS $ARM64_INPUTS" "An arm64 worker joins the x86-64 cluster, builds and serves"
check_arm64_join() {
    use_cluster arm
    once arm install_arm64_binary
    join_cluster arm worker
    wait_until 120 has_ready_nodes 4

    # The managers have no emulator, so the `RUN` steps of this build succeed only on the arm64 node.
    on n1 "cp -r $PAYLOAD/stacks/toolbox toolbox-arm64"
    on arm cat /bin/busybox | ssh -F "$STATE/ssh-config" n1 install /dev/stdin toolbox-arm64/busybox
    deploy mixed
    wait_until 60 responds_with "aarch64 aarch64" n2 8091
    assert_contains "response of an x86-64 container" "$(on n1 orc -p mixed exec -T arm wget -qO- http://web)" 2000
    wait_until 60 responds_with 2000 arm "$MESH_PORT"

    remove_stack mixed
    on arm orc leave --yes
    assert_cluster_recovers
    use_machines "${NODES[@]}"
}

register arm64_hello "$ARM64_INPUTS" "The hello stack runs on arm64"
check_arm64_hello() {
    use_arm64_machine
    on arm "orc -f $PAYLOAD/examples/hello/compose.yaml up -d --wait"
    assert_contains "greeting" "$(request arm 8080 /kv/greeting)" "good to see you"
    assert_equal "replicas that respond" "$(for _ in {1..30}; do request arm 8080; done | sort -u | wc -l)" 3
    assert_contains "keys" "$(on arm orc -p hello exec -T web demo get http://store/kv)" greeting
    remove_stack hello arm
}

register arm64_build "$ARM64_INPUTS" "A Dockerfile with \`RUN\` steps builds on arm64"
check_arm64_build() {
    use_arm64_machine
    once arm build_toolbox arm
    assert_equal "architecture" "$(on arm "orc image inspect toolbox --format '{{.Architecture}}'")" arm64
    assert_equal "output of the RUN step" \
        "$(on arm "orc -f $PAYLOAD/stacks/seccomp.yaml -p build run --rm -T default cat /built-on")" aarch64
    remove_stack build arm
}

register arm64_exec "$ARM64_INPUTS" "\`orc exec\` passes on input, the user, a terminal and the exit code on arm64"
check_arm64_exec() {
    use_arm64_machine
    once arm build_toolbox arm
    deploy mesh arm
    assert_equal "output" "$(on arm 'echo input | orc -p mesh exec -T web tr a-z A-Z')" INPUT
    assert_equal "user" "$(on arm orc -p mesh exec -T --user 1234 web id -u)" 1234
    assert_equal "main process" "$(on arm orc -p mesh exec -T web cat /proc/1/comm)" httpd
    assert_equal "exit code" "$(on arm 'orc -p mesh exec -T web sh -c "exit 42" || echo $?')" 42
    assert_contains "terminal" "$(timeout 60 ssh -tt -F "$STATE/ssh-config" arm orc -p mesh exec web tty)" /dev/pts/
    remove_stack mesh arm
}

# try_in SERVICE COMMAND: prints the command's error message, or "allowed".
try_in() { on arm "orc -p seccomp exec -T $1 $2 2>&1 && echo allowed || true"; }

register arm64_seccomp "$ARM64_INPUTS" "The default and a custom seccomp profile block system calls on arm64"
check_arm64_seccomp() {
    use_arm64_machine
    once arm build_toolbox arm
    deploy seccomp arm
    assert_equal "filter of the main process" \
        "$(on arm "orc -p seccomp exec -T default grep Seccomp: /proc/1/status | xargs")" "Seccomp: 2"
    assert_equal "unshare without a filter" "$(try_in unconfined 'unshare --user true')" allowed
    assert_contains "unshare with the default filter" "$(try_in default 'unshare --user true')" "not permitted"
    assert_equal "mkdir with the default filter" "$(try_in default 'mkdir /tmp/new')" allowed
    assert_contains "mkdir with the custom filter" "$(try_in custom 'mkdir /tmp/new')" "not permitted"
    remove_stack seccomp arm
}
