//! Volumes have an identity: services wait for the right one, and retention keeps the backups of earlier ones.

use super::{add_directory, has, in_box, leaves_nothing, put, start_box, store};
use crate::support::{Cluster, Machine, eventually};

#[test]
#[ignore = "slow"]
fn backups_of_a_deleted_volume_stay_until_a_command_deletes_them() {
    let machine = Machine::new("backup-earlier-volume");
    add_directory(&machine, "vault");
    start_box(&machine, "", ", keep: {last: 1}, consistency: live");
    in_box(&machine, "echo rows >/data/table");
    machine.run("job run box/backup").ok();
    let good = machine.run("backup ls --format {{.ID}}").ok()[..8].to_owned();

    machine.run("down -v").ok();
    machine
        .run("up -d")
        .exits(0)
        .says("new, empty volume `shop_data`")
        .says(&good);
    machine
        .run("job run box/backup")
        .exits(0)
        .says("an earlier volume are kept");
    machine.run("job run box/backup").ok();
    let kinds = || {
        machine
            .run("backup ls --format {{.EarlierVolume}}")
            .ok()
            .to_owned()
    };
    assert_eq!(kinds(), "false\ntrue");
    machine
        .run("backup restore box")
        .exits(0)
        .says("backups of an earlier volume")
        .says(&good);

    // The restored volume continues its own backups, so now those of the empty one are the earlier ones.
    machine.run(&format!("backup restore box {good}")).ok();
    assert_eq!(in_box(&machine, "cat /data/table"), "rows");
    machine.run("job run box/backup").ok();
    assert_eq!(kinds(), "false\ntrue\ntrue");
    let ids = machine.run("backup ls --format {{.ID}}");
    assert!(!ids.ok().contains(&good));
    let empty = Vec::from_iter(ids.ok().lines().skip(1)).join(" ");
    machine.run(&format!("backup rm -y box {empty}")).ok();
    assert_eq!(kinds(), "false");
    leaves_nothing(machine, "vault");
}

#[test]
#[ignore = "slow"]
fn the_backup_of_a_missing_volume_fails_with_that_reason() {
    let machine = Machine::new("backup-missing");
    add_directory(&machine, "vault");
    machine.compose(&store("")).run("up -d --wait").ok();
    put(&machine, "saved");
    machine.run("backup run").ok();
    machine.run("stop").ok();
    machine
        .shell("mv \"$ORC_DATA_DIR\"/volumes/shop_data .")
        .ok();
    machine.run("start").exits(1).says("is missing on its node");
    let backup = machine.run("backup run");
    backup.exits(1).says("the data in `shop_data` is missing");
    machine.run("backup restore store").ok();
    has(&machine, "saved");
}

#[test]
fn a_service_waits_for_a_missing_or_exchanged_volume() {
    let machine = Machine::new("volume-missing");
    let file = "
name: shop
volumes: {data: }
services:
  named: {image: orc/demo, command: demo sleep, volumes: ['data:/data']}
  anonymous: {image: orc/demo, command: demo sleep, volumes: [/data]}";
    machine.compose(file).run("up -d").ok();
    machine.run("exec -T named demo write /data/note kept").ok();
    machine.run("stop").ok();
    machine
        .shell("mkdir disk; mv \"$ORC_DATA_DIR\"/volumes/* disk")
        .ok();
    for service in ["named", "anonymous"] {
        machine
            .run(&format!("start {service}"))
            .exits(1)
            .says("is missing on its node");
    }
    machine
        .run("why named")
        .says("mount the disk")
        .says("orc volume forget shop_data");

    let exchange = r#"cp -a disk/shop_data "$ORC_DATA_DIR"/volumes; sed -i 's/"id":"/&0/' "$ORC_DATA_DIR"/volumes/shop_data/volume.json"#;
    machine.shell(exchange).ok();
    machine
        .run("start named")
        .exits(1)
        .says("another volume with that name");
    machine.shell("rm -r \"$ORC_DATA_DIR\"/volumes/shop_data; mv disk/shop_data \"$ORC_DATA_DIR\"/volumes").ok();
    machine.run("start named").ok();
    assert_eq!(
        machine.run("exec -T named demo cat /data/note").ok(),
        "kept"
    );

    let anonymous = machine.shell("ls disk");
    machine
        .run(&format!("volume forget {}", anonymous.ok()))
        .ok();
    eventually("it starts empty", || {
        machine.container("anonymous")["State"] == "running"
    });
    machine.leaves_nothing();
}

#[test]
fn another_volume_network_or_mounted_image_replaces_the_container() {
    let machine = Machine::new("redirected");
    let up = |volume: &str, network: &str| {
        machine.compose(&format!(
            "volumes: {{data: {{name: {volume}}}}}
networks: {{outer: {{name: {network}, external: true}}}}
services:
  web:
    image: orc/demo
    command: demo sleep
    networks: [outer]
    volumes: ['data:/data', {{type: image, source: localhost/pages, target: /mounted}}]"
        ));
        machine.run("up -d").ok();
        machine.container("web")["ID"].to_string()
    };
    let build = |text: &str| {
        machine
            .file("Dockerfile", "FROM scratch\nCOPY page /")
            .file("page", text);
        machine.run("image build -t localhost/pages .").ok();
    };
    build("old");
    machine.run("network create one").ok();
    machine.run("network create two").ok();
    let first = up("first", "one");
    machine.run("exec -T web demo write /data/note text").ok();
    build("old");
    assert_eq!(up("first", "one"), first);

    let second = up("second", "one");
    machine.run("exec -T web demo cat /data/note").exits(1);
    let third = up("second", "two");
    assert_ne!(third, second);
    machine.run("network rm one").ok();
    build("new");
    let fourth = up("second", "two");
    assert_eq!(
        machine.run("exec -T web demo cat /mounted/page").ok(),
        "new"
    );
    assert_eq!(up("second", "two"), fourth);
}

#[test]
#[ignore = "slow"]
fn a_database_in_an_anonymous_volume_waits_for_its_node() {
    let cluster = Cluster::new("anonymous-database", 1);
    let manager = cluster.on(1);
    manager.run("node cordon n1").ok();
    let file = "services: {db: {image: orc/demo, command: demo sleep, volumes: [/var/lib/postgresql/data]}}";
    manager.compose(file).run("up -d --wait").ok();
    manager.run("node activate n1").ok();
    let volume = manager.run("volume ls --format {{.Name}}").ok().to_owned();
    manager
        .run("exec -T db demo write /var/lib/postgresql/data/row x")
        .ok();
    cluster.cut(2);
    let forget = format!("volume forget {volume}");
    eventually("it waits", || manager.run("why").stdout.contains(&forget));
    manager.run(&forget).ok();
    eventually("it starts empty", || {
        let containers = manager.ps();
        containers
            .iter()
            .any(|found| found["Node"] == "n1" && found["State"] == "running")
    });
}

#[test]
#[ignore = "slow"]
fn the_last_backup_from_before_a_crash_stays_although_a_new_container_has_not_crashed_yet() {
    let machine = Machine::new("backup-failing");
    add_directory(&machine, "vault");
    let file = start_box(&machine, "", ", keep: {last: 1}, consistency: live");
    machine.run("job run box/backup").ok();
    let good = machine.run("backup ls --format {{.ID}}").ok().to_owned();
    machine
        .compose(&file.replace("exec sleep 1000", "exit 1"))
        .run("up -d --wait")
        .exits(1);
    machine
        .run("job run box/backup")
        .exits(0)
        .says("the service is failing");
    machine.compose(&file).run("up -d").ok();
    machine.run("job run box/backup").ok();
    machine.run("backup ls --format {{.ID}}").says(&good);
    leaves_nothing(machine, "vault");
}
