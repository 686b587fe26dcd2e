//! Malicious images, and text that attacks the terminal.

use crate::support::{Machine, eventually};

/// Images run the runtime's own program, use open descriptors as working directory, climb out with
/// `..`, or contain links at the targets of mounts: none reaches files of the host.
#[test]
#[ignore = "slow"]
fn f44_malicious_images_cannot_escape() {
    let machine = Machine::new("escape");
    machine.compose("services: {box: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    // This file is named `demo`, so that `orc` itself starts in the container and can be
    // overwritten.
    machine
        .shell("mkdir -p evil/x && ln -s /proc/self/exe evil/x/demo")
        .ok();
    machine.orc(&["cp", "evil/x", "box:/x"]).ok();
    let commit = |change: &str, name: &str| {
        machine.orc(&["commit", "-c", change, "box", name]).ok();
    };
    commit("ENTRYPOINT [\"/x/demo\"]", "escape/itself:1");
    commit("WORKDIR ../../../../etc", "escape/climb:1");
    let run = |image: &str, flags: &[&str], command: &[&str]| {
        machine.compose(&format!(
            "services: {{box: {{image: '{image}', command: [sleep]}}}}\n"
        ));
        machine.orc(&[&["run", "--rm", "-T"], flags, &["box"], command].concat())
    };
    let before = machine
        .shell("sha256sum < /proc/$(pidof -s orc || echo self)/exe")
        .stdout;

    // CVE-2019-5736: the runtime executes a sealed copy of itself.
    machine.compose("services: {box: {image: 'escape/itself:1', command: [sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(
        machine.pids_of("/x/demo sleep").len(),
        1,
        "the runtime's own program is the main process"
    );
    let write = machine.orc(&[
        "exec",
        "-T",
        "box",
        "/bin/demo",
        "write",
        "/proc/1/exe",
        "overwritten",
    ]);
    assert_ne!(write.code, 0, "the main program was overwritten: {write}");
    write.says("/proc/1/exe");
    let after = machine
        .shell("sha256sum < /proc/$(pidof -s orc || echo self)/exe")
        .stdout;
    assert_eq!(before, after);

    // CVE-2024-21626: no descriptor of the host is open when the container enters its working
    // directory.
    for number in 3..=15 {
        let dir = format!("/proc/self/fd/{number}");
        let ls = run("orc/demo", &["-w", &dir], &["demo", "ls", "../../../.."]);
        assert!(
            ls.code != 0 || !ls.stdout.lines().any(|name| name == "work"),
            "{dir}: {ls}"
        );
    }
    run("escape/climb:1", &[], &["demo", "id"])
        .says("cwd=/etc")
        .ok();
    let climb = run("orc/demo", &["-w", "../../../../etc"], &["demo", "id"]);
    assert_ne!(climb.code, 0, "{climb}");

    machine.orc(&["image", "rm", "-f", "escape/itself:1", "escape/climb:1"]);
    machine.leaves_nothing();
}

/// An image or mount replaces `/dev/null`, which covers files of /proc, with a link: the link does not
/// expose these files (CVE-2025-31133).
#[test]
fn f44_a_link_in_place_of_dev_null_exposes_no_files() {
    let machine = Machine::new("masked");
    machine
        .shell("mkdir -p dev && ln -sf /proc/sys/kernel/hostname dev/null")
        .ok();
    machine.compose(
        "services: {box: {image: orc/demo, command: [demo, sleep], hostname: windowed, volumes: ['./dev:/dev']}}\n",
    );
    if machine.orc(&["up", "-d"]).code == 0 {
        for masked in ["/proc/kcore", "/proc/keys", "/proc/timer_list"] {
            let cat = machine.orc(&["exec", "-T", "box", "demo", "cat", masked]);
            assert!(
                cat.stdout.is_empty(),
                "{masked} shows the target of the link: {cat}"
            );
        }
    }
    assert_eq!(
        machine.shell("readlink dev/null").ok(),
        "/proc/sys/kernel/hostname",
        "the link was not replaced"
    );
    machine.leaves_nothing();
}

/// An archive has thousands of names, or an image declares thousands of volumes: it is refused at
/// once, and the message names the limit.
#[test]
fn f42_images_with_thousands_of_names_or_volumes_are_refused() {
    let machine = Machine::new("many-names");
    let names: Vec<String> = (0..5_000).map(|number| format!("many:{number}")).collect();
    let volumes: serde_json::Map<String, serde_json::Value> = (0..5_000)
        .map(|number| (format!("/{number}"), serde_json::json!({})))
        .collect();
    let load = |names: &[String],
                volumes: &serde_json::Map<String, serde_json::Value>,
                reason: &str| {
        let manifest = serde_json::json!([{"Config": "c.json", "RepoTags": names, "Layers": []}]);
        machine.file("manifest.json", &manifest.to_string());
        machine.file(
            "c.json",
            &serde_json::json!({"config": {"Volumes": volumes}}).to_string(),
        );
        machine.shell("tar -cf image.tar manifest.json c.json").ok();
        machine
            .orc(&["image", "load", "-i", "image.tar"])
            .exits(1)
            .says(reason)
            .says("exceeds the limit of");
    };
    load(
        &names,
        &serde_json::Map::new(),
        "number of images and names in the archive",
    );
    load(&names[..1], &volumes, "number of volumes of the image");
    machine.orc(&["image", "ls"]).exits(0).never_says("many");
    machine.compose("services: {box: {image: orc/demo}}\n");
    machine.leaves_nothing();
}

/// A container, a health check, an image label and an archive contain escape sequences that could
/// change the terminal or type commands: only commands that show the output of containers print
/// them.
#[test]
fn f44_foreign_text_cannot_control_the_terminal() {
    let machine = Machine::new("escape-sequences");
    let escape = "\u{1b}]0;title\u{7}\u{9b}2J";
    let load = |tags: &[&str], layers: &[&str]| {
        let manifest =
            serde_json::json!([{"Config": "c.json", "RepoTags": tags, "Layers": layers}]);
        let config =
            serde_json::json!({"config": {"Labels": {"vendor": escape}, "Entrypoint": [escape]}});
        machine
            .file("manifest.json", &manifest.to_string())
            .file("c.json", &config.to_string());
        machine.shell("tar -cf image.tar manifest.json c.json").ok();
        machine.orc(&["image", "load", "-i", "image.tar"])
    };
    load(&["escape:1"], &[]).ok();
    machine.compose(&format!(
        "
services:
  labelled: {{image: 'escape:1'}}
  ended: {{image: orc/demo, command: [demo, cat, {0}]}}
  ill:
    image: orc/demo
    command: [demo, sleep]
    labels: {{tier: {0}}}
    healthcheck: {{test: [CMD, demo, cat, {0}], interval: 50ms, retries: 1}}
",
        serde_json::json!(escape)
            .to_string()
            .replace('\u{9b}', "\\u009b")
    ));
    machine.orc(&["up", "-d"]);
    eventually("the check fails", || {
        machine.orc(&["ps"]).stdout.contains("unhealthy")
    });
    machine.orc(&["logs", "ended"]).exits(0).says(escape);
    for command in [
        &["why", "ended", "ill"][..],
        &["why", "--format", "json", "ended", "ill"],
        &["ps", "-a"],
        &["ps", "-a", "--no-trunc", "--format", "json"],
        &["ps", "-a", "--format", "{{.Labels}} {{.Command}}"],
        &["images"],
        &["image", "ls"],
        &["events", "--since", "1h", "--until", "0s"],
        &["engine", "logs"],
        &["up", "-d", "--wait"],
        &["config"],
    ] {
        let outcome = machine.orc(command);
        outcome.never_says("\u{1b}").never_says("\u{9b}");
        assert!(
            !outcome.stdout.is_empty() || !outcome.stderr.is_empty(),
            "{outcome}"
        );
    }
    load(&[escape], &[])
        .exits(1)
        .says("title")
        .never_says("\u{1b}");
    load(&["escape:2"], &[escape]).exits(1).never_says("\u{1b}");
    machine.leaves_nothing();
}
