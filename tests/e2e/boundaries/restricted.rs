//! A restricted source uses only what it owns or has a permit for.

use crate::git::remove_all;
use crate::pushing::with_input;
use crate::support::{GitServer, Machine, Outcome, Uploads};

const BUILT: &str = "name: guest\nservices: {app: {build: ., command: demo sleep}}";

/// Follows a repository whose stack `guest` builds a Dockerfile.
fn follow(machine: &Machine, server: &GitServer<'_>) {
    machine.file("source/Dockerfile", "FROM orc/demo");
    server.push(BUILT, "Start");
    machine
        .run(&format!(
            "git add {} --restricted --interval 1h",
            server.url
        ))
        .ok();
}

fn build(machine: &Machine, server: &GitServer<'_>, dockerfile: &str) -> Outcome {
    machine.file("source/Dockerfile", dockerfile);
    server.commit("Build");
    machine.run("git sync")
}

#[test]
fn a_refusal_names_the_permit_that_lets_the_stack_run() {
    let machine = Machine::new("restricted-permits");
    let server = GitServer::local(&machine);
    machine.run("network create proxy").ok();
    let file = "name: guest
services: {app: {image: orc/demo, command: demo sleep, networks: [proxy], volumes: ['data:/data', './own:/own']}}
networks: {proxy: {external: true}}
volumes: {data: }";
    server.push(file, "Start");
    machine
        .run(&format!(
            "git add {} --restricted --interval 1h",
            server.url
        ))
        .exits(1)
        .says("`orc git grant infra network:proxy`");
    machine
        .run("git grant infra device:sda")
        .exits(2)
        .says("the kinds are network");
    machine.run("git grant infra network:proxy").ok();
    assert_eq!(machine.run("git grant infra").ok(), "network:proxy");
    machine
        .run("-p guest exec -T app demo write /data/row kept")
        .ok();

    machine.run("git revoke infra network:proxy").ok();
    server.push(&file.replace("sleep", "serve"), "Serve");
    machine
        .run("git sync")
        .exits(1)
        .says("does not own network `proxy`");
    machine.file(
        "source/orc.yaml",
        "stacks: {guest: {path: .}}\nnetworks: {shop_default: }",
    );
    server.commit("Plant a network");
    machine
        .run("git sync")
        .exits(1)
        .says("does not own network `shop_default`");
    assert_eq!(
        machine.run("-p guest exec -T app demo cat /data/row").ok(),
        "kept"
    );
    machine.run("git rm infra --down").ok();
    for line in ["network rm proxy", "volume rm guest_data git.infra"] {
        machine.run(line).ok();
    }
    machine.run("engine stop").ok();
    machine.shows_nothing_left();
}

#[test]
#[ignore = "slow"]
fn a_restricted_build_has_its_own_cache_and_does_not_reach_the_host() {
    let machine = Machine::new("restricted-builds");
    let server = GitServer::local(&machine);
    let files = Uploads::new(&machine, "0.0.0.0:5081");
    files.file("page", b"private");
    let run = |command: &str| {
        format!("FROM orc/demo\nRUN --mount=type=cache,target=/cache [\"demo\", {command}]")
    };
    let (plant, read) = (
        run(r#""write", "/cache/file", "x""#),
        run(r#""cat", "/cache/file""#),
    );
    let get = run(r#""get", "http://gateway:5081/page""#);
    let with_gateway = "build: {context: ., extra_hosts: ['gateway:host-gateway']}";
    let own = |dockerfile: &str| {
        machine.compose(&format!(
            "name: shop\nservices: {{web: {{{with_gateway}}}}}"
        ));
        machine.file("Dockerfile", dockerfile).run("build")
    };
    machine.shell("ip address add 198.51.100.7/32 dev lo").ok();
    let direct = get.replace("gateway", "198.51.100.7");
    for dockerfile in [&plant, &read, &get, &direct] {
        own(dockerfile).ok();
    }
    follow(&machine, &server);
    // Neither the cache mount nor the cached step of the other stack is there.
    build(&machine, &server, &read)
        .exits(1)
        .says("cannot build `app`");
    for (dockerfile, expect) in [
        (
            "FROM orc/demo\nADD http://127.0.0.1:5081/page /",
            "`ADD` cannot download",
        ),
        (
            "FROM orc/demo\nCOPY --from=shop-web / /",
            "was built by others",
        ),
    ] {
        build(&machine, &server, dockerfile).exits(1).says(expect);
    }
    machine.file(
        "source/compose.yaml",
        &BUILT.replace("build: .", with_gateway),
    );
    for dockerfile in [&get, &direct] {
        build(&machine, &server, dockerfile)
            .exits(1)
            .says("cannot build `app`");
    }
    build(&machine, &server, &plant).ok();
    build(&machine, &server, &read).ok();
    remove_all(&machine, &["guest"]);
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn a_restricted_source_gets_no_image_with_the_login_of_the_engine() {
    let machine = Machine::with_images("restricted-images");
    let server = GitServer::local(&machine);
    let _registry = Uploads::new(&machine, "127.0.0.1:5081");
    let private = "127.0.0.1:5081/shop/web:1";
    machine.file("app/Dockerfile", "FROM scratch\nCOPY . /");
    machine.compose(&format!(
        "services: {{web: {{build: app, image: '{private}'}}}}"
    ));
    with_input(
        &machine,
        &["login", "-u", "user", "--password-stdin", "127.0.0.1:5081"],
        b"pass",
    )
    .ok();
    for line in ["build", "push", &format!("image rm {private}")] {
        machine.run(line).ok();
    }
    follow(&machine, &server);
    let copy = |image: &str| format!("FROM orc/demo\nCOPY --from={image} /Dockerfile /");
    build(&machine, &server, &copy(private))
        .exits(1)
        .says("comes from a registry on the host");
    machine
        .run("git grant infra image:127.0.0.1:5081/shop")
        .ok();
    for (image, expect) in [
        ("shop/missing:1", "cannot be pulled without a login"),
        (&format!("sha256:{:064}", 0), "is an id"),
    ] {
        server.push(
            &format!("name: guest\nservices: {{app: {{image: '{image}'}}}}"),
            "Run",
        );
        machine.run("git sync").exits(1).says(expect);
    }
    server.push("name: guest\nservices: {app: {image: 'redis:7'}}", "Run");
    machine.run("git sync").ok();
    remove_all(&machine, &["guest"]);
}
