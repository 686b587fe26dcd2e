//! `orc trust`: only images that the real `cosign` accepts run under a trusted name.

use crate::support::{Cluster, Machine, eventually};

const SHOP: &str = "127.0.0.1:5000/shop";

/// Starts a registry, and creates the keys `own` and `other`.
fn set_up(machine: &Machine) {
    machine.install_packages(&["cosign", "crane"]);
    machine
        .shell("crane registry serve --address 127.0.0.1:5000 >registry.log 2>&1 &")
        .ok();
    let generate = "COSIGN_PASSWORD= cosign generate-key-pair --output-key-prefix";
    machine
        .shell(&format!("{generate} own && {generate} other"))
        .ok();
    eventually("the registry answers", || {
        machine.get("127.0.0.1:5000", "/v2/").is_ok()
    });
}

/// Pushes an image whose file `/version` has this text.
fn push(machine: &Machine, tag: &str, version: &str) {
    let layer = format!("printf {version} >version && tar -cf layer.tar version");
    let platform = if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        "amd64"
    };
    let image = format!("{SHOP}/web:{tag}");
    machine.shell(&format!("{layer} && crane append -f layer.tar -t {image} && crane mutate --set-platform linux/{platform} {image}")).ok();
}

fn sign(machine: &Machine, tag: &str, key: &str, is_new_format: bool) {
    let flags = format!(
        "--yes --use-signing-config=false --tlog-upload=false --new-bundle-format={is_new_format}"
    );
    let image = format!("$(crane digest --full-ref {SHOP}/web:{tag})");
    machine
        .shell(&format!(
            "COSIGN_PASSWORD= cosign sign --key {key}.key {flags} {image}"
        ))
        .ok();
}

/// Attaches the result of a scan, in cosign's new format.
fn attest(machine: &Machine, tag: &str, key: &str) {
    machine.file("scan.json", r#"{"result": "failed"}"#);
    let flags =
        "--yes --use-signing-config=false --tlog-upload=false --type custom --predicate scan.json";
    let image = format!("$(crane digest --full-ref {SHOP}/web:{tag})");
    machine
        .shell(&format!(
            "COSIGN_PASSWORD= cosign attest --key {key}.key {flags} {image}"
        ))
        .ok();
}

fn stack(tag: &str) -> String {
    let program = "{type: image, source: orc/demo, target: /demo}";
    format!(
        "name: shop\nservices: {{web: {{image: '{SHOP}/web:{tag}', command: /demo/bin/demo sleep, volumes: [{program}]}}}}"
    )
}

fn version(machine: &Machine) -> String {
    machine
        .run("exec -T web /demo/bin/demo cat /version")
        .ok()
        .to_owned()
}

#[test]
#[ignore = "downloads cosign and Docker"]
fn only_signed_images_run_under_a_trusted_name() {
    let machine = Machine::new("signed-images");
    set_up(&machine);
    for tag in ["old", "scanned", "new", "foreign", "attested", "none"] {
        push(&machine, tag, tag);
    }
    sign(&machine, "old", "own", false);
    sign(&machine, "scanned", "own", false);
    attest(&machine, "scanned", "other");
    attest(&machine, "attested", "own");
    attest(&machine, "new", "own");
    sign(&machine, "new", "own", true);
    sign(&machine, "foreign", "other", true);
    machine.compose(&stack("none")).run("up -d --wait").ok();
    machine
        .run(&format!("trust add {SHOP} --key own.key"))
        .exits(1)
        .says("it is a private key");
    machine
        .run(&format!("trust add {SHOP} --key own.pub"))
        .exits(0)
        .says("`shop/web` keep running");
    assert_eq!(machine.run("trust ls --format {{.Prefix}}").ok(), SHOP);
    for tag in ["old", "scanned", "new"] {
        machine.compose(&stack(tag)).run("up -d --wait").ok();
        assert_eq!(version(&machine), tag);
    }

    let is_refused = |line: &str, reason: &str| {
        let outcome = machine.run(line);
        outcome.says("needs a signature").says(reason);
        assert_ne!(outcome.code, 0, "{outcome}");
        assert_eq!(version(&machine), "new");
    };
    let unsigned = "no trusted key";
    is_refused("rollback 1", unsigned);
    machine.compose(&stack("attested"));
    is_refused("up -d", "only attestations");
    machine.compose(&stack("foreign"));
    is_refused("up -d", unsigned);
    is_refused("run --rm -T web", unsigned);
    let direct = machine.docker(&format!("docker run --rm {SHOP}/web:foreign /version"));
    assert_ne!(direct.says(unsigned).code, 0);
    // A moved tag has lost its signature, and an archive cannot borrow that of the registry's image.
    push(&machine, "new", "moved");
    machine.compose(&stack("new"));
    is_refused("up -d --pull always", unsigned);
    machine
        .shell(&format!(
            "crane append -f layer.tar -t {SHOP}/web:old -o forged.tar"
        ))
        .ok();
    machine.run("image load -i forged.tar").ok();
    machine.compose(&stack("old"));
    is_refused("up -d", "its registry has another image");
    machine.file("Dockerfile", &format!("FROM {SHOP}/web:none"));
    machine.file("build.yaml", "name: built\nservices: {app: {build: .}}");
    is_refused("-f build.yaml build", unsigned);
    machine.compose(
        &stack("new")
            .replace("source: orc/demo", &format!("source: '{SHOP}/web:none'"))
            .replace(&format!("'{SHOP}/web:new'"), "orc/demo"),
    );
    is_refused("up -d", unsigned);

    machine
        .run(&format!("trust add {SHOP} --key other.pub"))
        .ok();
    machine.compose(&stack("foreign")).run("up -d --wait").ok();
    machine
        .run(&format!("trust rm {SHOP} --key other.pub"))
        .ok();
    machine
        .run("up -d --force-recreate")
        .exits(1)
        .says(unsigned);
    machine.run(&format!("trust rm {SHOP}")).ok();
    machine.compose(&stack("none")).run("up -d --wait").ok();
    machine.kill(machine.pids_of("registry serve")[0], "KILL");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads cosign"]
fn a_checked_image_survives_the_loss_of_the_leader_and_the_registry() {
    let mut cluster = Cluster::with_managers("signed-cluster", 3, 0);
    let first = cluster.on(1);
    set_up(first);
    for tag in ["signed", "none"] {
        push(first, tag, tag);
    }
    sign(first, "signed", "own", true);
    let key = first.shell("cat own.pub");
    cluster
        .on(2)
        .file("own.pub", key.ok())
        .run(&format!("trust add {SHOP} --key own.pub"))
        .ok();
    let on = |tag: &str, constraint: &str| {
        let deploy = format!(
            "deploy: {{placement: {{constraints: ['node.hostname{constraint}']}}}}, command:"
        );
        stack(tag).replace("command:", &deploy)
    };
    first
        .compose(&on("none", "==n3"))
        .run("up -d --wait")
        .exits(1)
        .says("needs a signature");
    assert_eq!(first.run("ls -a -q").ok(), "");
    first
        .compose(&on("signed", "!=n0"))
        .run("up -d --wait")
        .ok();

    cluster.power_off(1);
    let second = cluster.on(2);
    eventually("new replicas run without a registry", || {
        second.run("-p shop scale web=3").code == 0
    });
    eventually("they have the signed image", || {
        second
            .run("-p shop exec -T --index 3 web /demo/bin/demo cat /version")
            .stdout
            == "signed"
    });
    cluster.plug_in(1);
    cluster.on(1).run("ls");
    cluster.becomes_healthy(2, 3);
    cluster.on(2).run("-p shop down").ok();
    cluster.dissolves();
}
