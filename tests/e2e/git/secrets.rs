//! Files that SOPS has encrypted, signed commits, and updates of external secrets.

use crate::support::{GitServer, Machine, eventually};

const APP: &str = "services:
  app:
    image: orc/demo
    command: demo sleep
    stop_grace_period: 0s
    env_file: app.enc
    environment: {WORD: $WORD}
    secrets: [token, settings]
secrets: {token: {file: token}, settings: {file: settings.yaml}}
";
const PLAIN: &str = "services: {app: {image: orc/demo, command: demo sleep, stop_grace_period: 0s, environment: {V: '1'}}}";

/// Writes a file of the stack `shop`, encrypted for the key in a file.
fn encrypt(machine: &Machine, name: &str, format: &str, text: &str, key: &str) {
    machine.file("plain", text);
    let types = format!("--input-type {format} --output-type {format}");
    machine
        .shell(&format!(
            "sops --encrypt --age $(age-keygen -y {key}) {types} plain >source/shop/{name}"
        ))
        .ok();
}

#[test]
#[ignore = "downloads SOPS"]
fn encrypted_files_reach_their_containers_and_no_output() {
    let machine = Machine::new("git-sops");
    machine.install_sops();
    let server = GitServer::local(&machine);
    machine
        .shell("age-keygen -o key && age-keygen -o other")
        .ok();
    machine.file(
        "source/orc.yaml",
        "stacks: {shop: {path: shop}, plain: {path: plain}}",
    );
    machine
        .file("source/shop/compose.yaml", APP)
        .file("source/plain/compose.yaml", PLAIN);
    for (name, format, text) in [
        (".env", "dotenv", "WORD=swordfish-1"),
        ("app.enc", "dotenv", "PASSWORD=swordfish-2"),
        ("token", "binary", "swordfish-3"),
        ("settings.yaml", "yaml", "password: swordfish-4"),
    ] {
        encrypt(&machine, name, format, text, "key");
    }
    server.commit("Start");
    let holds_up = |line: &str, reason: &str| {
        machine.run(line).exits(1).never_says("swordfish");
        machine
            .run("git ls infra")
            .says(reason)
            .never_says("swordfish");
        machine.run("-p plain exec app demo env V").ok();
    };
    holds_up(
        &format!("git add {} --interval 1h", server.url),
        "the source has no key",
    );
    machine
        .run("git set infra --age-key plain")
        .exits(1)
        .says("line 1 is not a secret key")
        .never_says("swordfish");
    holds_up("git set infra --age-key other", "not among its recipients");
    machine.run("git set infra --age-key key").ok();
    let values = || {
        [
            "env WORD",
            "env PASSWORD",
            "cat /run/secrets/token",
            "cat /run/secrets/settings",
        ]
        .map(|tool| {
            machine
                .run(&format!("-p shop exec app demo {tool}"))
                .ok()
                .to_owned()
        })
        .join(" ")
    };
    assert_eq!(
        values(),
        "swordfish-1 swordfish-2 swordfish-3 password: swordfish-4"
    );

    encrypt(&machine, "app.enc", "dotenv", "PASSWORD=swordfish-5", "key");
    server.commit("Rotate");
    machine.run("git sync").exits(0).never_says("swordfish");
    machine.file(
        "source/shop/compose.yaml",
        &APP.replace("    secrets: [", "    ports: [$WORD]\n    secrets: ["),
    );
    server.commit("Use it as a port");
    holds_up("git sync", "***");
    machine.file("source/shop/compose.yaml", APP);
    encrypt(
        &machine,
        "app.enc",
        "dotenv",
        "PASSWORD=\"swordfish-6",
        "key",
    );
    server.commit("Forget a quote");
    holds_up("git sync", "shop/app.enc:1:");
    encrypt(&machine, "app.enc", "dotenv", "PASSWORD=swordfish-7", "key");
    machine
        .shell("echo EXTRA_unencrypted=1 >>source/shop/app.enc")
        .ok();
    server.commit("Edit it by hand");
    holds_up("git sync", "changed without `sops`");
    assert_eq!(
        values(),
        "swordfish-1 swordfish-5 swordfish-3 password: swordfish-4"
    );
    for line in [
        "git plan infra",
        "git ls --format json",
        "-p shop history",
        "-p shop diff r1 r2",
        "-p shop ps --format json",
        "-p shop why",
        "engine logs",
    ] {
        machine
            .run(line)
            .never_says("swordfish")
            .never_says("AGE-SECRET")
            .never_says("Usage:");
    }
    machine.run("git rm infra").ok();
    ["shop", "plain"]
        .iter()
        .for_each(|stack| _ = machine.orc(&["-p", stack, "down", "-v"]).ok());
    machine.run("engine stop").ok();
    machine.shows_nothing_left();
}

#[test]
#[ignore = "slow"]
fn only_what_a_listed_key_has_signed_is_applied() {
    skip::unless_installed(&["ssh-keygen"]);
    let machine = Machine::new("git-signers");
    let server = GitServer::local(&machine);
    machine
        .shell("for key in good bad; do ssh-keygen -qt ed25519 -N '' -f $key; done")
        .ok();
    let bad = machine
        .shell("ssh-keygen -lf bad | cut -d' ' -f2")
        .ok()
        .to_owned();
    let git = |key: &str, script: &str| {
        let git = format!(
            "git -c user.name=dev -c user.email=dev@example.org -c gpg.format=ssh -c user.signingkey=$PWD/../{key}"
        );
        // `ssh-keygen` refuses a key of another user.
        machine.shell(&format!("chown 0 {key}; cd source && {git} {script} && git push -qf --tags ../served/infra.git main")).ok();
    };
    let commit = |value: u32, key: &str, sign: &str| {
        machine
            .file(
                "source/compose.yaml",
                &PLAIN.replace("'1'", &format!("'{value}'")),
            )
            .shell("git -C source add -A")
            .ok();
        git(key, &format!("commit -qm v{value} {sign}"));
    };
    let runs = |value: &str| assert_eq!(machine.run("-p infra exec app demo env V").ok(), value);
    commit(1, "good", "-S");
    machine
        .run(&format!(
            "git add {} --interval 1h --signers good",
            server.url
        ))
        .exits(1)
        .says("is not an SSH public key");
    machine
        .run(&format!(
            "git add {} --interval 1h --signers good.pub",
            server.url
        ))
        .ok();
    commit(2, "bad", "-S");
    machine.run("git sync").exits(1);
    machine.run("git ls").says(&bad);
    commit(3, "good", "");
    machine
        .run("git sync")
        .exits(1)
        .says("has no valid ssh signature");
    runs("1");

    git("good", "tag -s v3.0.0 -m release");
    machine.run("git set infra --ref semver:*").ok();
    commit(4, "good", "");
    git("bad", "tag -s v4.0.0 -m release");
    machine
        .run("git sync")
        .exits(1)
        .says(&format!("tag `v4.0.0` is signed with the key {bad}"));
    git("good", "tag -s v5.0.0 -m release");
    machine.run("git sync").ok();
    git("good", "update-ref refs/tags/v6.0.0 refs/tags/v3.0.0");
    machine
        .run("git sync")
        .exits(1)
        .says("has no signature for this name");
    runs("4");
    machine.orc(&["git", "set", "infra", "--signers", ""]).ok();
    runs("3");
}

#[test]
#[ignore = "slow"]
fn an_updated_secret_reaches_the_services_that_use_it_and_no_others() {
    let machine = Machine::new("secret-update");
    let stack = "x-base: &base {image: orc/demo, command: demo sleep, stop_grace_period: 0s}
services:
  user: {<<: *base, secrets: [key]}
  stopped: {<<: *base, secrets: [key]}
  twin: {<<: *base, secrets: [own]}
secrets: {key: {external: true, name: password}, own: {environment: OWN}}";
    machine
        .compose(stack)
        .file(".env", "OWN=first")
        .file("first", "first")
        .file("second", "second");
    machine
        .run("secret update password first")
        .exits(1)
        .says("orc secret create password FILE");
    machine.run("secret create password first").ok();
    let server = GitServer::local(&machine);
    machine.file("source/.env", "OWN=first");
    server.push(stack, "Start");
    for line in [
        &format!("git add {}", server.url),
        "up -d",
        "scale user=2",
        "stop stopped",
    ] {
        machine.run(line).ok();
    }
    let twin = machine.container("twin")["ID"].clone();
    machine.run("secret update password second").ok();
    let read = |line: &str| machine.run(line).ok().to_owned();
    assert_eq!(
        read("exec --index 2 user demo cat /run/secrets/key"),
        "second"
    );
    assert_eq!(
        read("-p infra exec user demo cat /run/secrets/key"),
        "second"
    );
    assert_eq!(machine.container("twin")["ID"], twin);
    assert_ne!(machine.container("stopped")["State"], "running");
    machine.run("history").says("update secret `password`");
    eventually("the followed stack is in sync", || {
        machine.run("git ls infra").stdout.contains("healthy")
    });
    let before = read("ps -q user");
    machine.run("up -d --scale user=2").ok();
    assert_eq!(read("ps -q user"), before);
    assert_eq!(read("exec stopped demo cat /run/secrets/key"), "second");
    let digests = machine.shell("sha256sum first second");
    machine
        .shell("ls \"$ORC_DATA_DIR\"/manager/blobs")
        .ok()
        .lines()
        .for_each(|name| _ = digests.never_says(name));
}

#[test]
#[ignore = "slow"]
fn a_rollback_outlasts_a_new_secret_and_an_unused_variable() {
    let machine = Machine::new("git-rotation");
    let server = GitServer::local(&machine);
    machine
        .file("old", "1")
        .file("new", "2")
        .file("source/page", "mounted");
    machine.run("secret create token old").ok();
    let push = |version: &str| {
        let app = format!(
            "{{image: orc/demo, command: demo sleep, stop_grace_period: 0s, environment: {{V: {version}}}, secrets: [token], volumes: ['./page:/page:ro']}}"
        );
        let file = format!(
            "{{name: shop, services: {{app: {app}}}, secrets: {{token: {{external: true}}}}}}"
        );
        server.push(&file, version);
    };
    let version = || {
        machine
            .run("-p shop exec -T app demo env V")
            .stdout
            .trim()
            .to_owned()
    };
    push("good");
    machine
        .orc(&["git", "add", &server.url, "--interval", "1h"])
        .ok();
    push("bad");
    for command in ["git sync", "-p shop rollback", "secret update token new"] {
        machine.run(command).ok();
    }
    // Its exit code reports the rollback.
    machine
        .run("git set infra --env UNUSED=1")
        .says("rolled back");
    eventually("the old version runs", || version() == "good");
    assert_eq!(super::row(&machine, "shop")["State"], "rolled back");
    machine.run("git sync").ok();
    assert_eq!(version(), "bad");
}
