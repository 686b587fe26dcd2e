//! Runs docs/getting-started/tutorial.md. Its server gets two more managers, and all three are lost.

use super::blocks::Section;
use crate::jobs::{S3, key_in};
use crate::routes::{Pebble, set_hosts};
use crate::support::{GitDaemon, Machine, Servers};

const PAGE: &str = include_str!("../../../docs/getting-started/tutorial.md");
const OUTSIDE: &str = "10.0.0.15";

fn certificate(laptop: &Machine) -> String {
    let show = "openssl s_client -connect guestbook.example.org:443 2>/dev/null | openssl x509 -noout -serial";
    laptop.shell(show).ok().to_owned()
}

#[test]
#[ignore = "downloads Debian packages for images and SeaweedFS"]
fn the_site_returns_with_its_rows_and_its_certificate_after_all_nodes_are_lost() {
    let Servers {
        laptop,
        mut cluster,
        ..
    } = Servers::new("tutorial", 4);
    cluster.serve_images();
    let s3 = S3::start(&laptop, OUTSIDE);
    let pebble = Pebble::start(&laptop, OUTSIDE, ("10.0.0.11", 80), 86_400);
    laptop
        .shell("git init -q --bare -b main served/guestbook.git")
        .ok();
    let _git = GitDaemon::http(&laptop, &[&format!("{OUTSIDE}:9418")]);
    set_hosts(&laptop, "10.0.0.11 guestbook.example.org");
    for machine in (1..=4).map(|node| cluster.on(node)) {
        machine.file("keys.env", S3::KEYS).install_restic();
        set_hosts(machine, "10.0.0.11 guestbook.example.org");
    }
    // Only the first server is set up over SSH.
    for node in 2..=4 {
        cluster.on(node).shell("rm \"$ORC_DATA_DIR\"").ok();
    }
    let mut section = Section::whole(PAGE);
    let prepare = |shell: &mut super::blocks::Shell<'_>| {
        shell.profile = "export CURL_CA_BUNDLE=~/root.crt EMAIL=me@example.org GIT_AUTHOR_NAME=Me GIT_COMMITTER_NAME=Me".to_owned();
        shell.fill_in("s3:https://s3.example.org/backups", &s3.location);
        shell.fill_in("origin https://git.example.org", "origin ~/served");
        shell.fill_in(
            "https://git.example.org",
            &format!("--insecure http://{OUTSIDE}:9418"),
        );
    };

    let mut shell = section.on_all(vec![("server", cluster.on(1)), ("laptop", &laptop)]);
    prepare(&mut shell);
    shell.fill_in(
        "ssh://root@guestbook.example.org",
        "ssh://deploy@n1 --yes <password",
    );
    shell.through("server setup").ok();
    // An engine that `sshd` has started lacks the settings of the test.
    cluster
        .on(1)
        .shell("env -i /usr/local/bin/orc engine stop")
        .ok();
    let key = key_in(shell.through("backup target add").ok());
    cluster
        .on(1)
        .run(&format!("route set {}", pebble.flags(OUTSIDE)))
        .ok();
    let token = cluster.on(1).run("cluster token manager -q --uses 2");
    for node in [2, 3] {
        cluster
            .on(node)
            .run(&format!(
                "join 10.0.0.11 --name n{node} --token {}",
                token.ok()
            ))
            .ok();
    }
    shell.through("text=first").ok();
    let before = certificate(&laptop);
    shell.through("git sync").exits(1);
    shell.through("backup verify").ok();

    for node in 1..=3 {
        cluster.cut(node);
        cluster.power_off(node);
    }
    laptop.file("hosts", "10.0.0.14 guestbook.example.org");
    let mut shell = section.on_all(vec![("new", cluster.on(4)), ("laptop", &laptop)]);
    prepare(&mut shell);
    shell.fill_in("orck-5f0c…", &key);
    shell.finish();
    assert_eq!(certificate(&laptop), before);
    assert_eq!(pebble.count("Issued certificate"), 1);
    cluster.on(4).run("-p guestbook backup run").ok();
}
