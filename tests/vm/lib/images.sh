# shellcheck shell=bash
# Creates the images of the machines. An image is a directory in $CACHE/images with a disk, a kernel and an initrd.

SYSTEM_PACKAGES=systemd-sysv,udev,dbus,openssh-server,iproute2,procps,curl

prepare_debian12() { cached_image debian12; }
prepare_selinux() { cached_image selinux; }
prepare_arm64() { cached_image arm64; }

fill_debian12() {
    local root=$1
    bootstrap "$root" bookworm amd64 minbase "$SYSTEM_PACKAGES,crun,git,sudo,nftables,ufw,firewalld,nfs-kernel-server"
    configure_systemd "$root"
    # The checks start these services when they need them.
    chroot "$root" systemctl disable firewalld nfs-server nfs-client.target nfs-blkmap rpcbind.service rpcbind.socket
}

# Debian 12's SELinux policy has no rules for containers, so this image is Debian 13.
fill_selinux() {
    local root=$1
    bootstrap "$root" trixie amd64 minbase "$SYSTEM_PACKAGES,selinux-policy-default,policycoreutils"
    configure_systemd "$root"
    unshare --mount --pid --fork --mount-proc="$root/proc" \
        chroot "$root" setfiles -F -m -e /proc /etc/selinux/default/contexts/files/file_contexts /
}

# The host cannot run the scripts of arm64 packages, so the packages are only unpacked, and there is no systemd.
fill_arm64() {
    local root=$1
    bootstrap "$root" bookworm arm64 extract bash,dropbear-bin,curl
    depmod --basedir "$root" "$(kernel_version "$root")"
    mkdir -p "$root"/{dev,proc,sys,run,tmp,etc/dropbear,usr/local/bin,var/lib}
    echo 'root:x:0:0::/root:/bin/bash' >"$root/etc/passwd"
    echo 'root:x:0:' >"$root/etc/group"
    echo /bin/bash >"$root/etc/shells"
    install "$SUITE/boot/init-without-systemd" "$root/sbin/init"
}

# bootstrap ROOT RELEASE ARCHITECTURE VARIANT PACKAGES
bootstrap() {
    local root=$1 release=$2 architecture=$3 variant=$4 packages=$5
    # In unshare mode, the mounts of mmdebstrap disappear with its process.
    INITRD=No mmdebstrap --mode=unshare --variant="$variant" --architectures="$architecture" \
        --include="linux-image-cloud-$architecture,busybox-static,kmod,$packages" "$release" "$root"
    # mmdebstrap copies the host's settings.
    rm -f "$root"/etc/{hostname,resolv.conf}
    touch "$root/etc/resolv.conf"
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    install -d -m 700 "$root/root" "$root/root/.ssh"
    install -m 600 "$SSH_KEY.pub" "$root/root/.ssh/authorized_keys"
    mkdir -p "$root$PAYLOAD"
}

configure_systemd() {
    local root=$1
    echo "/dev/vdb $PAYLOAD ext4 ro 0 0" >"$root/etc/fstab"
    # This unit turns the `ip=` kernel parameter into a configuration for systemd-networkd.
    chroot "$root" systemctl enable systemd-network-generator systemd-networkd
    # Under emulation, these would take CPU time from the checks.
    chroot "$root" systemctl mask getty.target timers.target e2scrub_reap.service ldconfig.service
    : >"$root/etc/machine-id"
}

kernel_version() { basename "$1"/lib/modules/*; }

# Debian's own initrd starts udev, which is slow under emulation. This one only loads the disk driver.
create_initrd() {
    local root=$1 initrd=$2 files=$2.files module number=10
    mkdir -p "$files"/{bin,dev,modules,root}
    cp "$root/bin/busybox" "$files/bin"
    install "$SUITE/boot/initrd-init" "$files/init"
    modprobe --dirname "$root" --set-version "$(kernel_version "$root")" --show-depends --all \
        virtio_pci virtio_blk ext4 | awk '$1 == "insmod" { print $2 }' | awk '!seen[$0]++' >"$files/list"
    while read -r module; do
        xz --decompress --force --stdout "$module" >"$files/modules/$number.ko"
        number=$((number + 1))
    done <"$files/list"
    (cd "$files" && find . | cpio --quiet --create --format=newc) >"$initrd"
    rm -r "$files"
}

# Creates an image with the function `fill_NAME`, unless it exists and its recipe is unchanged.
cached_image() {
    local name=$1 directory=$CACHE/images/$1 recipe
    [ -e "$SSH_KEY" ] || ssh-keygen -q -t ed25519 -N '' -C orc-vm-tests -f "$SSH_KEY"
    recipe=$({
        declare -f "fill_$name" bootstrap configure_systemd create_initrd
        echo "$SYSTEM_PACKAGES"
        cat "$SUITE"/boot/* "$SSH_KEY.pub"
    } | sha256sum)
    is_cached "$directory" "$recipe" && return
    echo "creating the machine image $name"
    rm -rf --one-file-system "$directory"
    mkdir -p "$directory"
    "fill_$name" "$directory/root"
    cp "$directory"/root/boot/vmlinuz-* "$directory/kernel"
    create_initrd "$directory/root" "$directory/initrd"
    mke2fs -q -t ext4 -E lazy_itable_init=0 -d "$directory/root" "$directory/disk" 8G
    rm -rf --one-file-system "$directory/root"
    mark_cached "$directory" "$recipe"
}
