//! Data stays: only commands that say so delete it, and no service starts without it.

mod covered;
mod directories;
mod followed;
mod homes;
mod images;
mod lost;
mod moves;
mod places;
mod random;
mod replaced;
mod servers;
mod settings;
mod trash;
mod walk;

use crate::support::{Cluster, Machine, Outcome, eventually_some};

/// Returns the stack `shop`, in which each service sleeps and has these further attributes.
pub(crate) fn stack(services: &[(&str, &str)]) -> String {
    let line = |(name, more): &(&str, &str)| format!("  {name}: {{<<: *all, {more}}}\n");
    let all = "{image: orc/demo, command: [demo, sleep], restart: always}";
    format!(
        "name: shop\nx-all: &all {all}\nvolumes: {{data: , more: }}\nservices:\n{}",
        services.iter().map(line).collect::<String>()
    )
}

/// Runs a tool of `demo` in a service of `shop`.
pub(crate) fn demo(machine: &Machine, service: &str, line: &str) -> Outcome {
    machine.run(&format!("-p shop exec -T {service} demo {line}"))
}

/// Returns the names in a directory, as soon as the service runs.
fn files(machine: &Machine, service: &str, path: &str) -> String {
    let listed =
        || Some(demo(machine, service, &format!("ls {path}"))).filter(|listed| listed.code == 0);
    eventually_some(&format!("`{service}` runs"), listed)
        .ok()
        .replace('\n', " ")
}

fn node_of(machine: &Machine, service: &str) -> String {
    machine
        .run(&format!("-p shop ps {service} --format {{{{.Node}}}}"))
        .ok()
        .to_owned()
}

/// Returns a script that creates a file system in `NAME.img`. Unlike a tmpfs, it survives a reboot.
fn new_disk(name: &str) -> String {
    format!("truncate -s 16M {name}.img; mkfs.ext4 -q {name}.img")
}

/// Gives a machine its own `/srv`, which is its work directory.
fn mount_srv(cluster: &Cluster, node: usize) {
    cluster.on(node).shell("mount --bind . /srv").ok();
}

/// Starts a machine after [`Cluster::power_off`].
fn power_on(cluster: &Cluster, node: usize) {
    cluster.plug_in(node);
    mount_srv(cluster, node);
    cluster.on(node).run("ls");
}

#[test]
#[ignore = "slow"]
fn only_commands_that_say_so_delete_an_anonymous_volume() {
    let machine = Machine::new("anonymous-kept");
    machine
        .compose(&stack(&[("app", "volumes: [/data]")]))
        .run("up -d")
        .ok();
    for (commands, expect, volumes) in [
        ("volume prune -f; run --rm app demo exit 0", "f", 1),
        ("up -d --force-recreate", "f", 1),
        ("down", "", 2),
        ("rm -sf", "", 2),
        ("scale app=0", "", 2),
        ("down; down -v", "", 2),
        ("up -d -V", "", 1),
        ("rm -sfv", "", 1),
        ("down -v app", "", 1),
        ("down; volume prune -f", "", 1),
    ] {
        demo(&machine, "app", "write /data/f x").ok();
        for command in commands.split("; ").chain(["up -d"]) {
            machine.run(command).ok();
        }
        assert_eq!(files(&machine, "app", "/data"), expect, "{commands}");
        crate::support::eventually(&format!("`{commands}` leaves {volumes} volumes"), || {
            machine.run("volume ls -q").ok().lines().count() == volumes
        });
        machine.run("volume prune -f").ok();
    }
    machine.leaves_nothing();
}

#[test]
fn an_import_replaces_files_only_on_request_and_never_under_a_container() {
    let machine = Machine::new("volume-import");
    machine
        .compose(&stack(&[("app", "volumes: ['data:/data']")]))
        .run("up -d")
        .ok();
    demo(&machine, "app", "write /data/old x").ok();
    machine
        .run("volume export shop_data -o a.tar")
        .exits(0)
        .never_says("warning");
    machine
        .run("volume export nothing -o a.tar")
        .exits(1)
        .says("does not exist");
    demo(&machine, "app", "write /data/new x").ok();
    machine
        .run("volume import shop_data a.tar --replace")
        .exits(1)
        .says("shop-app-1 uses it");
    machine.run("stop").ok();
    machine
        .run("volume import shop_data a.tar")
        .exits(1)
        .says("`--replace`");
    machine
        .run("volume import shop_data compose.yaml --replace")
        .exits(1)
        .says("incomplete");
    for command in [
        "volume import shop_data a.tar --replace",
        "start",
        "down -v",
        "volume import shop_data -i a.tar",
        "up -d",
    ] {
        machine.run(command).ok();
        if matches!(command, "start" | "up -d") {
            assert_eq!(files(&machine, "app", "/data"), "old");
        }
    }
    machine.leaves_nothing();
}
