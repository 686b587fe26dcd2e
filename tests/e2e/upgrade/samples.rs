//! The data directories that earlier releases have left open whole. An engine's id names its cgroups, so only one scenario
//! may run the containers of a sample.

use std::fs;

use super::{
    CURRENT, FORMAT_1, FORMAT_2, VERSION_0_2, VERSION_0_3, VERSION_0_4, VERSION_0_5, check,
    go_through_daily_work, prepare, rights, sample, site, team,
};
use crate::support::{Cluster, Machine, eventually};

fn unpack(machine: &Machine, release: &str, name: &str) {
    skip::unless_installed(&["xz"]);
    prepare(machine);
    machine
        .shell(&format!("tar -xf {} -C /run/data", sample(release, name)))
        .ok();
}

/// Returns the names and checksums of all files in a directory, except those of a starting engine.
fn files(machine: &Machine, directory: &str) -> String {
    let list = format!(
        "cd {directory} && find . -type f ! -name '*.lock' ! -name engine.log | sort | xargs sha256sum"
    );
    machine.shell(&list).ok().to_owned()
}

#[test]
#[ignore = "slow"]
fn format_1_opens_whole_although_its_migration_is_killed_at_each_step() {
    let machine = Machine::new("format-1");
    unpack(&machine, FORMAT_1, "machine.tar.xz");
    let before = files(&machine, "/run/data/manager");
    let mut kills = 0;
    while machine.data().join("manager/log.redb").exists() {
        // Each attempt gets one step further, and starts from what the last one has left. Threads start after the migration.
        kills += 1;
        let orc = crate::support::program();
        machine.shell(&format!("strace -o /dev/null -e inject=fsync,fdatasync:signal=KILL:when={kills} -e inject=clone,clone3:signal=KILL {orc} engine run")).exits(137);
    }
    assert!(kills > 10, "{kills} steps");
    check(&machine);
    assert_eq!(files(&machine, "/run/data/format-1/manager"), before);
    go_through_daily_work(&machine);
    machine.leaves_nothing();
}

#[test]
fn damaged_and_newer_data_stays_as_it_is() {
    let machine = Machine::new("unusable-data");
    unpack(&machine, FORMAT_1, "machine.tar.xz");
    machine.shell("echo 0badda7a > /run/data/engine.id").ok();
    for (change, message) in [
        ("echo >> /run/data/manager/log.redb", "log.redb` is damaged"),
        ("echo 7.1 > /run/data/version", "it needs orc 7.1 or later"),
    ] {
        machine.shell(change).ok();
        let before = files(&machine, "/run/data");
        machine
            .run("ls")
            .exits(1)
            .says(message)
            .never_says("remove");
        assert_eq!(files(&machine, "/run/data"), before);
    }
}

#[test]
#[ignore = "slow"]
fn format_2_opens_whole() {
    for release in [FORMAT_2, VERSION_0_2, VERSION_0_3, VERSION_0_4, VERSION_0_5] {
        let machine = Machine::new(&format!("sample-{release}"));
        unpack(&machine, release, "machine.tar.xz");
        check(&machine);
        machine.run("-p shop history").says("r2");
        go_through_daily_work(&machine);
        machine.leaves_nothing();
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_format_2_opens_whole_and_its_version_waits_for_the_last_node() {
    open_cluster(FORMAT_2);
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_0_2_opens_whole_and_its_version_waits_for_the_last_node() {
    open_cluster(VERSION_0_2);
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_0_3_opens_whole_and_its_version_waits_for_the_last_node() {
    open_cluster(VERSION_0_3);
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_0_4_opens_whole_and_its_version_waits_for_the_last_node() {
    open_cluster(VERSION_0_4);
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_0_5_opens_whole_and_its_version_waits_for_the_last_node() {
    open_cluster(VERSION_0_5);
}

fn open_cluster(release: &str) {
    let cluster = Cluster::machines(&format!("cluster-{release}"), 2);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    unpack(n1, release, "manager.tar.xz");
    unpack(n2, release, "worker.tar.xz");
    n1.run("cluster set --cert-expiry 30d").ok();
    assert_eq!(cluster.status(1)["Version"], "0.5");
    n2.run("ls").ok();
    eventually("the version rises", || {
        cluster.status(1)["Version"] == CURRENT
    });
    check(n1);
    has_the_rest_of_its_sample(n1);
    go_through_daily_work(n1);
}

#[test]
fn a_backup_of_0_2_is_restored() {
    let cluster = Cluster::machines("backup-0-2", 1);
    restore(cluster.on(1), VERSION_0_2);
}

#[test]
fn a_backup_of_0_3_is_restored() {
    let cluster = Cluster::machines("backup-0-3", 1);
    restore(cluster.on(1), VERSION_0_3);
}

#[test]
fn a_backup_of_0_4_is_restored() {
    let cluster = Cluster::machines("backup-0-4", 1);
    restore(cluster.on(1), VERSION_0_4);
}

#[test]
fn a_backup_of_0_5_is_restored() {
    let cluster = Cluster::machines("backup-0-5", 1);
    restore(cluster.on(1), VERSION_0_5);
}

/// Unpacks a sample with a backup target into `/run`.
fn unpack_vault(machine: &Machine, release: &str, name: &str) {
    machine.install_restic();
    machine
        .shell(&format!("tar -xf {} -C /run", sample(release, name)))
        .ok();
}

#[test]
#[ignore = "slow"]
fn routes_certificates_jobs_and_backups_of_0_3_open_whole() {
    open_site(VERSION_0_3);
}

#[test]
#[ignore = "slow"]
fn routes_certificates_jobs_and_backups_of_0_4_open_whole() {
    open_site(VERSION_0_4);
}

#[test]
#[ignore = "slow"]
fn routes_certificates_jobs_and_backups_of_0_5_open_whole() {
    open_site(VERSION_0_5);
}

fn open_site(release: &str) {
    let machine = Machine::new(&format!("site-{release}"));
    unpack(&machine, release, "site.tar.xz");
    unpack_vault(&machine, release, "vault.tar.xz");
    site::check_routes_and_jobs(&machine, "third");
    site::check_backups(&machine);
}

#[test]
#[ignore = "slow"]
fn users_previews_volume_ids_watches_and_dumps_of_0_4_open_whole() {
    team::check(&open_with_demo_image(VERSION_0_4, "team"));
}

#[test]
#[ignore = "slow"]
fn users_previews_volume_ids_watches_and_dumps_of_0_5_open_whole() {
    team::check(&open_with_demo_image(VERSION_0_5, "team"));
}

#[test]
#[ignore = "slow"]
fn stack_rights_health_facts_and_data_checks_of_0_5_open_whole() {
    rights::check(&open_with_demo_image(VERSION_0_5, "rights"));
}

/// Unpacks a sample with its files in `/run/NAME`, and puts the program back into its image.
fn open_with_demo_image(release: &str, name: &str) -> Machine {
    let machine = Machine::new(&format!("{name}-{release}"));
    unpack(&machine, release, &format!("{name}.tar.xz"));
    unpack_vault(&machine, release, &format!("{name}-files.tar.xz"));
    machine
        .shell("find /run/data/images/layers -type f -empty -executable -exec cp /run/tools/demo {} ';'")
        .ok();
    // Unpacking creates new directories, and an empty one would look like a volume that has lost its data.
    machine
        .shell("find /run/data/volumes -name _data -empty -exec cp /run/data/version {} ';'")
        .ok();
    machine
}

#[test]
#[ignore = "slow"]
fn a_lost_machine_returns_from_the_backup_target_of_each_release() {
    for release in [VERSION_0_3, VERSION_0_4, VERSION_0_5] {
        let machine = Machine::new(&format!("vault-{release}"));
        prepare(&machine);
        unpack_vault(&machine, release, "vault.tar.xz");
        machine
            .run(&format!(
                "cluster restore --no-install --from /run/site/vault --key {}",
                site::key(&machine)
            ))
            .ok();
        site::check_routes_and_jobs(&machine, "second");
    }
}

fn restore(machine: &Machine, release: &str) {
    let key = fs::read_to_string(sample(release, "backup.key")).expect("a key");
    let backup = sample(release, "backup.orc");
    machine
        .orc(&[
            "cluster", "restore", &backup, "--key", &key, "--name", "new",
        ])
        .ok();
    has_the_rest_of_its_sample(machine);
}

/// Checks the history, the source and the secret of a recorded cluster.
fn has_the_rest_of_its_sample(manager: &Machine) {
    manager.run("-p shop history").says("r2");
    manager.run("git ls").says("infra");
    manager.run("secret ls").says("token");
}

#[test]
fn a_backup_of_format_2_is_restored_and_lost_nodes_do_not_block_the_version() {
    let cluster = Cluster::machines("backup-format-2", 1);
    let new = cluster.on(1);
    restore(new, FORMAT_2);
    assert_eq!(cluster.status(1)["Version"], "0.5");
    for node in ["n1", "n2"] {
        eventually("the node is removed", || {
            new.run(&format!("node rm --lose-volumes {node}")).code == 0
        });
    }
    eventually("the version rises", || {
        cluster.status(1)["Version"] == CURRENT
    });
}
