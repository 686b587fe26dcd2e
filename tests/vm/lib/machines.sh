# shellcheck shell=bash
# Starts, stops and connects the machines. Each check runs in its own process, so their state is kept in files.

SUBNET=10.77.0
# The host's address. It is also the machines' default gateway, but forwards nothing.
HOST_ADDRESS=$SUBNET.1
MACHINES=()
declare -A MACHINE_IMAGE MACHINE_NUMBER MACHINE_MEMORY

# define_machine NAME IMAGE [MEMORY-IN-MIB]
define_machine() {
    MACHINES+=("$1")
    MACHINE_NUMBER[$1]=$((10 + ${#MACHINES[@]}))
    MACHINE_IMAGE[$1]=$2
    MACHINE_MEMORY[$1]=${3:-1536}
}

address_of() { echo "$SUBNET.${MACHINE_NUMBER[$1]}"; }

# Connects the host and all machines to one bridge, and writes the SSH configuration.
create_network() {
    local machine
    ip link set lo up
    # Without a fixed MAC address, a bridge changes its address when a port is removed.
    ip link add lan address 02:00:00:00:00:01 up type bridge
    ip address add "$HOST_ADDRESS/24" dev lan
    for machine in "${MACHINES[@]}"; do
        ip tuntap add "tap-$machine" mode tap
        ip link set "tap-$machine" master lan up
        printf 'Host %s\n  HostName %s\n' "$machine" "$(address_of "$machine")"
    done >"$STATE/ssh-config"
    cat >>"$STATE/ssh-config" <<END
Host *
  User root
  IdentityFile "$SSH_KEY"
  IdentityAgent none
  BatchMode yes
  StrictHostKeyChecking no
  UserKnownHostsFile /dev/null
  LogLevel error
  ConnectTimeout 20
  # A key exchange takes seconds under emulation, so use a cheap one, and share the connection.
  KexAlgorithms curve25519-sha256
  ControlMaster auto
  ControlPersist yes
  ControlPath "$SSH_SOCKETS/%r@%n"
END
}

# on MACHINE SCRIPT: runs a Bash script as root. It fails at its first failing command, or after TIME_LIMIT seconds.
on() {
    log "$1\$ ${*:2}"
    timeout "${TIME_LIMIT:-600}" ssh -n -F "$STATE/ssh-config" "$1" "set -e; ${*:2}"
}

close_ssh_connection() { ssh -F "$STATE/ssh-config" -O exit "$1" 2>/dev/null || true; }

x86_accelerator() { if [ -w /dev/kvm ] && grep -qwE 'vmx|svm' /proc/cpuinfo; then echo kvm; else echo tcg; fi; }

# Starts a machine without waiting for it. It keeps its disk from an earlier start.
power_on() {
    local machine=$1 directory=$STATE/machines/$1 image=$CACHE/images/${MACHINE_IMAGE[$1]} qemu parameters
    # The last four parameters save CPU time under emulation.
    parameters="quiet net.ifnames=0 mitigations=off cryptomgr.notests init_on_alloc=0 norandmaps"
    if [ "${MACHINE_IMAGE[$machine]}" = arm64 ]; then
        qemu=(qemu-system-aarch64 -machine virt -cpu cortex-a72)
        parameters+=" console=ttyAMA0"
    else
        qemu=(qemu-system-x86_64 -machine q35 -accel "$(x86_accelerator)")
        [ "$(x86_accelerator)" = tcg ] || qemu+=(-cpu host)
        parameters+=" console=ttyS0 no_timer_check"
    fi
    [ "${MACHINE_IMAGE[$machine]}" != selinux ] || parameters+=" security=selinux enforcing=1"
    parameters+=" ip=$(address_of "$machine")::$HOST_ADDRESS:255.255.255.0:$machine:eth0:off systemd.hostname=$machine"

    log "powering on $machine"
    mkdir -p "$directory"
    [ -e "$directory/disk" ] || qemu-img create -q -f qcow2 -F raw -b "$image/disk" "$directory/disk"
    # `cache=unsafe` only skips the host's fsync. Completed writes are in the host's page cache, and survive QEMU.
    "${qemu[@]}" -nodefaults -display none -daemonize -pidfile "$directory/pid" -m "${MACHINE_MEMORY[$machine]}" \
        -kernel "$image/kernel" -initrd "$image/initrd" -append "$parameters" \
        -chardev "file,id=console,path=$LOGS/console.$machine.log,append=on" -serial chardev:console \
        -drive "if=virtio,format=qcow2,cache=unsafe,file=$directory/disk" \
        -drive "if=virtio,format=raw,readonly=on,file=$STATE/payload.img" \
        -device virtio-rng-pci -netdev "tap,id=lan,ifname=tap-$machine,script=no,downscript=no" \
        -device "virtio-net-pci,netdev=lan,romfile=,mac=02:00:00:00:00:${MACHINE_NUMBER[$machine]}"
}

wait_for_boot() {
    local machine
    for machine in "$@"; do wait_until 400 on "$machine" "test -d $PAYLOAD/stacks"; done
}

qemu_pid() { cat "$STATE/machines/$1/pid"; }
is_running() { [ -e "$STATE/machines/$1/pid" ]; }
has_exited() { ! kill -0 "$1"; }

running_machines() {
    local machine
    for machine in "${MACHINES[@]}"; do
        if is_running "$machine"; then echo "$machine"; fi
    done
}

# Kills the machines at the same moment. They lose everything that they have not written to their disks.
cut_power() {
    local machine pid pids=()
    log "cutting the power of $*"
    for machine in "$@"; do pids+=("$(qemu_pid "$machine")"); done
    kill -KILL "${pids[@]}"
    for pid in "${pids[@]}"; do wait_until 30 has_exited "$pid"; done
    for machine in "$@"; do
        rm "$STATE/machines/$machine/pid"
        close_ssh_connection "$machine"
    done
}

boot_id() { on "$1" cat /proc/sys/kernel/random/boot_id; }

has_rebooted() {
    local machine=$1 old_id=$2 id
    close_ssh_connection "$machine"
    id=$(boot_id "$machine") && [ "$id" != "$old_id" ]
}

reboot_machine() {
    local old_id
    old_id=$(boot_id "$1")
    on "$1" systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot
    wait_until 500 has_rebooted "$1" "$old_id"
}

unplug_cable() { log "unplugging $1" && ip link set "tap-$1" nomaster; }
plug_cable() { log "plugging in $1" && ip link set "tap-$1" master lan; }
freeze_machine() { log "freezing $1" && kill -STOP "$(qemu_pid "$1")"; }
thaw_machine() { log "thawing $1" && kill -CONT "$(qemu_pid "$1")"; }

# Makes sure that exactly these machines run. Those that run already keep their state, and all others are deleted.
use_machines() {
    local machine
    for machine in "${MACHINES[@]}"; do
        if [[ " $* " = *" $machine "* ]]; then continue; fi
        if is_running "$machine"; then cut_power "$machine"; fi
        rm -rf "$STATE/machines/$machine"
        ip link set "tap-$machine" master lan
    done
    for machine in "$@"; do is_running "$machine" || power_on "$machine"; done
    wait_for_boot "$@"
}

# once MACHINE FUNCTION [ARGUMENT...]: runs a setup function, unless it has run since the machine was created.
once() {
    local marker=$STATE/machines/$1/done-$2
    if [ -e "$marker" ]; then return; fi
    "${@:2}"
    touch "$marker"
}

# install_package MACHINE current|previous
install_package() { on "$1" "dpkg --install $PAYLOAD/$2.deb"; }

# Builds the image `toolbox`, which contains the machine's own busybox.
build_toolbox() {
    on "$1" "cp -r $PAYLOAD/stacks/toolbox .; cp /bin/busybox toolbox; orc image build -t toolbox toolbox"
}
