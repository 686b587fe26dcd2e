//! Services wait for data that has gone missing, and ordinary changes of their directories do not hold them up.

use super::{demo, files, mount_srv, new_disk, node_of, power_on, stack};
use crate::jobs::problem_kinds;
use crate::support::{Cluster, GitServer, Machine, eventually, eventually_some};

/// Waits until a command names `orc volume forget` together with a cause. Returns that command without `orc`.
fn advice(machine: &Machine, command: &str, cause: &str) -> String {
    eventually_some(&format!("`{command}` says `{cause}`"), || {
        let outcome = machine.run(command);
        let text = outcome.stdout.clone() + &outcome.stderr;
        let (_, rest) = text
            .split_once(cause)?
            .1
            .split_once("`orc volume forget ")?;
        Some(format!("volume forget {}", rest.split_once('`')?.0))
    })
}

#[test]
#[ignore = "slow"]
fn each_kind_of_mount_waits_for_its_disk() {
    let mut machine = Machine::new("lost-disk");
    let services = [
        ("top", "volumes: ['./one:/data']"),
        ("below", "volumes: ['./two/db:/data']"),
        ("named", "volumes: ['data:/data']"),
        ("device", "volumes: ['more:/data']"),
    ];
    let device = format!(
        "more: {{driver_opts: {{type: none, o: bind, device: {}/three}}}}",
        machine.work().display()
    );
    machine.run("volume create shop_data").ok();
    let volume = machine.data().join("volumes/shop_data/_data");
    machine
        .shell(&format!(
            "for disk in one two three {}; do mkdir -p $disk; mount -t tmpfs none $disk; done",
            volume.display()
        ))
        .ok();
    machine
        .compose(&stack(&services).replace("more: ", &device))
        .run("up -d")
        .ok();
    for (service, _) in services {
        demo(&machine, service, "write /data/row kept").ok();
    }
    machine.run("engine shutdown").ok();
    machine.reboot();
    let cause = "no disk is mounted";
    let commands = services.map(|(service, _)| advice(&machine, &format!("why {service}"), cause));
    machine.run("status").exits(1).says(cause);
    machine.run("up -d").exits(1).says(cause);
    machine.run("stop").ok();
    machine.run("start").exits(1).says(cause);
    assert!(!machine.work().join("two/db").exists());

    machine
        .shell("mount -t tmpfs none one && echo kept >one/row")
        .ok();
    for ((service, _), command) in services.iter().zip(commands).skip(1) {
        advice(&machine, &format!("why {service}"), cause);
        machine.run(&command).ok();
        assert_eq!(files(&machine, service, "/data"), "");
    }
    assert_eq!(files(&machine, "top", "/data"), "row");
    eventually("the problems end", || problem_kinds(&machine).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_volume_that_is_mounted_only_in_part_waits_for_its_disk() {
    for disk in ["_data", "_data/part"] {
        let mut machine = Machine::new("lost-part");
        machine.run("volume create shop_data").ok();
        let volume = machine.data().join("volumes/shop_data");
        machine
            .shell(&format!(
                "set -e; mkdir -p {0}/_data/part; cd {0}; mount -t tmpfs none {disk}; mkdir -p _data/part",
                volume.display()
            ))
            .ok();
        let mount =
            "volumes: [{type: volume, source: data, target: /data, volume: {subpath: part}}]";
        machine.compose(&stack(&[("app", mount)])).run("up -d").ok();
        demo(&machine, "app", "write /data/row kept").ok();
        machine.run("engine shutdown").ok();
        machine.reboot();
        advice(&machine, "why app", "no disk is mounted");
        machine.run("up -d").exits(1).says("no disk is mounted");
    }
}

#[test]
#[ignore = "slow"]
fn other_files_at_the_path_of_the_data_count_only_if_they_are_a_current_copy() {
    let mut machine = Machine::new("other-files");
    let disks = ["old", "larger"].map(new_disk).join(";");
    machine
        .shell(&format!(
            "{disks}; mkdir db new; mount -o loop old.img db; echo stale >db/row; umount db"
        ))
        .ok();
    machine
        .compose(&stack(&[("db", "volumes: ['./db:/data']")]))
        .run("up -d")
        .ok();
    let boot_with = |machine: &mut Machine, script: &str| {
        machine.run("engine shutdown").ok();
        machine.reboot();
        machine.shell(script).ok();
    };
    let row = |machine: &Machine| {
        files(machine, "db", "/data");
        demo(machine, "db", "cat /data/row").ok().to_owned()
    };
    demo(&machine, "db", "write /data/row first").ok();
    boot_with(&mut machine, "mount -o loop old.img db");
    advice(&machine, "why db", "no current copy");
    machine.shell("umount db").ok();
    assert_eq!(row(&machine), "first");

    boot_with(
        &mut machine,
        "mount -o loop larger.img new; cp -a db/. new; umount new; mount -o loop larger.img db",
    );
    assert_eq!(row(&machine), "first");
    demo(&machine, "db", "write /data/row second").ok();
    boot_with(&mut machine, "true");
    advice(&machine, "why db", "no disk is mounted");
    machine.shell("mount -o loop larger.img db").ok();
    assert_eq!(row(&machine), "second");
}

#[test]
#[ignore = "slow"]
fn a_bind_mount_on_the_host_counts_as_a_disk() {
    let mut machine = Machine::new("lost-bind");
    let mount = "mount --bind pool top && mount --bind other above";
    let services = [
        ("top", "volumes: ['./top:/data']"),
        ("below", "volumes: ['./above/db:/data']"),
    ];
    machine
        .shell(&format!("mkdir pool other top above && {mount}"))
        .ok();
    machine.compose(&stack(&services)).run("up -d").ok();
    for (service, _) in services {
        demo(&machine, service, "write /data/row kept").ok();
    }
    machine.run("engine shutdown").ok();
    machine.reboot();
    advice(&machine, "why below", "no disk is mounted");
    let forget = advice(&machine, "why top", "no disk is mounted");
    machine.run("up -d").exits(1).says("no disk is mounted");

    // The returning mount must not hide what was written without it.
    machine.run(&forget).ok();
    assert_eq!(files(&machine, "top", "/data"), "");
    demo(&machine, "top", "write /data/later kept").ok();
    machine.run("engine shutdown").ok();
    machine.reboot();
    machine.shell(mount).ok();
    advice(&machine, "why top", "no current copy");
    assert_eq!(files(&machine, "below", "/data"), "row");
    machine.shell("umount top").ok();
    assert_eq!(files(&machine, "top", "/data"), "later");

    // Data that moves behind such a mount is still the same.
    machine.run("engine shutdown").ok();
    machine.reboot();
    machine
        .shell(&format!(
            "rm -r pool && mv top pool && mkdir top && {mount}"
        ))
        .ok();
    machine.run("up -d").ok();
    assert_eq!(files(&machine, "top", "/data"), "later");
    eventually("the problems end", || problem_kinds(&machine).is_empty());
}

#[test]
#[ignore = "slow"]
fn ordinary_habits_need_no_confirmation() {
    let mut machine = Machine::new("data-habits");
    machine
        .compose(&stack(&[("db", "volumes: ['./data:/data']")]))
        .run("up -d")
        .ok();
    for (before, script, after, expected, warns) in [
        ("down", "rm -r data", "up -d", "", true),
        ("stop", "rm -r data", "up -d", "", true),
        ("stop", "rm -r data; mkdir data", "start", "", true),
        ("ps", "mv data old; mkdir data", "restart", "", true),
        ("ps", "true", "up -d", "row", false),
        ("ps", "true", "start", "row", false),
        ("ps", "true", "restart", "row", false),
        ("ps", "rm -r data", "up -d --force-recreate", "", true),
        ("down", "rm data/row", "up -d", "", false),
        ("engine shutdown", "rm data/row", "ls", "", false),
        ("engine shutdown", "rm -r data", "ls", "", false),
        (
            "engine shutdown",
            "cp -a data copy; rm -r data; mv copy data",
            "ls",
            "row",
            false,
        ),
    ] {
        demo(&machine, "db", "write /data/row kept").ok();
        machine.run(before).ok();
        machine.shell(script).ok();
        let outcome = machine.run(after);
        outcome.ok();
        assert_eq!(files(&machine, "db", "/data"), expected, "{script}");
        let has_warned = outcome.stderr.contains("without that data");
        assert_eq!(has_warned, warns, "{script}; {after}");
    }
    // A directory without files can vanish.
    machine.shell("rm data/row").ok();
    machine.run("engine shutdown").ok();
    machine.shell("rmdir data").ok();
    assert_eq!(files(&machine, "db", "/data"), "");

    // An earlier `up` does not cover a later loss.
    demo(&machine, "db", "write /data/row kept").ok();
    machine.run("up -d").ok();
    machine.reboot();
    machine.shell("mv data aside; mkdir data").ok();
    advice(&machine, "why db", "replaced by an empty directory");
    machine.run("up -d").exits(0).says("without that data");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_commit_does_not_move_a_service_to_empty_storage() {
    let machine = Machine::new("commit-empties");
    let server = GitServer::local(&machine);
    let push = |service: &str, source: &str| {
        let mount = format!("volumes: ['{source}/var/lib/mysql']");
        server.push(&stack(&[(service, &mount)]), "Change");
    };
    push("db", "more:");
    machine.run(&format!("git add {}", server.url)).ok();
    // A volume without files can be left.
    push("db", "data:");
    machine.run("git sync").ok();
    let [one, two] = ["one", "two"].map(|name| format!("{}:", machine.work().join(name).display()));
    demo(&machine, "db", "write /var/lib/mysql/row kept").ok();
    push("db", "data:/typo");
    machine.run("git sync").exits(1).says("would start on");
    push("db", "./sql:");
    machine.run("git sync").exits(1).says("which is empty");
    // A start ends the consent.
    push("db", "data:");
    for command in ["git sync", "volume forget shop_data", "-p shop restart"] {
        machine.run(command).ok();
    }
    let mut running = "db";
    for (service, source) in [("db", "more:"), ("db", ""), ("store", ""), ("store", &one)] {
        demo(&machine, running, "write /var/lib/mysql/row kept").ok();
        push(service, source);
        let command = advice(&machine, "git sync", "would start on");
        machine.run("status").exits(1).says("would start on");
        assert_eq!(files(&machine, running, "/var/lib/mysql"), "row");
        machine.run(&command).ok();
        machine.run("git sync").ok();
        running = service;
        assert_eq!(files(&machine, running, "/var/lib/mysql"), "");
    }
    demo(&machine, running, "write /var/lib/mysql/row kept").ok();
    push(running, &two);
    machine.run("git sync").exits(1).says("which is empty");
    machine.shell("cp -a one two").ok();
    machine
        .run("git sync")
        .exits(1)
        .says("may lack its latest writes");
    machine.run("-p shop stop --override").ok();
    machine.run("git resume infra").ok();
    assert_eq!(files(&machine, running, "/var/lib/mysql"), "row");
}

#[test]
#[ignore = "slow"]
fn a_commit_passes_if_an_anonymous_database_stays_inside_an_empty_volume() {
    let machine = Machine::new("commit-nested");
    let server = GitServer::local(&machine);
    let mounts = "volumes: ['data:/var/lib/postgresql', /var/lib/postgresql/data]";
    server.push(&stack(&[("db", mounts)]), "Start");
    machine.run(&format!("git add {}", server.url)).ok();
    demo(&machine, "db", "write /var/lib/postgresql/data/row kept").ok();
    server.push(&stack(&[("db", mounts), ("web", "")]), "Add a service");
    machine.run("git sync").ok();
}

#[test]
#[ignore = "slow"]
fn a_service_does_not_move_to_a_node_that_lacks_its_share() {
    let cluster = Cluster::new("lost-share", 1);
    let (first, second) = (cluster.on(1), cluster.on(2));
    for node in [1, 2] {
        mount_srv(&cluster, node);
        cluster.on(node).shell("mkdir share").ok();
    }
    first.run("node drain n2").ok();
    let service = "volumes: ['/srv/share:/data'], deploy: {labels: {orc.shared: /data}}";
    first.compose(&stack(&[("db", service)])).run("up -d").ok();
    demo(first, "db", "write /data/row kept").ok();
    first.run("node activate n2").ok();
    let mut drain = first
        .orc_command(&["node", "drain", "n1"])
        .stderr(std::process::Stdio::null())
        .spawn()
        .unwrap();
    advice(first, "why db", "replaced by an empty directory");
    second
        .shell(&format!(
            "mount --bind {}/share /srv/share",
            first.work().display()
        ))
        .ok();
    assert!(drain.wait().unwrap().success());
    assert_eq!(node_of(first, "db"), "n2");
    assert_eq!(files(first, "db", "/data"), "row");
}

#[test]
#[ignore = "slow"]
fn a_node_that_has_lost_its_records_does_not_start_on_an_empty_path() {
    let mut cluster = Cluster::new("lost-records", 1);
    mount_srv(&cluster, 2);
    cluster.on(2).shell("mkdir db kept").ok();
    let service = |path: &str| {
        format!(
            "volumes: ['/srv/{path}:/data'], deploy: {{placement: {{constraints: [node.hostname==n2]}}}}"
        )
    };
    let file = stack(&[("db", &service("db")), ("kept", &service("kept"))]);
    cluster.on(1).compose(&file).run("up -d --wait").ok();
    for service in ["db", "kept"] {
        demo(cluster.on(1), service, "write /data/row kept").ok();
    }
    cluster.power_off(2);
    let (first, second) = (cluster.on(1), cluster.on(2));
    second
        .shell("rm -r db \"$ORC_DATA_DIR/mounts\"; mkdir db")
        .ok();
    power_on(&cluster, 2);
    let command = advice(first, "why db", "replaced by an empty directory");
    assert_eq!(files(first, "kept", "/data"), "row");
    first.run(&command).ok();
    assert_eq!(files(first, "db", "/data"), "");

    // The leader also asks other nodes about the mounts of running containers.
    second.shell("mv kept old; cp -a old kept").ok();
    eventually("the replaced directory is a problem", || {
        problem_kinds(first).contains("mount_replaced")
    });
}
