//! Exchanges images with a Docker daemon. `DOCKER_HOST` must name its socket, outside of `/run`, which each machine hides.

use std::io::Write;

use crate::support::Machine;

const DOCKERFILE: &str = r#"FROM scratch
COPY --chown=7:8 --chmod=4750 page /srv/
ENV A=b
HEALTHCHECK CMD ["/demo", "exit", "0"]
STOPSIGNAL SIGINT
ENTRYPOINT ["/demo", "sleep"]
"#;

#[test]
fn images_move_between_docker_and_orc() {
    let host = std::env::var("DOCKER_HOST").unwrap_or_default();
    let is_usable = |path: &&str| {
        !path.contains("/run/") && std::os::unix::net::UnixStream::connect(path).is_ok()
    };
    let Some(socket) = host.strip_prefix("unix://").filter(is_usable) else {
        // The test harness hides the output of `eprintln!`.
        let _ = writeln!(
            std::io::stderr(),
            "skipped the scenario with Docker: DOCKER_HOST names no usable socket"
        );
        return;
    };
    let machine = Machine::new("build-docker");
    let (orc, name) = (
        env!("CARGO_BIN_EXE_orc"),
        format!("orc-test/api-{}", std::process::id()),
    );
    let shell = |script: String| {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", &script]).current_dir(machine.work());
        crate::support::Outcome::new(script, &shell.output().expect("sh is installed"))
            .ok()
            .to_owned()
    };
    machine.file("Dockerfile", DOCKERFILE).file("page", "text");
    machine
        .orc(&["image", "build", "-t", &format!("{name}:orc"), "."])
        .ok();
    machine
        .orc(&["image", "save", "-o", "image.tar", &format!("{name}:orc")])
        .ok();
    shell(format!(
        "docker load -i image.tar; docker build --no-cache -t {name} ."
    ));
    let describe = |tag: &str| {
        shell(format!("docker inspect -f '{{{{json .Config}}}}' {name}:{tag}
            id=$(docker create {name}:{tag}); docker export $id | tar -tv srv/page; docker rm $id > /dev/null"))
    };
    let (ours, theirs) = (describe("orc"), describe("latest"));

    machine.compose(&format!(
        "services: {{api: {{image: {name}, volumes: ['{orc}:/demo:ro']}}}}"
    ));
    machine
        .shell(&format!("ln -s '{socket}' /run/docker.sock"))
        .ok();
    let up = [(); 2].map(|()| machine.orc(&["up", "-d"]));
    shell(format!("docker rmi {name} {name}:orc"));
    assert_eq!(ours, theirs);
    up[0].says("copied from Docker").ok();
    up[1].never_says("Docker").ok();
    machine.leaves_nothing();
}
