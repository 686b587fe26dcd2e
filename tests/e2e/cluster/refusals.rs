//! Mistakes when creating, joining and leaving clusters are explained, and change nothing.

use crate::support::{Cluster, Machine, eventually};

/// Runs a command that must fail with this message and hint.
fn refuses(machine: &Machine, args: &[&str], message: &str, hint: &str) {
    let outcome = machine.orc(args);
    outcome.exits(1);
    let (error, advice) = (format!("error: {message}"), format!("hint: {hint}"));
    assert!(
        outcome.stderr.contains(&error) && outcome.stderr.contains(&advice),
        "expected:\n{error}\n{advice}\n{outcome}"
    );
}

#[test]
#[ignore = "slow"]
fn a_machine_is_refused_with_a_reason() {
    let cluster = Cluster::machines("refusals", 4);
    cluster.create(&[]);
    cluster.join(2, &[]).ok();
    let (n1, n3, n4) = (cluster.on(1), cluster.on(3), cluster.on(4));
    let before = n1.orc(&["node", "ls"]);

    let revoked = cluster.token();
    n1.orc(&["cluster", "token", "revoke", "--all"]).ok();
    let expired = ["cluster", "token", "worker", "-q", "--ttl", "1s"];
    let expired = n1.orc(&expired).ok().to_owned();
    eventually("the token expires", || {
        let tokens = n1.orc(&["cluster", "token", "ls"]);
        tokens.ok().contains(" ago")
    });
    let token = cluster.token();
    let typo = token.replace("orc1-w-", "orc1-w-a");
    n4.orc(&["cluster", "init", "--name", "m1"]).ok();
    let foreign = n4.orc(&["cluster", "token", "worker", "-q"]);
    let foreign = foreign.ok().to_owned();
    let status = n1.orc(&["cluster", "status"]);
    let cluster_id = &status.ok()["cluster ".len()..][..4];

    let new_token = "run `orc cluster token worker` on the manager to get a new one";
    for (address, token, message, hint) in [
        (
            "10.0.0.11",
            &typo,
            "the token is damaged (wrong checksum)",
            "copy the whole token",
        ),
        (
            "10.0.0.11",
            &foreign,
            &*format!("the token is not for its cluster, {cluster_id}"),
            "get a token from a manager of that cluster; `orc cluster ca rotate` revokes all earlier tokens",
        ),
        (
            "10.0.0.11",
            &revoked,
            "the token is unknown, or was revoked",
            new_token,
        ),
        ("10.0.0.11", &expired, "the token expired", new_token),
        (
            "10.0.0.11:4791",
            &token,
            "port 4791 refuses connections",
            "check the address, and open TCP port 4791 between the hosts",
        ),
        (
            "10.0.0.12",
            &token,
            "it is a worker, and only managers admit nodes",
            "use the address of the manager",
        ),
    ] {
        let message = format!("cannot join {address}: {message}");
        refuses(n3, &["join", address, "--token", token], &message, hint);
    }

    refuses(
        n3,
        &["join", "10.0.0.99", "--token", &token],
        "cannot join 10.0.0.99: port 4790 does not respond",
        "check the address, and open TCP port 4790",
    );

    refuses_names_pools_and_ports(n3, &token);
    assert_eq!(n1.orc(&["node", "ls"]).ok(), before.ok());
    cluster.dissolves();
}

/// Tries a name, a range and a port that are taken.
fn refuses_names_pools_and_ports(n3: &Machine, token: &str) {
    let join = ["join", "10.0.0.11", "--token", token];
    refuses(
        n3,
        &[&join[..], &["--name", "n2"]].concat(),
        "cannot join 10.0.0.11: the name n2 is taken by 10.0.0.12, which joined at",
        "choose another name with `--name`",
    );
    refuses(
        n3,
        &["cluster", "init", "--pool", "10.0.0.0/16"],
        "cannot create a cluster: pool 10.0.0.0/16 overlaps route 10.0.0.0/24",
        "choose another range with `--pool`",
    );
    let _other_program = n3.listen("0.0.0.0:4790");
    refuses(
        n3,
        &join,
        "cannot join 10.0.0.11: cannot listen on TCP port 4790",
        "stop the process that uses it",
    );
}

#[test]
fn a_node_is_refused_with_a_reason() {
    let cluster = Cluster::new("node-refusals", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let before = n1.orc(&["node", "ls"]);
    let status = n1.orc(&["cluster", "status"]);
    let id = &status.ok()["cluster ".len()..][..4];
    let token = cluster.token();
    refuses(
        n2,
        &["join", "10.0.0.11", "--token", &token],
        &format!("cannot join 10.0.0.11: this host is already node n2 of cluster {id}"),
        "`orc leave` leaves that cluster",
    );
    refuses(
        n1,
        &["cluster", "init"],
        &format!("cannot create a cluster: this host is already node n1 of cluster {id}"),
        "`orc leave` leaves that cluster",
    );
    refuses(
        n1,
        &["leave"],
        &format!("cannot leave cluster {id}: n1 is its only manager"),
        "run `orc leave` on n2 first",
    );
    n2.compose("name: hello\nservices: {web: {image: orc/demo}}\n");
    refuses(
        n2,
        &["up", "-d"],
        "cannot apply stack hello: n2 is a worker",
        "run it on n1",
    );
    assert_eq!(n1.orc(&["node", "ls"]).ok(), before.ok());
    cluster.dissolves();
}

/// A copy of a machine has the same key: it is refused while the original answers.
#[test]
#[ignore = "slow"]
fn f24_a_copied_machine_is_refused() {
    let cluster = Cluster::machines("copied-machine", 3);
    cluster.create(&[]);
    cluster.join(2, &[]).ok();
    let (n1, n2, n3) = (cluster.on(1), cluster.on(2), cluster.on(3));
    let copy = |files: &str| {
        let (from, to) = (n2.data(), n3.data());
        let copy = format!(
            "mkdir -p {1} && cd {0} && cp -a {files} {1}",
            from.display(),
            to.display()
        );
        n3.shell(&copy).ok();
    };
    // The machine was copied before it joined.
    copy("engine.id");
    let hint = "if this machine is a copy, give it a data directory of its own with `--data-dir`";
    let token = cluster.token();
    let join = ["join", "10.0.0.11", "--token", &token, "--name", "n3"];
    refuses(
        n3,
        &join,
        "cannot join 10.0.0.11: 10.0.0.12 has the same key",
        hint,
    );
    n3.orc(&["engine", "stop"]).ok();

    // The machine was copied after it joined.
    n3.shell("rm -r \"$ORC_DATA_DIR\"").ok();
    copy("engine.id node.json");
    n3.orc(&["ls"]).ok();
    let log = n1.data().join("engine.log");
    eventually("the manager refuses the copy", || {
        let log = std::fs::read_to_string(&log).unwrap_or_default();
        log.contains("refused 10.0.0.13: 10.0.0.12 has the same key")
    });
    n3.orc(&["engine", "stop"]).ok();
    n3.shell("cd \"$ORC_DATA_DIR\" && rm -r engine.id node.json")
        .ok();
    n3.orc(&join).ok();
    assert_eq!(n1.orc(&["node", "ls"]).ok().matches("ready").count(), 3);
    cluster.dissolves();
}
