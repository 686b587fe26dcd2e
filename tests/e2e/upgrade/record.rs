//! Lets the release `ORC_RECORD` write the samples of its data directories.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::{
    FORMAT_1, VERSION_0_2, VERSION_0_3, VERSION_0_4, fill, prepare, program_of, rights, sample,
    site, team,
};
use crate::support::{Cluster, GitServer, Machine};

pub(super) fn recorded_release() -> String {
    std::env::var("ORC_RECORD").expect("the commit of a release")
}

/// Installs the release with the data directory `/run/data`.
pub(super) fn install(machine: &Machine, release: &str) {
    prepare(machine);
    machine.file(
        "release",
        &format!(
            "#!/bin/sh\nORC_DATA_DIR=/run/data exec {} \"$@\"",
            program_of(release).display()
        ),
    );
    let script = machine.work().join("release");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("the script exists");
    machine.install(Some(&script));
}

/// Saves the files that survive a power failure.
fn save(machine: &Machine, file: &str) {
    machine.run("engine stop").ok();
    machine
        .shell(&format!(
            "tar -cJf {file} -C /run/data --exclude ./run --exclude ./engine.log ."
        ))
        .ok();
}

#[test]
#[ignore = "run by `tests/upgrade/run.sh record COMMIT`"]
fn a_release_writes_its_samples() {
    let release = recorded_release();
    let machine = Machine::new("record");
    install(&machine, &release);
    fill(&machine);
    let trace = format!(
        r#"strace -f -s 4096 -o trace -p {} 2>attached & until [ -s attached ]; do :; done
        for command in /tools/demo\ id /missing; do ./release -p shop exec -T store $command; done
        ./release -p shop restart web; kill $!; wait
        sed 's/\\"/"/g' trace | grep -oE '\{{"(Exec|Signal|Started|Exited|Failed)":\{{[^}}]*\}}\}}' | sort -u > {}"#,
        machine.engine().expect("an engine"),
        sample(&release, "shim.jsonl"),
    );
    machine.shell(&trace).ok();
    save(&machine, &sample(&release, "machine.tar.xz"));
    let is_after = |last_without: &str| {
        let releases = include_str!("../../upgrade/releases.txt");
        releases.find(&release) > releases.find(last_without)
    };
    if is_after(FORMAT_1) {
        record_cluster(&release);
    }
    if is_after(VERSION_0_2) {
        record_site(&release);
    }
    if is_after(VERSION_0_3) {
        record_with_demo_image(&release, "team", team::fill);
    }
    if is_after(VERSION_0_4) {
        record_with_demo_image(&release, "rights", rights::fill);
    }
}

/// Records a machine, and the files that `fill` puts into `/run/NAME`.
fn record_with_demo_image(release: &str, name: &str, fill: fn(&Machine)) {
    let machine = Machine::new(&format!("record-{name}"));
    install(&machine, release);
    fill(&machine);
    machine.run("engine stop").ok();
    // `orc/demo` is a copy of the release's binary, and too large for a sample. An empty file marks its place.
    machine
        .shell(
            "find /run/data/ -type f -path '*/images/*' -size +5M -exec install /dev/null {} ';'",
        )
        .ok();
    save(&machine, &sample(release, &format!("{name}.tar.xz")));
    let outside = sample(release, &format!("{name}-files.tar.xz"));
    machine
        .shell(&format!(
            "tar -cJf {outside} -C /run --exclude hooks {name}"
        ))
        .ok();
}

fn record_site(release: &str) {
    let machine = Machine::new("record-site");
    install(&machine, release);
    site::fill(&machine);
    machine.run("engine stop").ok();
    // The proxy's image is a copy of the release's binary, and too large for a sample. An upgrade replaces that image.
    machine
        .shell("find /run/data/images -type f -size +5M -delete")
        .ok();
    save(&machine, &sample(release, "site.tar.xz"));
    machine
        .shell(&format!(
            "tar -cJf {} -C /run site",
            sample(release, "vault.tar.xz")
        ))
        .ok();
}

fn record_cluster(release: &str) {
    let cluster = Cluster::machines("record", 2);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    install(n1, release);
    install(n2, release);
    cluster.create_with_managers(1, 1);
    fill(n1);
    n1.run("secret create token first.env").ok();
    let server = GitServer::new(n1, "10.0.0.11:3000");
    server.push(
        "name: blog\nservices: {idle: {image: localhost/box, command: [none], scale: 0}}",
        "Start",
    );
    n1.run(&format!("git add --insecure {}", server.url)).ok();
    let backup = n1.run("cluster backup backup.orc");
    fs::copy(n1.work().join("backup.orc"), sample(release, "backup.orc"))
        .expect("the backup exists");
    fs::write(
        sample(release, "backup.key"),
        backup.ok().rsplit(' ').next().expect("a key"),
    )
    .expect("the key is saved");
    save(n2, &sample(release, "worker.tar.xz"));
    save(n1, &sample(release, "manager.tar.xz"));
}
