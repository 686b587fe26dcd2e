//! The section about clusters.

use super::blocks::Section;
use crate::remote::Site;
use crate::support::{Machine, eventually};

pub(super) fn a_cluster_is_created_and_used_from_a_laptop(section: &mut Section) {
    let site = Site::new("readme", 2);
    let (n1, n2) = (site.cluster.on(1), site.cluster.on(2));
    // `nodes.sh` runs on `n2`, whose own cluster must not matter to it.
    let mut shell = section.on_all(vec![
        ("n1", n1),
        ("n2", n2),
        ("laptop", &site.laptop),
        ("", n2),
    ]);
    let init = shell.through("orc cluster init");
    let mut words = init
        .ok()
        .split_whitespace()
        .chain(init.stderr.split_whitespace());
    let token = words.find(|word| word.starts_with("orc1-w-"));
    shell.fill_in("orc1-w-...", token.expect("it prints a token"));
    shell.through("orc scale").ok();
    let has_containers = |machine: &Machine| !machine.pids_of("demo serve").is_empty();
    assert!(has_containers(n1) && has_containers(n2));
    eventually("the store takes a note", || {
        let put = n2.shell("curl -sf -X PUT -d milk 10.0.0.11:8090/kv/shopping");
        put.code == 0
    });
    shell
        .through("orc volume move")
        .exits(0)
        .says("moved to n2");
    assert!(!n2.pids_of("demo store").is_empty());
    let shows = |path, text| {
        eventually(text, || {
            let page = site.laptop.get("10.0.0.12:8090", path);
            page.is_ok_and(|page| page.body.contains(text))
        });
    };
    shows("/kv/shopping", "milk");

    shell.through("orc -H").exits(0).says("store");
    let secret = || n1.run("-p notes exec -T web demo cat /run/secrets/api_key");
    shell.through("up -d --build").ok();
    shows("/about.txt", "This is a notebook");
    assert_eq!(secret().ok(), "first");
    shell.through("secret update").ok();
    assert_eq!(secret().ok(), "second");
    site.laptop_has_no_engine();

    // By default, the nodes are in the `/tmp` that all scenarios share.
    shell.profile = "export ORC_NODES=~/nodes".to_owned();
    shell
        .through("orc cluster init")
        .exits(0)
        .says("n1 is its manager, at 10.0.0.11");
    shell.finish();
    assert!(!n2.work().join("nodes").exists());
}

pub(super) fn a_ci_key_deploys_one_stack_and_nothing_else(section: &mut Section) {
    let site = Site::new("ci-key", 1);
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    let file = "services: {web: {image: orc/demo, command: demo sleep, stop_grace_period: 0s}}";
    server.compose(file).run("-p blog up -d").ok();
    server.own_etc("echo deploy:x:0:0::$PWD/deploy:/bin/sh >>etc/passwd");
    server
        .shell("mkdir deploy; ln -s ../served deploy/.ssh")
        .ok();
    let mut shell = section.on_all(vec![("laptop", laptop), ("server", server)]);
    // On the laptop, an ordinary user runs these programs. The SSH server has one account for both purposes.
    let wrap = "for name in ssh-keygen ssh-agent ssh-add scp; do
        printf '#!/bin/sh\\nexec %s/as-user /usr/bin/%s \"$@\"\\n' ~ $name | install /dev/stdin .bin/$name; done";
    laptop.compose(file).shell(wrap).ok();
    laptop
        .as_user("sed -i '/IdentitiesOnly/d' ~/.ssh/config")
        .ok();
    shell.fill_in(
        "admin@server.example.org:",
        &format!("git@n1:{}", server.work().display()),
    );
    shell.fill_in("deploy@server.example.org", "git@n1");
    shell.through("orc -p blog logs").exits(1);
    assert_eq!(server.pids_of("demo sleep").len(), 2);
    shell
        .through("orc access log")
        .exits(0)
        .says("accepted")
        .says("refused");
}
