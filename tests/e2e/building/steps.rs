//! The networks, privileges, secrets and output of `RUN`.

use crate::support::{Machine, eventually};

#[test]
fn a_step_reaches_the_services_of_its_network_only() {
    let machine = Machine::new("build-network");
    let build = |network: &str| {
        machine.compose(&format!(
            "services:
  db: {{image: orc/demo, command: demo serve, networks: [back], ports: ['8080:80']}}
  web: {{build: {{network: {network}}}}}
networks: {{back: {{}}}}"
        ));
        machine.orc(&["build", "web"])
    };
    machine.file(
        "Dockerfile",
        "FROM orc/demo\nRUN [\"demo\", \"get\", \"http://db/\"]\n",
    );
    build("back")
        .exits(1)
        .says("network `work_back` does not exist")
        .says("compose.yaml:3");
    machine.orc(&["up", "-d", "db"]).ok();
    machine.answers("127.0.0.1:8080");
    build("back").ok();
    build("none").exits(1).says("exited");
    machine.file(
        "Dockerfile",
        "FROM orc/demo\nRUN [\"demo\", \"get\", \"http://127.0.0.1:8080/\"]\n",
    );
    build("host").ok();
    build("default").exits(1).says("exited");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn privileges_need_an_entitlement() {
    let machine = Machine::with_images("build-privileges");
    for (options, step, code) in [
        ("privileged: true", "unshare -n true", 1),
        ("privileged: true", "--security=insecure unshare -n true", 0),
        ("", "--security=insecure unshare -n true", 1),
        (
            "entitlements: [security.insecure]",
            "--security=insecure unshare -u true",
            0,
        ),
        ("", "--network=host true", 1),
        ("entitlements: [network.host]", "--network=host true", 0),
    ] {
        machine.compose(&format!(
            "services: {{web: {{build: {{no_cache: true, {options}}}}}}}"
        ));
        machine.file("Dockerfile", &format!("FROM redis:7\nRUN {step}\n"));
        machine.orc(&["build"]).exits(code);
    }
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn secrets_and_proxies_reach_neither_the_disk_nor_the_image() {
    let machine = Machine::with_images("build-secrets");
    machine
        .compose("services: {web: {build: {secrets: [token]}}}\nsecrets: {token: {file: token}}");
    machine.file("token", "very-private");
    machine.file("Dockerfile", "FROM redis:7
RUN --mount=type=secret,id=token,env=TOKEN --mount=type=secret,id=token --mount=type=cache,target=/var/run/signal \\
    touch /run/signal/step-waits; echo $TOKEN $(cat /run/secrets/token) ${#TOKEN} ${#HTTP_PROXY}; while test -e /run/signal/step-waits; do sleep 0.1; done
RUN test -z \"$TOKEN\" && test ! -e /run/secrets -a ! -e /run/signal
");
    let mut build = machine.orc_command(&["build", "-q"]);
    let mut build = build
        .env("HTTP_PROXY", "http://very-private")
        .spawn()
        .expect("nsenter is installed");
    eventually("the step has its secrets", || {
        machine
            .orc(&["logs", "--build", "web"])
            .stdout
            .contains("**** **** 12 19")
    });
    // A container's `files` in the run directory are in memory.
    let search = "find \"$ORC_DATA_DIR\" -type f -size -2000 | xargs grep -ls very-private";
    assert_eq!(
        machine
            .shell(search)
            .stdout
            .lines()
            .filter(|path| !path.contains("/data/run/") || !path.contains("/files/"))
            .collect::<String>(),
        ""
    );
    machine
        .shell("find \"$ORC_DATA_DIR\" -name step-waits -print -delete")
        .says("/step-waits\n");
    assert!(build.wait().expect("it was started").success());
    assert_eq!(machine.shell(search).stdout, "");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn all_output_of_a_failed_step_is_kept() {
    let machine = Machine::with_images("build-output");
    machine.compose("services: {web: {build: .}}");
    machine.file("Dockerfile", "FROM redis:7\nRUN echo a; echo a; printf a\n");
    assert_eq!(machine.orc(&["build"]).stdout.matches("| a\n").count(), 3);
    machine.file(
        "Dockerfile",
        "FROM redis:7\nRUN head -c 50M /dev/zero | tr '\\0' '#'; echo; echo the end; false\n",
    );
    machine
        .orc(&["build", "-q"])
        .exits(1)
        .says("Dockerfile:2:1")
        .says("   the end\nhint:");
    assert!(machine.orc(&["logs", "--build", "web"]).ok().len() > 50 << 20);
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn stages_run_at_the_same_time_unless_the_target_does_not_need_them() {
    let machine = Machine::with_images("build-stages");
    machine.compose("services: {web: {build: .}}");
    // Each stage waits for the other.
    machine.file("Dockerfile", "FROM redis:7 AS a
RUN --mount=type=cache,target=/c touch /c/a; timeout 40 sh -c 'until test -e /c/b; do sleep 0.1; done'
FROM redis:7 AS b
RUN --mount=type=cache,target=/c touch /c/b; timeout 40 sh -c 'until test -e /c/a; do sleep 0.1; done'
FROM missing AS unused
FROM a
COPY --from=b /etc/passwd /
");
    machine.orc(&["build"]).ok();
    machine.leaves_nothing();
}

#[test]
fn a_build_uses_the_new_image_of_another_service() {
    let machine = Machine::new("build-on-service");
    machine.compose("services: {app: {build: app, command: [demo, sleep]}, base: {build: base, image: 'own/base:latest', scale: 0}}");
    machine.file("app/Dockerfile", "ARG BASE=own/base\nFROM $BASE\nVOLUME ./data\nCOPY --chown=later:root --from=own/base /version /copy\n");
    machine.file("base/Dockerfile", "FROM orc/demo\nCOPY version /\n");
    for version in ["1", "2"] {
        machine.file("base/version", version);
        machine
            .run("up -d --build -t 0 app")
            .says("user `later` is not in")
            .ok();
        for file in ["/version", "/copy"] {
            assert_eq!(
                machine.run(&format!("exec -T app demo cat {file}")).ok(),
                version
            );
        }
    }
    machine
        .run("exec -T app demo cat /proc/mounts")
        .says(" /data ");
    machine.leaves_nothing();
}

#[test]
fn a_working_directory_gets_its_owner_as_with_chown() {
    let machine = Machine::new("build-workdir");
    machine.compose("services: {app: {build: ., command: [demo, sleep]}}");
    machine.file(
        "Dockerfile",
        "FROM orc/demo
USER later
WORKDIR /unknown
USER 7
WORKDIR /number
USER 7:later
WORKDIR /unknown-group
USER 0
",
    );
    machine
        .run("up -d --build --wait")
        .says("user `later` is not in")
        .ok();
    for (path, owner) in [
        ("/unknown", " 0:0 "),
        ("/number", " 7:7 "),
        ("/unknown-group", " 7:0 "),
    ] {
        machine
            .run(&format!("exec -T app demo stat {path}"))
            .says(owner);
    }
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_mounted_context_belongs_to_root() {
    let machine = Machine::new("build-context-owner");
    machine.compose("services: {app: {build: .}}");
    machine.file(
        "Dockerfile",
        r#"FROM orc/demo
RUN --mount=target=/context ["demo", "stat", "/context/page"]
"#,
    );
    machine.file("page", "").shell("chown 7:8 page").ok();
    machine
        .run("build --no-cache")
        .says(" 0:0 0 /context/page")
        .ok();
    machine.file(".dockerignore", "log");
    machine
        .run("build --no-cache")
        .says(" 0:0 0 /context/page")
        .ok();
    machine.leaves_nothing();
}

#[test]
fn a_check_downloads_nothing() {
    let machine = Machine::new("check-offline");
    let server = machine.listen("127.0.0.1:5000");
    server.set_nonblocking(true).expect("a socket");
    let steps = "FROM 127.0.0.1:5000/a\nADD http://127.0.0.1:5000/b.git http://127.0.0.1:5000/c /\nCOPY --from=127.0.0.1:5000/d / /\n";
    machine
        .file("Dockerfile", steps)
        .compose("services: {app: {build: .}}");
    machine.run("build --check --pull").ok();
    assert!(server.accept().is_err());
    machine.leaves_nothing();
}
