//! A user with the role `deploy` works with one stack, and gets nothing else.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::time::Duration;

use super::{add_user, entries};
use crate::remote::Site;
use crate::support::{GitServer, Outcome, Receiver, eventually};

const SHOP: &str = "name: shop
services:
  web:
    build: app
    command: demo serve
    stop_grace_period: 0s
    ports: ['8080:80']
    secrets: [token, stored]
    volumes: [./conf:/conf:ro, data:/data]
    x-jobs: {tidy: {command: demo echo tidied, schedule: '@yearly'}}
volumes: {data: }
secrets: {token: {file: token}, stored: {name: shop_stored, external: true}}";

/// Returns a server with the stack `blog`, and the user `ci`, who may deploy `shop*`.
fn site(name: &str) -> Site {
    let site = Site::new(name, 1);
    let blog = "name: blog
services: {db: {image: orc/demo, command: demo sleep, volumes: ['data:/data']}}
volumes: {data: }";
    site.cluster.on(1).compose(blog).run("up -d").ok();
    add_user(&site, "ci", "deploy shop*");
    site
}

fn ci(site: &Site, line: &str) -> Outcome {
    site.run_at("ci-n1", line)
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_user_deploys_and_operates_one_stack_until_the_role_is_revoked() {
    let site = site("deploy-role");
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    laptop
        .compose(SHOP)
        .file("token", "first")
        .file("conf/a", "setting");
    laptop.file(
        "app/Dockerfile",
        "FROM orc/demo\nRUN [\"demo\", \"write\", \"/built\", \"yes\"]",
    );
    ci(&site, "secret create shop_stored token").ok();
    ci(&site, "plan").exits(2).says("web");
    ci(&site, "up -d --build --wait --rollback").ok();
    laptop.answers("10.0.0.11:8080");
    let read = |path: &str| {
        ci(&site, &format!("exec -T web demo cat {path}"))
            .ok()
            .to_owned()
    };
    assert_eq!(
        ["/built", "/conf/a", "/run/secrets/stored"].map(read),
        ["yes", "setting", "first"]
    );
    laptop.file("token", "second");
    ci(&site, "up -d --wait").ok();
    assert_eq!(read("/run/secrets/token"), "second");
    ci(&site, "rollback r1").ok();
    assert_eq!(read("/run/secrets/token"), "second");
    let lines = "secret update shop_stored token, cp token web:/data/copy, cp web:/data/copy back, run --rm web demo exit 0, \
        stop, start, restart, job run tidy, ls, ps, logs, top, why, status, stats --no-stream, images, image ls, volume ls, \
        network ls, secret ls, job ls, route ls, git ls, df, access ls, access log";
    for line in lines.split(", ") {
        ci(&site, line).exits(0).never_says("blog");
    }
    ci(&site, "history").says(" ci ").never_says("tester");
    ci(&site, "-p blog logs")
        .exits(1)
        .says("orc access grant ci read blog");

    let sessions = ["exec -T web demo count", "forward web 9000:80", "logs -f"];
    let sessions = sessions.map(|line| laptop.start(&format!("-H ssh://git@ci-n1 {line}")));
    sessions[0].says("1");
    laptop.answers("127.0.0.1:9000");
    ci(&site, "exec -T web demo write /proc/1/fd/1 greeting\n");
    sessions[2].says("greeting");
    let tunnel = laptop.in_network(|| TcpStream::connect("127.0.0.1:9000"));
    let mut tunnel = tunnel.expect("a connection");
    eventually("the tunnel is open", || {
        server
            .run("access log --user ci --tail 1")
            .ok()
            .contains("forward")
    });
    server.run("access revoke ci").ok();
    tunnel
        .set_read_timeout(Some(Duration::from_secs(60)))
        .expect("a socket");
    let end = tunnel.read(&mut [0]).map_err(|error| error.kind());
    assert!(
        matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)),
        "{end:?}"
    );
    assert!(laptop.get("127.0.0.1:9000", "/").is_err());
    for session in sessions {
        session.says("orc access grant ci");
    }
    eventually("no connection of the user is left", || {
        laptop.pids_of("engine connect").is_empty()
    });
    laptop.answers("10.0.0.11:8080");
    let log = entries(&server.run("access log --format json"));
    for entry in [
        "ci up shop accepted",
        "orc rollout shop succeeded",
        "ci exec shop accepted",
        "ci forward shop accepted",
        "root access revoke  accepted",
    ] {
        assert!(log.iter().any(|found| found == entry), "{entry}: {log:#?}");
    }
}

#[test]
#[ignore = "downloads an SSH server"]
fn the_role_deploy_does_not_lead_to_root() {
    let site = site("deploy-not-root");
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    let stack = |attributes: &str, top: &str| {
        format!(
            "name: shop\nservices: {{web: {{image: orc/demo, command: demo sleep, stop_grace_period: 0s, {attributes}}}}}\n{top}"
        )
    };
    laptop.file("app/Dockerfile", "FROM orc/demo");
    for (attributes, top, refusal) in [
        ("privileged: true", "", "needs the role `admin`"),
        ("volumes: ['/:/host']", "", "needs the role `admin`"),
        (
            "ports: ['80:80']",
            "",
            "orc access grant --stack shop port:80",
        ),
        (
            "volumes: ['data:/data']",
            "volumes: {data: {name: blog_data, external: true}}",
            "volume:blog_data",
        ),
    ] {
        laptop.compose(&stack(attributes, top));
        ci(&site, "up -d --build").exits(1).says(refusal);
    }
    ci(&site, "image build -t blog-db app")
        .exits(1)
        .says("that user `ci` cannot deploy");

    // An admin's privileged service stays out of reach, also as an earlier revision.
    server
        .compose(&stack("privileged: true", ""))
        .run("up -d --wait")
        .ok();
    laptop.compose(&stack("", ""));
    for line in [
        "exec -T web demo id",
        "cp compose.yaml web:/",
        "run --rm web demo id",
        "up -d",
    ] {
        ci(&site, line).exits(1).says("needs the role `admin`");
    }
    ci(&site, "restart").ok();
    server.compose(&stack("", "")).run("up -d --wait").ok();
    ci(&site, "rollback r1")
        .exits(1)
        .says("needs the role `admin`");
    ci(&site, "exec -T --privileged web demo id")
        .exits(1)
        .says("needs the role `admin`");
    ci(&site, "run --rm --cap-add SYS_ADMIN web demo id")
        .exits(1)
        .says("needs the role `admin`");

    let _service = Receiver::new(server.listen("0.0.0.0:7000"), 0);
    let request = "demo put http://10.0.0.11:7000/ text";
    let reaches_host = || {
        ci(&site, "up -d --wait").ok();
        [format!("exec -T web {request}"), "job run call".to_owned()]
            .map(|line| ci(&site, &line).code == 0)
    };
    laptop.compose(&stack(
        &format!("x-jobs: {{call: {{command: '{request}', schedule: '@yearly'}}}}, hostname: new"),
        "",
    ));
    assert_eq!(reaches_host(), [true, true], "the stack keeps its access");
    server.run("access revoke --stack shop host:services").ok();
    assert_eq!(reaches_host(), [false, false]);
    ci(&site, "exec -T web demo cat /proc/self/uid_map")
        .exits(0)
        .never_says("4294967295");
    server.run("access grant ci host:services port:80").ok();
    assert_eq!(reaches_host(), [true, true]);
    laptop.compose(&stack("ports: ['80:80']", ""));
    ci(&site, "up -d").ok();
    ci(&site, "down -v").ok();
}

#[test]
#[ignore = "downloads an SSH server"]
fn an_operator_scales_and_saves_a_stack_and_a_deployer_restores_it() {
    let site = site("operate-role");
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    add_user(&site, "oncall", "operate shop");
    let oncall = |line: &str| site.run_at("oncall-n1", line);
    crate::jobs::add_directory(server, "local");
    server.run("access grant ci target:local").ok();
    server.run("access grant ci domain:shop.localhost").ok();
    let file = "name: shop
services:
  web: {build: app, command: demo serve, stop_grace_period: 0s, x-routes: ['shop.localhost:80']}
  db: {image: orc/demo, command: demo sleep, stop_grace_period: 0s, volumes: ['data:/data'], x-backup: {to: local, schedule: '@yearly'}}
volumes: {data: }";
    laptop.compose(file).file("app/Dockerfile", "FROM orc/demo");
    ci(&site, "up -d --wait").ok();
    ci(&site, "exec -T db demo write /data/row saved").ok();
    for line in ["scale web=2", "backup run", "backup ls", "backup verify"] {
        oncall(line).ok();
    }
    oncall("maintenance on").ok();
    server.run("status").says("in maintenance");
    oncall("maintenance off").ok();
    oncall("backup restore db --yes")
        .exits(1)
        .says("orc access grant oncall deploy shop");
    ci(&site, "exec -T db demo write /data/row lost").ok();
    ci(&site, "backup restore db --yes").ok();
    assert_eq!(ci(&site, "exec -T db demo cat /data/row").ok(), "saved");
    eventually("the replaced data is in the trash", || {
        ci(&site, "trash ls").ok().contains("-before-")
    });
    ci(&site, "trash restore shop_data").ok();
    assert_eq!(ci(&site, "exec -T db demo cat /data/row").ok(), "lost");

    let git = GitServer::local(server);
    git.push(
        "name: wiki\nservices: {web: {image: orc/demo, command: demo sleep}}",
        "Add the wiki",
    );
    server
        .run(&format!("git add {} --interval 1h", git.url))
        .ok();
    let log = entries(&server.run("-p wiki access log --format json"));
    assert_eq!(
        log,
        ["git:infra up wiki accepted", "orc rollout wiki succeeded"]
    );
}
