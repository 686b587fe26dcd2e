//! A disk that is mounted over a volume never passes for the volume's data.

use super::{demo, files, node_of, stack};
use crate::jobs::add_directory;
use crate::support::{Cluster, Machine, Outcome, eventually};

const APP: &str = "volumes: ['data:/data'], stop_grace_period: 0s";
const HIDES: &str = "hides files of the volume";

/// Runs a script in which `$V` is the directory of the volume's files.
fn host(machine: &Machine, script: &str) -> Outcome {
    let volumes = machine.data().join("volumes");
    machine.shell(&format!(
        "set -e; V={}/shop_data/_data; {script}",
        volumes.display()
    ))
}

/// Starts a service on a volume with one file. `script` runs before the file is written.
fn start(machine: &Machine, attributes: &str, script: &str) {
    machine
        .compose(&stack(&[("app", attributes)]))
        .run("up -d")
        .ok();
    if !script.is_empty() {
        machine.run("stop").ok();
        host(machine, script).ok();
        machine.run("start").ok();
    }
    demo(machine, "app", "write /data/photo kept").ok();
}

fn exports_the_photo(machine: &Machine) {
    machine.run("volume export shop_data -o a.tar").ok();
    assert_eq!(
        machine
            .shell("tar -xOf a.tar --wildcards '*photo'; rm a.tar")
            .ok(),
        "kept"
    );
}

fn refuses_to_export(machine: &Machine, cause: &str) {
    machine
        .run("volume export shop_data -o a.tar")
        .exits(1)
        .says(cause);
    assert!(!machine.work().join("a.tar").exists());
}

#[test]
fn an_export_refuses_a_disk_that_lacks_the_files_of_the_volume() {
    skip::unless_root();
    let machine = Machine::new("covered-export");
    start(&machine, APP, "");
    let covers = [
        ("$V", "mount -t tmpfs disk $V", HIDES),
        ("$V", "mount -t tmpfs disk $V; echo x >$V/stray", HIDES),
        ("$V", "mount -t tmpfs disk $V; printf lost >$V/photo", HIDES),
        ("$V", "mkdir -p other; mount --bind other $V", HIDES),
        ("${V%/*}", "mount -t tmpfs disk ${V%/*}", "the right disk"),
        (
            "${V%/*}",
            "cp -a ${V%/*} copy; mv copy/_data/photo copy/_data/stray; mount --bind copy ${V%/*}",
            HIDES,
        ),
    ];
    for command in ["start", "stop", "down"] {
        machine.run(command).ok();
        for (point, script, cause) in covers {
            host(&machine, script).ok();
            refuses_to_export(&machine, cause);
            host(&machine, &format!("umount {point}; rm -rf copy")).ok();
            exports_the_photo(&machine);
        }
    }
    host(
        &machine,
        "mkdir $V/wal; echo old >$V/wal/1; mount -t tmpfs disk $V/wal",
    )
    .ok();
    refuses_to_export(&machine, HIDES);
    host(&machine, "echo new >$V/wal/2").ok();
    exports_the_photo(&machine);
    host(&machine, "umount $V/wal; rm -r $V/wal").ok();
    for copy in ["cp -a", "cp -r"] {
        host(
            &machine,
            &format!("{copy} $V copy; mount -t tmpfs disk $V; {copy} copy/. $V"),
        )
        .ok();
        exports_the_photo(&machine);
        let import = machine.run("volume import shop_data compose.yaml --replace");
        import.exits(1).says("a disk is mounted at");
        host(&machine, "umount $V; rm -r copy").ok();
    }
}

#[test]
#[ignore = "slow"]
fn a_volume_on_its_own_disk_is_exported_only_while_that_disk_is_visible() {
    skip::unless_root();
    let machine = Machine::new("covered-own-disk");
    start(
        &machine,
        APP,
        "mkdir disk; mount -t tmpfs disk disk; mount --bind disk $V",
    );
    exports_the_photo(&machine);
    machine.run("down").ok();
    host(&machine, "mount -t tmpfs second $V; echo x >$V/stray").ok();
    refuses_to_export(&machine, HIDES);
    host(&machine, "umount $V; umount $V; echo x >$V/stray").ok();
    refuses_to_export(&machine, "no disk is mounted");
    host(&machine, "mount --bind disk $V").ok();
    exports_the_photo(&machine);
}

#[test]
#[ignore = "slow"]
fn a_backup_refuses_a_disk_that_was_mounted_before_the_service_stopped() {
    skip::unless_root();
    let machine = Machine::new("covered-backup");
    add_directory(&machine, "vault");
    start(
        &machine,
        &format!("{APP}, x-backup: {{to: vault, schedule: '0 0 29 2 *'}}"),
        "",
    );
    host(&machine, "mount -t tmpfs disk $V; echo x >$V/stray").ok();
    machine.run("stop").ok();
    machine.run("backup run app").exits(1).says(HIDES);
    host(&machine, "umount $V").ok();
    machine.run("backup run app").ok();
}

#[test]
#[ignore = "slow"]
fn a_move_never_deletes_files_that_a_disk_hides() {
    let cluster = Cluster::new("covered-move", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n1.run("node cordon n2").ok();
    start(n1, APP, "");
    n1.run("node activate n2").ok();
    host(n1, "mount -t tmpfs disk $V; echo x >$V/stray").ok();
    for command in ["start", "engine restart", "stop", "down"] {
        n1.run(command).ok();
        eventually("the move is refused", || {
            let moved = n1.run("volume move shop_data n2");
            moved.exits(1).stderr.contains(HIDES)
        });
    }
    // The user switches to the disk.
    n1.run("up -d").ok();
    assert_eq!(files(n1, "app", "/data"), "stray");
    host(n2, "mkdir -p $V; mount -t tmpfs disk $V").ok();
    n1.run("volume move shop_data n2")
        .exits(1)
        .says("a disk is mounted at");
    host(n2, "umount $V").ok();
    n1.run("volume move shop_data n2").ok();
    assert_eq!(
        [node_of(n1, "app"), files(n1, "app", "/data")],
        ["n2", "stray"]
    );
    eventually("the old copy is gone", || {
        host(n1, "test ! -e ${V%/*}").code == 0
    });
    assert_eq!(host(n1, "cat ${V%/*/*}/.trash/*/_data/photo").ok(), "kept");

    // The files of a mounted disk stay where they are.
    n1.run("stop").ok();
    host(n2, "cp -a $V copy; mount --bind copy $V").ok();
    n1.run("volume move shop_data n1").ok();
    eventually("nothing is left", || {
        host(n2, "ls ${V%/*/*}").ok().is_empty()
    });
    n2.shell("test -e copy/stray").ok();
    n1.run("start").ok();
    assert_eq!(files(n1, "app", "/data"), "stray");
}
