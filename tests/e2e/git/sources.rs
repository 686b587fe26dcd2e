//! The kinds of sources, their refs and their credentials.

use super::{color, end, file, orc};
use crate::support::{Cluster, GitDaemon, GitServer, Machine, eventually};

/// Writes `server.pem` for the server, and `ca.pem` for its clients.
pub(super) fn create_certificate(machine: &Machine, address: &str) {
    let script = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout server.pem -out ca.pem \
         -subj /CN=forge -addext subjectAltName=IP:{address} && cat ca.pem >> server.pem"
    );
    machine.shell(&script).ok();
}

#[test]
#[ignore = "slow"]
fn a_private_repository_is_followed_over_https() {
    let machine = Machine::new("git-https");
    let repository = GitServer::local(&machine);
    repository.push(&file("red"), "Start in red");
    create_certificate(&machine, "127.0.0.1");
    let serve = |login| GitDaemon::http(&machine, &["127.0.0.1:3443", "server.pem", login]);
    let server = serve("dev:first/s3cret");
    let url = "https://dev:first%2Fs3cret@127.0.0.1:3443/infra.git";
    machine
        .orc(&["git", "add", url])
        .exits(1)
        .says("--ca FILE")
        .never_says("s3cret");
    let anonymous = machine.orc(&[
        "git",
        "add",
        "https://127.0.0.1:3443/infra.git",
        "--ca",
        "ca.pem",
    ]);
    anonymous.exits(1).says("requires credentials");
    machine
        .orc(&["git", "add", url, "--ca", "ca.pem"])
        .exits(0)
        .never_says("s3cret");
    machine.orc(&["git", "ls", "infra"]).says("healthy");

    drop(server);
    let _server = serve("dev:second-s3cret");
    repository.push(&file("blue"), "Prefer blue");
    machine
        .orc(&["git", "sync"])
        .exits(1)
        .says("rejects the token of user `dev`");
    machine
        .orc(&["git", "ls", "--format", "json"])
        .says("rejects the token")
        .never_says("s3cret");
    machine.file("token", "second-s3cret\n");
    machine
        .orc(&["git", "set", "infra", "--token-file", "token"])
        .ok();
    assert_eq!(color(&machine), "blue");
    machine.kill_engine();
    machine.orc(&["git", "sync"]).ok();
    let search = "grep -rls s3cret --exclude-dir blobs --exclude-dir images --exclude-dir containers -D skip $ORC_DATA_DIR";
    assert_eq!(machine.shell(search).stdout, "");
    end(&machine);
}

#[test]
#[ignore = "slow"]
fn git_follows_the_engines_certificate_and_proxy_variables() {
    let machine = Machine::new("git-variables");
    GitServer::local(&machine).push(&file("red"), "Start in red");
    create_certificate(&machine, "127.0.0.1");
    machine
        .shell("mkdir certs; cp ca.pem certs; openssl rehash certs")
        .ok();
    let _server = GitDaemon::http(&machine, &["127.0.0.1:3443", "server.pem", "dev:token"]);
    let add = |variables: &str, host: &str| {
        machine.run("engine stop").ok();
        let orc = machine.orc_path();
        machine.shell(&format!(
            "{variables} {orc} git add --dry-run https://dev:token@{host}:3443/infra.git"
        ))
    };
    add("SSL_CERT_FILE=$PWD/ca.pem", "127.0.0.1").ok();
    add("SSL_CERT_DIR=$PWD/none:$PWD/certs", "127.0.0.1").ok();
    // Only a direct connection gets as far as the certificate.
    let proxy = "HTTPS_PROXY=http://127.0.0.1:9";
    add(proxy, "git.localhost").exits(1).never_says("--ca FILE");
    add(&format!("{proxy} NO_PROXY='*.localhost'"), "git.localhost")
        .exits(1)
        .says("--ca FILE");
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_repository_is_followed_over_one_ssh_connection() {
    let machine = Machine::new("git-ssh");
    let repository = GitServer::local(&machine);
    repository.push(&file("red"), "Start in red");
    let server = GitDaemon::ssh(&machine, "127.0.0.1:22");
    let old = server.greeting.clone();
    let add = |more: &[&str]| {
        machine.orc(
            &[
                &["git", "add", "git@127.0.0.1:infra.git", "--new-key"],
                more,
            ]
            .concat(),
        )
    };
    add(&[]).exits(1).says(&format!("--host-key {old}"));
    add(&["--host-key", "SHA256:other"])
        .exits(1)
        .says("not SHA256:other");
    let key = add(&["--host-key", &old]).ok().to_owned();
    machine
        .orc(&["git", "sync"])
        .exits(1)
        .says("rejects the key")
        .says(&key);
    machine.orc(&["engine", "stop"]).ok();
    let only_git = "mkdir bin && ln -s $(command -v git) bin && PATH=$PWD/bin";
    let sync = machine.shell(&format!("{only_git} {} git sync", machine.orc_path()));
    sync.exits(1).says("install the package `openssh-client`");
    machine.orc(&["engine", "stop"]).ok();
    machine.file("served/authorized_keys", &key);
    machine.orc(&["git", "sync"]).ok();
    repository.push(&file("blue"), "Prefer blue");
    machine.orc(&["git", "sync"]).ok();
    machine.orc(&["git", "ls", "infra"]).says("healthy");
    assert_eq!(machine.shell("grep -c Accepted served/ssh.log").ok(), "1");

    drop(server);
    let server = GitDaemon::ssh(&machine, "127.0.0.1:22");
    repository.push(&file("green"), "Prefer green");
    let hint = format!("orc git set infra --host-key {}", server.greeting);
    machine
        .orc(&["git", "sync"])
        .exits(1)
        .says(&old)
        .says(&hint);
    assert_eq!(color(&machine), "blue");
    machine
        .shell("ssh-keygen -q -t ecdsa -N '' -f own && cp own.pub served/authorized_keys")
        .ok();
    machine
        .orc(&[
            "git",
            "set",
            "infra",
            "--host-key",
            &server.greeting,
            "--key",
            "own",
        ])
        .ok();
    assert_eq!(color(&machine), "green");
    // The next engine closes the connection of this one.
    machine.kill_engine();
    end(&machine);
}

#[test]
#[ignore = "slow"]
fn tags_and_commits_of_another_users_repository_are_followed() {
    let machine = Machine::new("git-refs");
    let repository = GitServer::local(&machine);
    let first = repository.push(&file("white"), "Start in white");
    for (color, tag) in [("red", "v1.9.0"), ("blue", "v1.10.0"), ("green", "v2.0.0")] {
        repository.push(&file(color), tag);
        machine.shell(&format!("git -C served/infra.git -c user.name=dev -c user.email=dev@example.org tag -m {tag} {tag}")).ok();
    }
    machine.shell("chown -R 1234:1234 served").ok();
    machine
        .orc(&[
            "git",
            "add",
            "served/infra.git",
            "--ref",
            "semver:>=1.2, <2",
            "--interval",
            "999h",
        ])
        .exits(0)
        .says("v1.10.0");
    machine.orc(&["git", "ls", "infra"]).says("healthy");
    assert_eq!(color(&machine), "blue");
    for (reference, expected) in [("v1.9.0", "red"), (&first, "white")] {
        machine
            .orc(&["git", "set", "infra", "--ref", reference])
            .ok();
        assert_eq!(color(&machine), expected);
    }
    machine
        .orc(&["git", "set", "infra", "--ref", &"1".repeat(40)])
        .exits(1)
        .says("does not exist");
    let typo = machine.orc(&["git", "set", "infra", "--ref", "mian"]);
    typo.exits(1)
        .says("cannot sync `infra`: branch `mian` does not exist")
        .says("hint: did you mean `main`?");

    // Of a working copy, only commits count. They need no poll.
    machine.file("source/compose.yaml", &file("black"));
    machine
        .orc(&["git", "set", "infra", "--url", "source", "--ref", "main"])
        .ok();
    assert_eq!(color(&machine), "green");
    machine.shell("chown -R 0:0 served").ok();
    repository.commit("Prefer black");
    eventually("the commit is applied", || color(&machine) == "black");
    end(&machine);
}

#[test]
#[ignore = "slow"]
fn a_plain_directory_is_watched_and_needs_no_git() {
    let machine = Machine::new("git-directory");
    let without_git = format!(
        "PATH=/missing {} git add http://127.0.0.1/a.git",
        machine.orc_path()
    );
    machine
        .shell(&without_git)
        .exits(1)
        .says("install the package `git`");
    machine.file("infra/compose.yaml", &file("$COLOR"));
    machine
        .orc(&[
            "git",
            "add",
            "infra",
            "--interval",
            "999h",
            "--env",
            "COLOR=red",
        ])
        .ok();
    machine.orc(&["git", "ls", "infra"]).says("healthy");
    machine
        .orc(&[
            "git",
            "set",
            "infra",
            "--name",
            "other",
            "--env",
            "COLOR=white",
        ])
        .ok();
    assert_eq!(color(&machine), "white");
    machine
        .orc(&["git", "set", "other", "--name", "infra"])
        .ok();
    machine.file("infra/compose.yaml", &file("blue"));
    eventually("the change is applied", || color(&machine) == "blue");

    machine.shell("rm -r infra").ok();
    eventually("the source says why it fails", || {
        machine.orc(&["git", "ls"]).stdout.contains("No such file")
    });
    assert_eq!(color(&machine), "blue");
    machine.file("infra/compose.yaml", &file("green"));
    eventually("the new directory is applied", || {
        color(&machine) == "green"
    });
    end(&machine);
}

#[test]
#[ignore = "slow"]
fn another_leader_has_the_credentials_and_gets_forwarded_webhooks() {
    let cluster = Cluster::with_managers("git-leaders", 3, 0);
    let first = cluster.leader(1);
    let (old, address) = (cluster.on(first), format!("10.0.0.1{first}"));
    let repository = GitServer::local(old);
    repository.push(&file("red"), "Start in red");
    create_certificate(old, &address);
    let _server = GitDaemon::http(old, &["0.0.0.0:443", "server.pem", "dev:token"]);
    orc(
        old,
        &format!("git add https://dev:token@{address}/infra.git --ca ca.pem --interval 99999h"),
    )
    .ok();
    old.file("secret", "word");
    orc(
        old,
        "git webhook infra --listen 127.0.0.1:4791 --secret-file secret",
    )
    .ok();
    old.file(
        "local/compose.yaml",
        "services: {web: {image: orc/demo, scale: 0}}",
    );
    orc(old, "git add local").ok();
    let before = orc(old, "-p shop ps -q").ok().to_owned();

    old.kill_engine();
    eventually("another manager leads", || {
        cluster.leader(first % 3 + 1) != first
    });
    eventually("the new leader syncs", || {
        orc(old, "git sync infra").code == 0
    });
    // The built-in image has another ID on each node, which is not a moved tag.
    for node in [1, 2, 3].map(|node| cluster.on(node)) {
        orc(node, "image pull orc/demo").ok();
        orc(node, "git ls infra").never_says("has moved");
        orc(node, "git sync infra --pull").ok();
    }
    assert_eq!(orc(old, "-p shop ps -q").ok(), before);
    orc(old, "git sync local")
        .exits(1)
        .says(&format!("is on node `n{first}`"))
        .says("hint: use a URL");

    repository.push(&file("blue"), "Prefer blue");
    old.shell("curl -fsS -X POST -H 'Authorization: Bearer word' http://127.0.0.1:4791/git/infra")
        .ok();
    eventually("the push is applied", || color(old) == "blue");
    orc(old, "git rm --down infra").ok();
    orc(old, "git rm --down local").ok();
    cluster.dissolves();
}
