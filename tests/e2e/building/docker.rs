//! Exchanges images with a Docker daemon.

use crate::support::{Dockerd, Machine};

const DOCKERFILE: &str = r#"FROM scratch
COPY --chown=7:8 page /srv/
WORKDIR /srv
ENV A=b
HEALTHCHECK CMD ["/demo", "exit", "0"]
STOPSIGNAL SIGINT
ENTRYPOINT ["/demo", "sleep"]
"#;

#[test]
#[ignore = "downloads Docker"]
fn images_move_between_docker_and_orc() {
    let machine = Machine::new("build-docker");
    let _docker = Dockerd::start(&machine);
    let (orc, name) = (machine.orc_path(), "team/api");
    let shell = |script: String| machine.with_tools(&script).ok().to_owned();
    machine
        .file("Dockerfile", DOCKERFILE)
        .file("page", "text")
        .shell("chmod 750 page")
        .ok();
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
    let up = [(); 2].map(|()| machine.orc(&["up", "-d"]));
    assert_eq!(ours, theirs);
    up[0].says("copied from Docker").ok();
    up[1].never_says("Docker").ok();
    machine.run("down").ok();
}
