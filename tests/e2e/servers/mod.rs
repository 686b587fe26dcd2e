//! `orc server setup`, `upgrade` and `remove`.

mod removal;

use std::path::Path;

use crate::support::{Load, Servers, conda, eventually};

const SETUP: &str = "setup prod ssh://deploy@n1,n2,n3 --yes";
const WEB: &str = "name: shop
services:
  web:
    image: orc/demo
    command: demo serve
    restart: always
    x-probe: {http: 80/healthz}
    healthcheck: {interval: 1s, start_period: 1m, start_interval: 50ms}
    ports: ['8080:80']
    deploy: {replicas: 3}";

/// Starts `orc server`, and kills it as soon as a server has a file.
pub(crate) fn interrupt(servers: &Servers, line: &str, file: &str) {
    let mut shell = servers.laptop.command(Path::new("sh"));
    let mut child = shell
        .args(["-c", &servers.command(line)])
        .spawn()
        .expect("a shell starts");
    let has_file = |number| {
        servers
            .cluster
            .on(number)
            .shell(&format!("test -e {file}"))
            .code
            == 0
    };
    eventually(file, || (1..=servers.count).any(has_file));
    for pid in servers
        .laptop
        .pids_of("orc server")
        .into_iter()
        .chain(servers.laptop.pids_of("ssh -oControl"))
    {
        servers.laptop.shell(&format!("kill -KILL {pid}"));
    }
    assert!(
        !child.wait().expect("it ends").success(),
        "it has finished before the interruption"
    );
}

pub(crate) fn deploy_under_load(servers: &Servers) -> Load {
    servers
        .laptop
        .compose(WEB)
        .run("--context prod up -d --wait")
        .ok();
    Load::start(&servers.laptop, "10.0.0.12:8080")
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_cluster_is_set_up_and_upgraded_under_load_despite_interruptions() {
    let servers = Servers::new("server-cluster", 3);
    let laptop = &servers.laptop;
    interrupt(&servers, SETUP, "/var/lib/orc/node.json");
    servers.run(SETUP).exits(0).says("manager at 10.0.0.13");
    let status = &laptop
        .run("--context prod cluster status --format json")
        .json()[0];
    assert_eq!(
        (status["Encrypted"].as_bool(), status["Voters"].as_u64()),
        (Some(true), Some(3))
    );
    servers
        .run(&format!("{SETUP} --dry-run"))
        .exits(0)
        .says("n3: nothing to do");
    servers.run("upgrade prod").exits(0).says("already run");
    servers
        .run("upgrade ssh://deploy@n1,n2")
        .exits(1)
        .says("does not list node n3");

    let load = deploy_under_load(&servers);
    let containers = || {
        (1..=3)
            .map(|number| servers.cluster.on(number).pids_of("demo serve"))
            .collect::<Vec<_>>()
    };
    let before = containers();
    // This binary takes the address of the SSH client for the value of a setting, so its engine refuses to start.
    let program = crate::support::program();
    laptop
        .shell(&format!(
            "sed s/ORC_USERNS/SSH_CLIENT/g {program} >broken; (cat {program}; echo) >other"
        ))
        .ok();
    servers
        .run("upgrade prod --binary broken")
        .exits(1)
        .says("has the binary that it had before")
        .says("unchanged");
    assert!((1..=3).all(|number| servers.files(number) == "orc"));

    interrupt(
        &servers,
        "upgrade prod --binary other",
        "/usr/local/bin/.orc-previous",
    );
    servers
        .run("upgrade prod --binary other")
        .exits(0)
        .says("Key (shown only once)");
    for number in 1..=3 {
        let other = laptop.work().join("other");
        servers
            .cluster
            .on(number)
            .shell(&format!("cmp /usr/local/bin/orc {}", other.display()))
            .ok();
        assert_eq!(servers.files(number), "orc");
    }
    let failures = load.failures();
    assert!(failures.is_empty(), "{failures:?}");
    assert_eq!(containers(), before);
    laptop.run("--context prod down -v -t 1").ok();
}

#[test]
#[ignore = "downloads an SSH server"]
fn no_host_is_changed_unless_all_are_suitable() {
    let servers = Servers::new("server-checks", 2);
    let (laptop, n2) = (&servers.laptop, servers.cluster.on(2));
    let setup = "setup prod ssh://deploy@n1,n2 --yes";
    let key = "/home/deploy/.ssh/authorized_keys";
    let rootless = "/home/deploy/.local/share/orc/volumes/data";
    for (change, undo, expected) in [
        (
            "hostname n1".to_owned(),
            "hostname n2".to_owned(),
            "the same hostname",
        ),
        (
            format!("sed -i 's/^/command=\"true\" /' {key}"),
            format!("sed -i 's/^command=.true. //' {key}"),
            "forced command",
        ),
        (
            format!("sed -i 's/^/command=\"echo Log in as ubuntu; exit 142\" /' {key}"),
            format!("sed -i 's/^command=.*142. //' {key}"),
            "Log in as ubuntu",
        ),
        (
            format!("mkdir -p {rootless}"),
            format!("rmdir {rootless}"),
            "rootless stacks",
        ),
        (
            "echo deploy:other | chpasswd".to_owned(),
            "chpasswd <password".to_owned(),
            "cannot use `sudo` on n2",
        ),
        // The upload then has no content.
        (
            "ln -s /dev/null /home/deploy/.orc-upload".to_owned(),
            "true".to_owned(),
            "incomplete or damaged",
        ),
    ] {
        n2.shell(&change).ok();
        servers
            .run(setup)
            .exits(1)
            .says(expected)
            .never_says("$ecret");
        n2.shell(&undo).ok();
        assert_eq!(servers.files(1) + &servers.files(2), "", "{expected}");
    }
    servers
        .run(&format!("{setup} --advertise-subnet 10.9.0.0/24"))
        .exits(1)
        .says("no address in 10.9.0.0/24");
    servers
        .run(&format!("{setup} --binary /bin/sh"))
        .exits(1)
        .says("`/bin/sh`");
    servers
        .run("setup prod ssh://deploy@n1")
        .exits(1)
        .says("--yes");

    servers.run("setup prod ssh://deploy@n2 --yes").ok();
    laptop.compose(WEB).run("--context prod up -d --wait").ok();
    laptop
        .run("--context prod status")
        .exits(0)
        .says("would not return after a reboot")
        .says("orc engine install");
    servers
        .run("setup prod ssh://deploy@n1 --yes")
        .exits(1)
        .says("already names");
    let before = n2.pids_of("demo serve");
    servers
        .run(&format!("{setup} --advertise-subnet 10.0.0.0/24"))
        .ok();
    laptop.run("--context prod ls").says("shop");
    assert_eq!(n2.pids_of("demo serve"), before);
    laptop.run("--context prod down -v -t 1").ok();
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_removed_manager_that_returns_is_told_to_leave() {
    let servers = Servers::new("server-removed", 3);
    servers.run(SETUP).ok();
    servers.cluster.cut(3);
    eventually("n3 is removed", || {
        servers.laptop.run("--context prod node rm n3 --force").code == 0
    });
    servers.cluster.heal(3);
    eventually("n3 knows that it was removed", || {
        let status = servers.laptop.run("-H ssh://deploy@n3 status");
        status.stdout.contains("was removed from the cluster")
    });
    servers
        .run(SETUP)
        .exits(1)
        .says("cannot use n3")
        .says("`orc leave --force`");
    let leave = "env -u ORC_DATA_DIR /usr/local/bin/orc leave --force";
    servers.cluster.on(3).shell(leave).ok();
    servers.run(SETUP).exits(0).says("manager at 10.0.0.13");
}

#[test]
#[ignore = "downloads an SSH server and restic"]
fn hardened_hosts_are_set_up_through_one_connection_each() {
    skip::unless_installed(&["nft"]);
    let servers = Servers::new("server-hardened", 2);
    let (laptop, n1, n2) = (
        &servers.laptop,
        servers.cluster.on(1),
        servers.cluster.on(2),
    );
    n1.shell("umask 337; echo 'deploy ALL=(ALL) ALL' >/etc/sudoers.d/waagent; hostname app.fra.example.org").ok();
    n2.shell("echo 'deploy ALL=(ALL) ALL' >>/etc/sudoers; hostname app.ams.example.org")
        .ok();
    n2.shell("sed -i s/0.19.1/0.14.0/ /usr/local/bin/restic")
        .ok();
    // It stands for ufw, and blocks the encrypted traffic.
    n2.file("bin/ufw", "#!/bin/sh\necho 'Status: active'\n").shell(
        "chmod +x bin/ufw; nft 'add table inet wall; add chain inet wall input { type filter hook input priority 0; }; add rule inet wall input udp dport 4791 drop'",
    ).ok();
    for host in [n1, n2] {
        host.shell("echo 127.0.0.1 localhost $(uname -n) >/etc/hosts")
            .ok();
    }
    let restic = conda(&["restic"]).join("restic").display().to_string();
    let setup = format!("setup prod ssh://deploy@n1,n2 --yes --restic {restic}");
    servers
        .run(&format!("{setup} --dry-run"))
        .exits(0)
        .says("install restic")
        .says("sudo ufw allow 4790/tcp");
    servers
        .run(&setup)
        .exits(1)
        .says("on UDP port 4791")
        .says("On n2, open the cluster's ports with `sudo ufw allow 4790/tcp && sudo ufw allow 4790:4791/udp`");
    n2.shell("nft delete table inet wall").ok();
    servers
        .run(&setup)
        .exits(0)
        .never_says("ufw")
        .never_says("restic 0.17");
    for host in [n1, n2] {
        assert_eq!(
            host.shell("grep -c 'Accepted publickey' ssh.log")
                .ok()
                .trim(),
            "3"
        );
    }
    assert_eq!(laptop.pids_of("[mux]"), [0; 0]);
    n2.shell(&format!("cmp /usr/local/bin/restic {restic}"))
        .ok();
    n1.shell("cat /etc/sudoers").never_says("orc");
    laptop
        .run("--context prod node ls")
        .says("app.fra.example.org")
        .says("app.ams.example.org");
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_server_can_have_another_data_directory() {
    let servers = Servers::new("server-directory", 1);
    let setup = "setup prod ssh://deploy@n1/var/lib/other --yes";
    servers.run(setup).ok();
    servers.laptop.run("--context prod volume create kept").ok();
    servers
        .cluster
        .on(1)
        .shell("ls /var/lib")
        .says("other")
        .never_says("orc");
    servers
        .run(&format!("{setup} --dry-run"))
        .says("nothing to do");
    servers.run("upgrade prod").exits(0).says("already run");
    servers
        .laptop
        .run("--context prod volume rm --purge kept")
        .ok();
}
