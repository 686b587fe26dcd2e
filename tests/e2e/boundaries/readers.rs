//! No secret reaches a reader, a notification, a metric or the dashboard, even when everything fails.

use crate::remote::Site;
use crate::support::{Dashboard, GitServer, Machine, Receiver, eventually};

/// Each value that must stay hidden contains this.
const MARKER: &str = "canary";

const STACK: &str = "name: shop
x-base: &base
  image: orc/demo
  command: demo sleep
  env_file: [app.env]
  environment: {PASSWORD: canary-variable, URL: 'pg://shop:canary-url@db'}
  secrets: [key]
  configs: [settings]
  logging: {options: {tag: canary-log-option}}
services:
  spy: {image: orc/demo, command: demo sleep 777, volumes: ['/run/orc/docker.sock:/api.sock']}
  built: {<<: *base, image: built, build: {context: app, args: {TOKEN: canary-argument}}}
  sick: {<<: *base, healthcheck: {test: [CMD, demo, cat, /proc/self/environ, /run/secrets/key, /missing], interval: 100ms, retries: 1}}
  hooked:
    <<: *base
    post_start: [{command: [demo, cat, /proc/self/environ, /run/secrets/key, /missing], environment: {HOOK: canary-hook}}]
  routed: {<<: *base, command: demo serve 80, x-routes: [{host: shop.localhost, headers: {request: {Token: canary-header}}}]}
  mounted: {<<: *base, volumes: ['share:/share']}
volumes: {share: {driver_opts: {type: tmpfs, device: '//user:canary-login@host', o: 'size=1m,password=canary-option'}}}
secrets: {key: {file: key}}
configs: {settings: {content: canary-config}}";

/// Runs a stack and a source that fail in every way that produces a text.
fn plant(server: &Machine) {
    server
        .compose(STACK)
        .file("app.env", "TOKEN=canary-env-file")
        .file("key", "canary-secret\n");
    server.file(
        "app/Dockerfile",
        "FROM orc/demo\nARG TOKEN\nENV BAKED=canary-in-image",
    );
    server.run("secret create stored key").ok();
    server.run("up -d --build").exits(1);
    let git = GitServer::local(server);
    let job = "name: job
services: {job: {image: orc/demo, command: demo cat /proc/self/environ /missing, environment: [A, B]}}";
    git.push(job, "Fail");
    server.file("b.env", "B=canary-source-file");
    let add = format!(
        "git add {} --interval 1h --env A=canary-source --env-file b.env",
        git.url
    );
    server.run(&add).exits(1);
    server
        .run("git webhook infra --listen 127.0.0.1:4791 --secret-file key")
        .ok();
    eventually("all have failed", || {
        let why = server.run("why").stdout;
        ["unhealthy", "`post_start`", "cannot mount"]
            .iter()
            .all(|text| why.contains(text))
    });
}

fn list_everything(site: &Site, host: &str) {
    let lines = "ls, -p shop ps -a, -p shop why, -p shop history, -p job history, -p shop images, image ls, volume ls, \
        volume inspect shop_share, -p shop inspect, secret ls, notify ls, route ls, git ls, git ls infra, df";
    for line in lines.split(", ") {
        site.run_at(host, line).never_says("error:");
    }
}

/// Makes requests with secret values, which succeed, fail or are refused. Returns the whole audit log.
fn use_secrets_in_requests(site: &Site) -> String {
    let server = site.cluster.on(1);
    for line in [
        "-p shop exec -T -e TOKEN=canary-exec built demo echo canary-argument",
        "run --rm -e TOKEN=canary-run built demo cat canary-missing",
        "secret update stored key",
        "up -d --build built",
        "notify add http://127.0.0.1:7000/canary-second",
    ] {
        server.run(line);
        site.run_at("operate-n1", line);
    }
    server.run("access log --format json").ok().to_owned()
}

#[test]
#[ignore = "downloads an SSH server"]
fn no_secret_reaches_a_reader_a_notification_a_metric_or_the_dashboard() {
    skip::unless_installed(&["curl"]);
    let site = Site::new("reader-marker", 1);
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    let receiver = Receiver::new(server.listen("127.0.0.1:7000"), 0);
    server
        .run("notify add http://127.0.0.1:7000/canary-receiver")
        .ok();
    server.run("engine metrics 127.0.0.1:9323").ok();
    // The audit log starts with the first user.
    server.run("access grant first read other").ok();
    plant(server);
    let check = |place: &str, text: &str, proof: &str| {
        assert!(text.contains(proof), "{place} lacks `{proof}`: {text}");
        let found = text
            .find(MARKER)
            .map(|at| String::from_utf8_lossy(&text.as_bytes()[at.saturating_sub(200)..]));
        assert_eq!(
            found.map(|text| String::from_iter(text.chars().take(260))),
            None,
            "{place}"
        );
    };

    // The command line prints only a part of each answer, so this records all bytes.
    let sent = server.work().join("sent");
    server
        .shell(&format!(
            "sed -i 's#exec \\(.*\\)#\\1 | tee -a {}#' served/bin/orc",
            sent.display()
        ))
        .ok();
    laptop
        .as_user("cd; mv reader key; mv reader.pub key.pub")
        .ok();
    list_everything(&site, "n1");
    for role in ["read", "operate"] {
        site.add_key(role);
        server.run(&format!("access grant {role} {role} *")).ok();
        list_everything(&site, &format!("{role}-n1"));
    }
    check(
        "ssh",
        &String::from_utf8_lossy(&std::fs::read(sent).expect("a log")),
        "PASSWORD",
    );
    check("the audit log", &use_secrets_in_requests(&site), "refused");

    let pid = server.pids_of("demo sleep 777")[0];
    let containers =
        ["built", "sick", "hooked"].map(|name| format!("containers/shop-{name}-1/json"));
    let routes = "containers/json?all=1 tasks services volumes volumes/shop_share images/built/json system/df events?since=1&until=0s";
    let urls = routes
        .split(' ')
        .chain(containers.iter().map(String::as_str));
    let urls = String::from_iter(urls.map(|route| format!(" 'http://d/{route}'")));
    let answers = server.shell(&format!(
        "curl -s --unix-socket /proc/{pid}/root/api.sock{urls}"
    ));
    check("Docker's API", answers.ok(), "PASSWORD=");

    eventually("the failures are announced", || {
        ["shop/", "job"]
            .iter()
            .all(|name| receiver.all().contains(name))
    });
    check("notifications", &receiver.all(), "shop/");
    check(
        "metrics",
        server.shell("curl -s 127.0.0.1:9323/metrics").ok(),
        "shop",
    );
    let dashboard = Dashboard::start(server, &["ui", "--read-only"]);
    for page in [
        "",
        "stacks/shop",
        "stacks/shop/revisions",
        "stacks/shop/container?service=built&slot=1",
        "stacks/job",
        "stacks/job/revisions",
    ] {
        check(
            page,
            &dashboard.ask(&format!("{}{page}", dashboard.link), &[]),
            "200 OK",
        );
    }
}

#[test]
fn secret_files_stay_hidden_in_a_failed_rollout_and_after_a_restart_of_the_engine() {
    let machine = Machine::new("secret-files");
    let stack = |command: &str| {
        format!(
            "services:
  app:
    image: orc/demo
    command: {command}
    secrets: [key]
    healthcheck: {{test: [CMD, demo, cat, /run/secrets/key, /missing, /second], interval: 100ms, retries: 1}}
secrets: {{key: {{file: key}}}}"
        )
    };
    // The second line is part of the error with which the container exits.
    machine.file("key", "canary-secret\nNo such file\n");
    machine.compose(&stack("demo sleep")).run("up -d").ok();
    machine.run("engine restart").ok();
    machine.run("exec -T app demo write /missing later").ok();
    eventually("the new engine has run a check", || {
        machine.run("why").stdout.contains("later")
    });
    machine.run("why").never_says(MARKER);

    machine.compose(&stack("demo sleep").replace("/missing, /second", "/run/secrets/key"));
    machine.run("up -d --wait").ok();
    machine.compose(&stack("demo cat /missing"));
    machine.run("up -d --wait --rollback").exits(1);
    machine
        .run("history --format json")
        .says("*** or directory")
        .never_says(MARKER);
    machine.leaves_nothing();
}
