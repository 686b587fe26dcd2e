//! Images for amd64 and arm64 on a host with amd64. The programs are real, and the emulator is that of `qemu-user-static`.

use std::fs;

use crate::support::{Cluster, GitServer, Machine, eventually, program, write_program};

const APP: &str = "127.0.0.1:5000/team/app:1";
const BOTH: &str = "platforms: [linux/amd64, linux/arm64]";
const EMULATOR: &str = "/usr/lib/binfmt.d/qemu-aarch64.conf";

/// Prints its processor. With `write` it does that into a file, and with `wait` it then stays.
const SOURCE: &str = r#"#include <fcntl.h>
#include <string.h>
#include <sys/utsname.h>
#include <unistd.h>
int main(int count, char **words) {
    struct utsname host;
    uname(&host);
    char mode = count > 1 ? words[1][1] : 0;
    int written = write(mode == 'r' ? creat("/written", 0644) : 1, host.machine, strlen(host.machine));
    return mode == 'a' ? pause() : written < 0;
}"#;

/// The first stage runs on the host, and chooses the program for the second.
const DOCKERFILE: &str = r#"FROM --platform=$BUILDPLATFORM orc/demo AS choose
ARG TARGETARCH
COPY $TARGETARCH /chosen
RUN ["demo", "write", "/chosen-by", "host"]
FROM scratch
COPY --from=choose /chosen /app
ENTRYPOINT ["/app"]
"#;

fn machine_with_programs(name: &str) -> Machine {
    skip::unless_installed(&["aarch64-linux-gnu-gcc"]);
    let machine = Machine::new(name);
    machine
        .file("main.c", SOURCE)
        .file("Dockerfile", DOCKERFILE);
    machine
        .shell("cc -static -s -o amd64 main.c && aarch64-linux-gnu-gcc -static -s -o arm64 main.c")
        .ok();
    machine
}

fn add_emulator(machine: &Machine) {
    skip::unless_installed(&["qemu-aarch64-static"]);
    // Another scenario, or the host, may have registered it.
    let register =
        format!("cd /proc/sys/fs/binfmt_misc && (cat {EMULATOR} >register; test -e qemu-aarch64)");
    machine
        .shell(&format!(
            "mount -t binfmt_misc none /proc/sys/fs/binfmt_misc; {register}"
        ))
        .ok();
}

fn tags(machine: &Machine) -> String {
    let images = machine.run("image ls --format json").json();
    let own = images.iter().filter(|image| {
        image["Repository"]
            .as_str()
            .is_some_and(|name| name.ends_with("app"))
    });
    let mut tags = Vec::from_iter(own.filter_map(|image| image["Tag"].as_str()));
    tags.sort_unstable();
    tags.join(" ")
}

#[test]
#[ignore = "slow"]
fn without_an_emulator_a_cross_build_works_and_the_rest_names_the_package() {
    let machine = machine_with_programs("platforms-cross");
    machine
        .shell("mount -t tmpfs none /proc/sys/fs/binfmt_misc")
        .ok();
    machine.compose(&format!(
        "services: {{app: {{image: 'app:1', build: {{{BOTH}}}}}}}"
    ));
    assert_eq!(machine.run("run --rm -T app").ok(), "x86_64");
    assert_eq!(tags(&machine), "1", "`run` builds only what it needs");
    machine
        .run("push")
        .exits(1)
        .says("not built for `linux/arm64`");
    machine.run("build").exits(0).says("arm64 choose");
    assert_eq!(tags(&machine), "1 1#arm64");

    machine.run("image tag app:1 app:2").ok();
    machine.run("image save -o saved.tar app:2").ok();
    machine.run("bundle -o all.orc").ok();
    machine.run("image rm app:1 app:2").ok();
    assert_eq!(tags(&machine), "");
    machine.run("image load -i saved.tar").ok();
    machine.run("bundle extract all.orc extracted").ok();
    assert_eq!(tags(&machine), "1 1#arm64 2 2#arm64");
    machine.run("image build -t app:2 .").ok();
    assert_eq!(
        tags(&machine),
        "1 1#arm64 2",
        "no variant outlives its image"
    );

    machine.file("on-top/Dockerfile", "FROM app:1\nRUN [\"/app\"]");
    let refused = machine.run("image build --platform linux/arm64 on-top");
    refused
        .exits(1)
        .says("Dockerfile:2")
        .says("qemu-user-static");
    machine.compose("services: {app: {image: 'app:1', platform: linux/arm64}}");
    machine.run("up -d").exits(1).says("qemu-user-static");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads crane and Docker"]
fn an_image_for_two_platforms_is_pushed_and_both_run() {
    let machine = machine_with_programs("platforms-both");
    add_emulator(&machine);
    machine.start_registry();
    machine.file("on-top/Dockerfile", "FROM base\nRUN [\"/app\", \"write\"]");
    let build = "image build --platform linux/arm64,linux/amd64";
    machine.run(&format!("{build} -t base .")).ok();
    machine.run(&format!("{build} -t {APP} on-top")).ok();
    machine.run(&format!("image push {APP}")).ok();
    machine.run(&format!("image rm {APP} base")).ok();
    machine.run("image prune --cache").ok();
    for (platform, expect) in [("amd64", "x86_64"), ("arm64", "aarch64")] {
        let written = format!("crane export --platform linux/{platform} {APP} | tar -xO written");
        assert_eq!(machine.shell(&written).ok(), expect);
    }

    let service = format!("image: '{APP}', command: wait, stop_grace_period: 0s");
    let file =
        format!("services: {{arm: {{{service}, platform: linux/arm64/v8}}, own: {{{service}}}}}");
    machine.compose(&file).run("up -d --wait").ok();
    assert_eq!(tags(&machine), "1 1#arm64");
    let containers = machine.run("ps -q").ok().to_owned();
    machine.run("pull").exits(0).says("1#arm64");
    machine.run("up -d").ok();
    assert_eq!(machine.run("ps -q").ok(), containers);
    assert_eq!(machine.run("exec -T own /app").ok(), "x86_64");
    assert_eq!(machine.run("exec -T arm /app").ok(), "aarch64");

    machine.compose(&file.replace(&format!("arm: {{image: '{APP}'"), "arm: {image: orc/demo"));
    machine.run("up -d").exits(1).says("not for `linux/arm64`");
    assert_eq!(machine.run("ps -q").ok(), containers);
    machine.compose(&file).run("rm -sf arm").ok();
    machine.run(&format!("image rm {APP}")).exits(1);
    assert_eq!(tags(&machine), "1 1#arm64", "a refusal removes nothing");
    machine.run("down --rmi all").ok();
    assert_eq!(tags(&machine), "");

    assert_eq!(
        machine
            .docker(&format!("docker run --rm --platform arm64 {APP}"))
            .ok(),
        "aarch64"
    );
    let refused = machine.docker(&format!("docker run --network nope {APP}"));
    refused
        .exits(125)
        .says("network nope not found")
        .never_says("Unable to find image");
    // The first run has given the plain name to the image for arm64.
    machine.compose(&format!(
        "services: {{own: {{{service}, platform: linux/amd64}}}}"
    ));
    machine.run("up -d --wait").ok();
    assert_eq!(machine.run("exec -T own /app").ok(), "x86_64");
    machine.run("docker env --unset").ok();
    machine.stop_registry();
    machine.leaves_nothing();
}

/// Gives a machine a copy of orc in which the name of its processor is `arm64`. Its built-in image still runs here.
fn disguise_as_arm64(machine: &Machine) {
    let (mut code, path) = (
        fs::read(program()).expect("read orc"),
        machine.work().join("orc-arm64"),
    );
    for position in Vec::from_iter(memchr::memmem::find_iter(&code, b"amd64")) {
        code[position..position + 3].copy_from_slice(b"arm");
    }
    write_program(&path, &code);
    machine.install(Some(&path));
}

#[test]
#[ignore = "slow"]
fn a_mixed_cluster_builds_each_platform_on_a_node_of_its_kind() {
    let mut cluster = Cluster::machines("platforms-mixed", 3);
    disguise_as_arm64(cluster.on(3));
    cluster.create_with_managers(3, 0);
    let write = |machine: &Machine, directory: &str, version: &str| {
        let dockerfile = format!(
            "FROM orc/demo\nARG TARGETARCH BUILDARCH\nENV BUILT={version}-$TARGETARCH-on-$BUILDARCH\nRUN [\"demo\", \"write\", \"/a\", \"b\"]"
        );
        let service = "command: demo sleep, stop_grace_period: 0s, deploy: {mode: global}";
        machine.file(&format!("{directory}/app/Dockerfile"), &dockerfile);
        machine.file(
            &format!("{directory}/compose.yaml"),
            &format!(
                "name: shop\nservices: {{app: {{build: {{context: app, {BOTH}}}, {service}}}}}"
            ),
        );
    };
    let release = |machine: &Machine, version: &str| {
        write(machine, ".", version);
        machine.run("up -d --build --wait").ok();
    };
    let has = |machine: &Machine, version: &str| {
        let found = Vec::from_iter((1..=3).map(|index| {
            machine
                .run(&format!("exec -T --index {index} app demo env"))
                .stdout
        }));
        let count = |kind: &str| {
            found
                .iter()
                .filter(|text| text.contains(&format!("BUILT={version}-{kind}-on-{kind}")))
                .count()
        };
        (count("amd64"), count("arm64")) == (2, 1)
    };
    let follower = cluster.on(2);
    release(follower, "one");
    assert!(has(follower, "one"), "{}", follower.run("ps"));
    let containers = follower.run("ps -q").ok().to_owned();
    release(follower, "one");
    assert_eq!(follower.run("ps -q").ok(), containers);
    release(follower, "two");
    assert!(has(follower, "two"), "{}", follower.run("ps"));
    follower.run("rollback -y").ok();
    eventually("each node runs its first image", || has(follower, "one"));

    follower.run("history").exits(0).never_says("sha256");

    follower.run("down -v").ok();
    let server = GitServer::new(cluster.on(1), "10.0.0.11:9419");
    write(cluster.on(1), "source", "three");
    server.commit("three");
    follower
        .run(&format!("git add --insecure {}", server.url))
        .ok();
    eventually("a source has built both images", || has(follower, "three"));
    drop(server);

    cluster.power_off(3);
    let (follower, platforms) = (cluster.on(2), "--platform linux/amd64,linux/arm64");
    let built = follower.run(&format!("image build {platforms} app"));
    built.exits(0).never_says("on n3");
}
