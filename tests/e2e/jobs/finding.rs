//! Backups can be found and read after renames, and by other stacks and sites.

use super::{add_directory, in_box, put, start_box, store};
use crate::support::{GitServer, Machine, Receiver, eventually};

#[test]
#[ignore = "slow"]
fn the_backups_of_a_removed_stack_can_be_listed_read_and_restored_into_another() {
    let machine = Machine::new("backup-renamed");
    add_directory(&machine, "vault");
    let file = start_box(&machine, ", 'uploads:/uploads'", ", consistency: live");
    in_box(
        &machine,
        "mkdir '/data/a b'; echo rows >'/data/a b/*,c'; touch /uploads/photo",
    );
    machine.run("job run box/backup").ok();
    machine.run("down -v").ok();
    let staging = file
        .replace("name: shop", "name: staging")
        .replace(", 'uploads:/uploads'", "");
    machine.compose(&staging).run("up -d").ok();

    assert_eq!(
        machine.run("backup ls --all --format {{.Name}}").ok(),
        "shop/box"
    );
    let files = machine.run("backup files shop/box --path /data --format {{.Path}}");
    assert_eq!(files.ok(), "/data\n/data/a b\n/data/a b/*,c");
    assert_eq!(
        machine
            .orc(&["backup", "extract", "shop/box", "/data/a b/*,c"])
            .ok(),
        "rows"
    );
    machine
        .run("backup extract shop/box /uploads -o out.tar")
        .ok();
    machine.shell("tar -tf out.tar").says("photo");
    machine
        .run("backup extract shop/box /uploads -o out.tar")
        .exits(1)
        .says("exists");
    machine
        .run("backup extract shop/box /etc/passwd -o other")
        .exits(1)
        .says("`/data`, `/uploads`");
    machine.shell("test ! -e other").ok();
    machine
        .run("backup files ../box")
        .exits(1)
        .says("STACK/SERVICE");

    machine
        .run("backup restore box --from shop/box")
        .exits(0)
        .says("without `/uploads`");
    assert_eq!(in_box(&machine, "cat /data/*/*"), "rows");
}

#[test]
#[ignore = "slow"]
fn a_restricted_source_reads_only_its_own_backups() {
    let machine = Machine::new("backup-restricting");
    add_directory(&machine, "vault");
    let server = GitServer::local(&machine);
    server.push(&store("consistency: live"), "Start");
    machine
        .run(&format!("git add {} --name infra", server.url))
        .ok();
    put(&machine, "open");
    machine.run("-p shop job run store/backup").ok();
    machine.run("git grant infra target:vault").ok();
    machine
        .run("git set infra --restricted")
        .exits(0)
        .says("stay under `shop/store`");
    machine
        .run("status")
        .says("no backup since its repository changed");
    machine
        .run("-p shop backup restore store --from shop/store")
        .exits(1)
        .says("restricted source");
    assert_eq!(
        machine.run("backup extract shop/store /data/a").ok(),
        "open"
    );
    machine.run("-p shop job run store/backup").ok();
    machine.run("status").never_says("repository changed");
    machine
        .run("-p shop backup ls")
        .exits(0)
        .never_says("previous repository");

    machine
        .run("git rm infra")
        .exits(0)
        .says("stay under `infra/shop/store`");
    let listing = "backup ls infra/shop/store --target vault";
    for command in ["backup ls", "backup restore store"] {
        machine
            .run(&format!("-p shop {command}"))
            .exits(0)
            .says(listing);
    }
    machine.run(listing).exits(0).says("infra/shop/store");
}

#[test]
#[ignore = "slow"]
fn a_drill_has_the_data_and_leaves_the_target_and_the_world_alone() {
    crate::support::skip_own_setup();
    let (real, spare) = (Machine::new("drill-real"), Machine::new("drill-spare"));
    let key = add_directory(&real, "vault");
    let server = GitServer::local(&real);
    let file = store("before_update: true")
        + "    x-jobs: {mail: {command: [demo, echo]}}
  admin:
    image: orc/demo
    command: demo sleep
    volumes: ['/run/orc/docker.sock:/docker.sock:ro', '/etc/passwd:/host-users:ro']";
    server.push(&file, "Start");
    real.run(&format!("git add {} --name infra", server.url))
        .ok();
    real.run("notify add --no-test http://127.0.0.1:7000/").ok();
    put(&real, "saved");
    real.run("-p shop backup run").ok();
    let list_target = || {
        real.shell("find vault -printf '%p %T@\\n' | sort")
            .ok()
            .to_owned()
    };
    let before = list_target();

    let has_data_but_no_way_out = || {
        let exec = |command: &str| spare.run(&format!("-p shop exec -T store demo {command}"));
        assert_eq!(exec("cat /data/a").ok(), "saved");
        exec("cat /proc/net/route")
            .exits(0)
            .never_says("eth0\t00000000");
    };
    spare.install_restic();
    let receiver = Receiver::new(spare.listen("127.0.0.1:7000"), 0);
    let vault = real.work().join("vault");
    real.run("engine stop").ok();
    server.push(&file.replace("8080", "8081"), "Move the port");
    spare
        .run(&format!(
            "cluster restore --drill --from {} --key {key}",
            vault.display()
        ))
        .ok();
    has_data_but_no_way_out();
    let root = || spare.run("-p shop exec -T admin demo ls /");
    eventually("`admin` runs", || root().code == 0);
    root().says("host-users").never_says("docker.sock");
    spare.run("status").says("restore drill");
    for command in [
        "-p shop backup run",
        "-p shop job run mail",
        "backup check",
        "git sync infra",
    ] {
        spare.run(command).exits(1).says("restore drill");
    }
    let id = spare.run("-p shop backup ls --format {{.ID}}");
    spare
        .run(&format!("-p shop backup rm -y store {}", id.ok()))
        .exits(1)
        .says("restore drill");
    spare.run("-p shop backup verify").ok();
    has_data_but_no_way_out();
    assert_eq!((list_target(), receiver.all()), (before, "[]".to_owned()));
}
