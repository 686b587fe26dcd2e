//! Full and damaged disks, and data directories with a wrong owner.

use crate::support::{Machine, eventually};

const STACK: &str = "
services:
  web:
    image: orc/demo
    command: [demo, serve]
    restart: always
    ports: ['8080:80']
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], interval: 1s, start_period: 20s, start_interval: 50ms}
";
const MORE: &str = "  more: {image: orc/demo, command: [demo, sleep], deploy: {replicas: 2}}\n";

/// Mounts a separate disk for the data directory, created with these options of `mkfs.ext4`.
pub(crate) fn mount_disk(machine: &Machine, mib: u32, options: &str) {
    let script = format!(
        "truncate -s {mib}M disk.img && mkfs.ext4 -q -m 0 {options} disk.img && \
         mkdir -p \"$ORC_DATA_DIR\" && mount -o loop disk.img \"$ORC_DATA_DIR\" && chmod 700 \"$ORC_DATA_DIR\""
    );
    machine.shell(&script).ok();
}

/// Checks that nothing is left, and unmounts the disk.
pub(crate) fn finish(machine: Machine) {
    machine.orc(&["down", "-v", "-t", "1"]).ok();
    machine.orc(&["engine", "stop"]).ok();
    eventually("the disk is unused", || {
        machine.shell("umount \"$ORC_DATA_DIR\"").code == 0
    });
    machine.shows_nothing_left();
}

/// The disk of the engine is full: containers keep running, `up` fails with the reason, and
/// converges once there is space.
#[test]
#[ignore = "slow"]
fn f10_a_full_disk_stops_nothing_and_is_reported() {
    let machine = Machine::new("disk-full");
    mount_disk(&machine, 700, "");
    check_full_disk(
        machine,
        "dd if=/dev/zero of=ballast bs=64k 2>/dev/null; sync; test -s ballast",
    );
}

/// The disk of the engine has space but no free inodes: containers keep running, `up` fails with
/// the reason, and converges once there are inodes.
#[test]
#[ignore = "slow"]
fn f13_a_disk_without_inodes_stops_nothing_and_is_reported() {
    let machine = Machine::new("inodes-full");
    mount_disk(&machine, 700, "-N 2000");
    check_full_disk(
        machine,
        "i=0; while (: > $i) 2>/dev/null; do i=$((i+1)); done; test $i -gt 9",
    );
}

/// Runs the scenario of a full disk. This script fills it.
fn check_full_disk(machine: Machine, fill: &str) {
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait"]).ok();
    let web = machine.pids_of("demo serve");
    machine
        .shell(&format!("cd \"$ORC_DATA_DIR\"/lost+found && {{ {fill}; }}"))
        .ok();

    machine.compose(&format!("{STACK}{MORE}"));
    let up = machine.orc(&["up", "-d", "--wait", "--wait-timeout", "5"]);
    assert_ne!(up.code, 0, "there is no room for more: {up}");
    up.says("No space left on device").never_says("panicked");
    assert_eq!(
        machine.pids_of("demo serve"),
        web,
        "containers keep running"
    );
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/")
            .expect("and answers")
            .status,
        200
    );

    machine
        .shell("rm -r \"$ORC_DATA_DIR\"/lost+found; sync")
        .ok();
    eventually("`up` converges", || {
        machine.orc(&["up", "-d", "--wait"]).code == 0
    });
    assert_eq!(machine.pids_of("demo serve"), web);
    assert_eq!(machine.pids_of("demo sleep").len(), 2);
    finish(machine);
}

/// The disk of the engine becomes read-only after an error: containers keep running, and `up` fails
/// with the reason. After a file system check and a reboot the stack is back.
#[test]
#[ignore = "slow"]
fn f13_a_disk_that_becomes_read_only_stops_nothing_and_is_reported() {
    let mut machine = Machine::new("read-only");
    mount_disk(&machine, 700, "-e remount-ro");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait"]).ok();
    let web = machine.pids_of("demo serve");
    // The kernel reports an error and then reacts as the mount options say.
    let fail = "device=$(awk -v at=\"$ORC_DATA_DIR\" '$2 == at {print $1}' /proc/self/mounts) && \
                echo 'by a test' > /sys/fs/ext4/${device#/dev/}/trigger_fs_error";
    machine.shell(fail).ok();
    assert_ne!(
        machine.shell(": > \"$ORC_DATA_DIR\"/x").code,
        0,
        "it is read-only"
    );

    machine.compose(&format!("{STACK}{MORE}"));
    let up = machine.orc(&["up", "-d", "--wait", "--wait-timeout", "5"]);
    assert_ne!(up.code, 0, "the state cannot be stored: {up}");
    up.says("Read-only file system").never_says("panicked");
    assert_eq!(
        machine.pids_of("demo serve"),
        web,
        "containers keep running"
    );
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/")
            .expect("and answers")
            .status,
        200
    );

    machine.reboot();
    machine
        .shell("e2fsck -fy disk.img >/dev/null; mount -o loop disk.img \"$ORC_DATA_DIR\"")
        .ok();
    machine.orc(&["up", "-d", "--wait"]).ok();
    assert_eq!(machine.pids_of("demo sleep").len(), 2);
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/")
            .expect("it answers")
            .status,
        200
    );
    finish(machine);
}

/// The state of the engine is deleted while containers run: they keep running, and the next engine
/// refuses to treat them as leftovers.
#[test]
fn f13_containers_survive_the_deletion_of_the_engine_state() {
    let machine = Machine::new("state-deleted");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait"]).ok();
    let web = machine.pids_of("demo serve");
    machine.shell("mv $ORC_DATA_DIR/manager saved").ok();
    machine.orc(&["engine", "stop"]);
    machine
        .orc(&["ps"])
        .exits(1)
        .says("manager` is missing")
        .never_says("panicked");
    assert_eq!(
        machine.pids_of("demo serve"),
        web,
        "containers keep running"
    );
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/")
            .expect("and answers")
            .status,
        200
    );
    machine
        .shell("rm -rf $ORC_DATA_DIR/manager && mv saved $ORC_DATA_DIR/manager")
        .ok();
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(machine.pids_of("demo serve"), web);
    machine.leaves_nothing();
}

/// The data directory belongs to another user, or its path leads through a file: the engine does
/// not start, and the message says why.
#[test]
fn f13_a_data_directory_of_another_user_is_refused() {
    let machine = Machine::new("foreign-directory");
    machine.compose("services: {web: {image: orc/demo, command: [demo, sleep]}}\n");
    machine
        .shell("mkdir -p \"$ORC_DATA_DIR\" && chown 12345 \"$ORC_DATA_DIR\"")
        .ok();
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("belongs to user 12345");
    machine
        .shell("rmdir \"$ORC_DATA_DIR\" && touch \"$ORC_DATA_DIR\"")
        .ok();
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("data")
        .never_says("panicked");
    assert_eq!(machine.engine(), None);
    machine.shell("rm \"$ORC_DATA_DIR\"").ok();
}

/// The source of a mount is missing, or its file system hangs: the error is reported, other
/// services run, `down` works, and the service starts once the source exists.
#[test]
#[ignore = "slow"]
fn f31_missing_or_hanging_mounts_do_not_delay_other_services() {
    let machine = Machine::new("hung-mount");
    machine.compose(
        "
services:
  good: {image: orc/demo, command: [demo, sleep]}
  missing:
    image: orc/demo
    command: [demo, sleep, '600']
    volumes: [{type: bind, source: ./later, target: /data, bind: {create_host_path: false}}]
  hung: {image: orc/demo, command: [demo, sleep, '601'], volumes: ['./hung/data:/data']}
",
    );
    // This file system never answers. It is removed with the machine.
    let hang = "mkdir -p hung && exec 3<>/dev/fuse && mount -i -t fuse \
                -o fd=3,rootmode=40000,user_id=0,group_id=0 none hung && touch mounted && exec sleep 900";
    machine
        .shell(&format!("sh -c '{hang}' </dev/null >/dev/null 2>&1 &"))
        .ok();
    eventually("the file system is mounted", || {
        machine.shell("test -e mounted").code == 0
    });
    let up = machine.orc(&["up", "-d"]);
    up.exits(1)
        .says("/later")
        .says("a mounted file system may be unresponsive");
    assert_eq!(
        machine.pids_of("demo sleep").len(),
        1,
        "the other service runs"
    );

    machine.shell("mkdir later").ok();
    machine.orc(&["up", "-d", "missing"]).ok();
    assert_eq!(machine.pids_of("demo sleep 600").len(), 1);
    machine.orc(&["down", "-t", "1"]).ok();
    machine.kill(machine.pids_of("sleep 900")[0], "KILL");
    machine.leaves_nothing();
}

/// Thaws the file system `disk`, also if a test fails. The machine could not end otherwise.
struct Frozen<'a>(&'a Machine);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.shell("fsfreeze --unfreeze disk");
    }
}

/// A process that writes to a frozen file system survives SIGKILL, like one whose NFS server hangs.
#[test]
#[ignore = "slow"]
fn commands_end_if_a_container_cannot_be_killed_and_the_removal_follows_later() {
    let machine = Machine::new("stuck-container");
    let mount = "truncate -s 16M disk.img && mkfs.ext4 -q disk.img && mkdir disk && mount -o loop disk.img disk";
    machine.shell(mount).ok();
    let stack = |version: u32| {
        format!(
            "services:
  other: {{image: orc/demo, command: demo sleep}}
  store: {{image: orc/demo, command: demo store, ports: ['8080:80'], volumes: ['./disk:/data'], user: root,
           environment: [VERSION={version}], stop_grace_period: 1s, depends_on: [other]}}"
        )
    };
    machine.compose(&stack(1));
    machine.run("up -d --wait").ok();
    machine.shell("fsfreeze --freeze disk").ok();
    let frozen = Frozen(&machine);
    eventually("a write hangs", || {
        machine
            .shell("curl -m 1 -X PUT -d 1 127.0.0.1:8080/kv/key")
            .code
            == 28
    });

    let stuck = "killed, but stuck, probably on a disk or file server";
    machine.compose(&stack(2));
    machine.run("up -d").exits(1).says(stuck);
    for view in ["ps -a", "why store", "status"] {
        machine.run(view).says(stuck);
    }
    machine.run("stop store").exits(1).says(stuck);
    let down = machine.run("down");
    down.exits(1).says(stuck).says("cannot remove `store` now");
    assert!(machine.pids_of("demo sleep").is_empty());

    drop(frozen);
    eventually("the removal has ended", || {
        machine.run("ls -aq").stdout.is_empty()
    });
    machine.shell("umount disk").ok();
    machine.leaves_nothing();
}

#[test]
fn a_full_disk_behind_a_mount_is_reported_only_if_a_container_can_write_to_it() {
    let machine = Machine::new("data-disk-full");
    machine
        .shell("for disk in rows media; do mkdir $disk; mount -t tmpfs -o size=1m none $disk; done")
        .ok();
    machine.compose("services: {db: {image: orc/demo, command: demo sleep, volumes: ['./rows:/rows', './media:/media:ro']}}");
    machine.run("up -d").ok();
    machine.shell("head -c 1M /dev/zero >media/film").ok();
    machine.run("df").says("1.0 MiB at").never_says("/media");
    machine.run("doctor").never_says("data-disks");
    machine.shell("head -c 1M /dev/zero >rows/table").ok();
    machine.run("df").says("nearly full at").says("/rows");
    machine.run("doctor").exits(0).says("data-disks");
    machine.run("down -t 0").ok();
    machine.shell("umount rows media").ok();
    machine.leaves_nothing();
}

#[test]
fn containers_follow_a_data_directory_that_was_copied_after_a_shutdown() {
    let machine = Machine::new("moved-data");
    machine.compose("{volumes: {data: }, name: shop, services: {db: {image: orc/demo, command: demo serve, restart: always, volumes: ['data:/data']}}}");
    machine.run("up -d").ok();
    machine.run("engine shutdown").ok();
    let data = machine.data().display().to_string();
    machine
        .shell(&format!("cp -ax {data} {data}2 && mv {data} {data}.old"))
        .ok();
    let write_row = |flag: &str, row: &str| {
        let orc = |line: &str| machine.run(format!("{flag} {line}").trim());
        eventually("the service runs, and its name resolves", || {
            orc("exec -T db demo get http://db/healthz").code == 0
        });
        orc(&format!("exec -T db demo write /data/row {row}")).ok();
        assert_eq!(
            machine
                .shell(&format!("cat {data}2/volumes/shop_data/_data/row"))
                .ok(),
            row
        );
        orc("engine shutdown").ok();
    };
    write_row(&format!("--data-dir {data}2"), "with-flag");
    machine.shell(&format!("ln -sT {data}2 {data}")).ok();
    write_row("", "with-link");
    machine
        .shell(&format!(
            "rm {data} && mv {data}2 {data} && {{ umount -R {data}.old/run/netns; rm -r {data}.old; }}"
        ))
        .ok();
    machine.leaves_nothing();
}

#[test]
fn df_does_not_enter_the_file_system_of_a_volume() {
    let machine = Machine::new("df-mounts");
    machine.compose(
        "services: {db: {image: orc/demo, command: demo sleep, volumes: ['local:/local', 'other:/other']}}
volumes: {local: {}, other: {driver_opts: {type: tmpfs, device: tmpfs}}}",
    );
    machine.run("up -d").ok();
    for (volume, expect_mib) in [("other", 0), ("local", 1)] {
        let directory = format!("{}/volumes/*_{volume}/_data", machine.data().display());
        let write = format!("cd {directory} && head -c 1M /dev/urandom >file");
        machine.shell(&write).ok();
        let usage = machine.run("df --format {{.VolumeBytes}}");
        let bytes: u64 = usage.ok().trim().parse().expect("a number");
        assert_eq!(bytes >> 20, expect_mib, "{volume}");
    }
    machine.leaves_nothing();
}
