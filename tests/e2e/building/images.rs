//! Looking at images and builds, and naming images.

use serde_json::{Value, json};

use crate::support::Machine;

/// Builds `app:1`, and loads it again from a directory as `copy:1`. `flags` choose the engine.
pub(crate) fn check_commands(machine: &Machine, flags: &str) {
    let run = |line: &str| machine.run(&format!("{flags}image {line}"));
    machine
        .file("app/five", "12345")
        .file("app/Dockerfile", "FROM scratch\nCOPY five /\nENV A=b");
    let id = run("build -q -t app:1 app").ok().to_owned();
    let steps = run("history --human=false --format {{.Size}}:{{.CreatedBy}} app:1");
    assert!(
        steps.ok().starts_with("0:ENV A=b\n5:COPY five /"),
        "{}",
        steps.ok()
    );
    run("history --no-trunc app:1").says("CREATED BY").says(&id);
    assert_eq!(run("tag app:1 other").ok(), "");
    let details: Value = serde_json::from_str(run("inspect other").ok()).expect("JSON");
    assert_eq!(details[0]["RepoTags"], json!(["app:1", "other:latest"]));
    let some = run("inspect -f {{.Config.Env}} nothing app:1");
    some.exits(1)
        .says("A=b")
        .says("there is no image `nothing`");
    run("tag nothing other").exits(1).says("there is no image");

    machine.shell("mkdir -m 777 layout").ok();
    run("save -o layout/all.tar app:1").ok();
    run("rm app:1 other").ok();
    run("load -i layout").exits(1).says("has no `index.json`");
    machine.shell("tar -C layout -xf layout/all.tar").ok();
    run("load -i layout -t copy:1")
        .says("loaded app:1")
        .says("loaded copy:1");
    assert_eq!(run("inspect -f {{.Id}} copy:1").ok(), id);
}

#[test]
fn images_are_inspected_tagged_and_loaded_from_a_directory() {
    let machine = Machine::new("image-details");
    check_commands(&machine, "");
}

#[test]
fn builds_are_printed_as_a_bake_file_without_secrets() {
    let machine = Machine::new("build-print");
    machine.file("token", "CANARY").file("Dockerfile", "FROM base").compose(
        "services:
  my.base: {build: {dockerfile_inline: 'FROM $${A}'}}
  web: {image: web:1, build: {context: ., additional_contexts: {base: 'service:my.base'}, secrets: [token]}}
secrets: {token: {file: token}}",
    );
    let printed = machine.run("build --print --push --build-arg A=b");
    let file: Value = serde_json::from_str(printed.never_says("CANARY").ok()).expect("JSON");
    let work = machine.work();
    let web = json!({
        "context": work, "dockerfile": work.join("Dockerfile"), "contexts": {"base": "target:my_base"}, "args": {"A": "b"},
        "tags": ["web:1"], "secret": [format!("id=token,type=file,src={}/token", work.display())], "output": ["type=registry"],
    });
    assert_eq!(file["target"]["web"], web);
    assert_eq!(file["target"]["my_base"]["dockerfile-inline"], "FROM $${A}");
    assert_eq!(
        file["group"]["default"]["targets"],
        json!(["my_base", "web"])
    );
    machine.run("image ls").never_says("web");
}
