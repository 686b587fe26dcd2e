//! Routes on one machine: what they do to requests, what they refuse, and whom they let in.

use super::clients::{Wrk, spawn};
use super::{ECHO, WEB, certify, curl, expect, needs_websockets, route};
use crate::support::{Browser, Dashboard, GitServer, Machine, alone, eventually};

/// Returns a machine whose routes have the same ports for root and for a user.
fn machine(name: &str) -> Machine {
    let machine = Machine::new(name);
    machine
        .run("route set --http-port 8080 --https-port 8443")
        .ok();
    machine
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn the_example_is_served_counted_and_shown_and_its_proxy_ends_with_it() {
    let machine = Machine::with_example("routes");
    machine
        .run("route set --http-port 8080 --access-log --https-port 8443")
        .ok();
    machine.run("engine metrics 127.0.0.1:9323").ok();
    machine
        .run("up -d --wait")
        .exits(0)
        .says("http://shop.localhost:8080")
        .never_says("warning");
    for (arguments, texts) in [
        ("shop.localhost:8080", &["hello from", " 200 "][..]),
        ("web-next.routes.localhost:8080", &["hello from"]),
        (
            "www.shop.localhost:8080/a?b",
            &[" 308 ", "location: http://shop.localhost:8080/a?b"],
        ),
        ("shop.localhost:8080/admin/healthz", &[" 401 "]),
        ("web.routes.localhost:8080/admin/healthz", &[" 401 "]),
        (
            "-u admin:secret shop.localhost:8080/admin/healthz",
            &["ok\n200"],
        ),
        ("other.localhost:8080", &[" 404 "]),
    ] {
        expect(&machine, arguments, texts);
    }
    let next = machine
        .run("exec -T web-next demo cat /etc/hostname")
        .ok()
        .to_owned();
    let answers = curl(&machine, "'shop.localhost:8080/?[1-99]'");
    assert!(
        (5..=15).contains(&answers.matches(&next).count()),
        "{answers}"
    );
    let shop = route(&machine, "shop.localhost");
    assert_eq!(shop["To"], "web:8000 3/3 (90%), web-next:8000 1/1 (10%)");
    assert_eq!(shop["Requests"], 100);
    let metrics = machine.get("127.0.0.1:9323", "/metrics").unwrap().body;
    for line in [
        r#"orc_route_responses_total{route="shop.localhost/admin",status="4xx"} 1"#,
        r#"orc_route_latency_seconds_bucket{route="shop.localhost",le="+Inf"} 100"#,
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
    eventually("the log has the request", || {
        machine.run("route logs").stdout.contains("/admin/healthz")
    });
    machine.run("ls").exits(0).never_says("orc.routes");

    let (dashboard, browser) = (
        Dashboard::start(&machine, &["ui"]),
        Browser::start(&machine),
    );
    browser.open(&format!("{}stacks/routes", dashboard.link));
    browser.shows("#routes", "(10%) 100 0");
    browser.open(&format!("{}routes", dashboard.link));
    browser.shows("#routes", "shop.localhost/admin");
    browser.open("http://www.shop.localhost:8080/");
    browser.shows("body", "hello from");
    drop((dashboard, browser));

    machine.run("engine metrics off").ok();
    machine.run("down").ok();
    eventually("the proxy has ended", || {
        machine.pids_of("demo proxy").is_empty()
    });
    eventually("its network is gone", || {
        !machine.run("network ls").ok().contains("orc.routes")
    });
    machine.leaves_nothing();
}

#[test]
fn a_route_restricts_and_describes_requests_and_changes_without_a_new_container() {
    let machine = machine("routes-rules");
    let outside = machine.outside();
    needs_websockets(&machine);
    certify(&machine, "site", "DNS:*.shop.test");
    let file = |header: &str| {
        format!("name: shop
services:
  sso: {ECHO}
  app: {ECHO}
    networks: {{a: , b: {{gw_priority: 1}}, inner: }}
    x-routes:
      - {{host: '*.shop.test', certificate: site, headers: {{request: {{X-Tier: {header}}}, response: {{Server: ''}}}}}}
      - {{host: '*.shop.test', path: /api, strip_path: true}}
      - {{host: '*.shop.test', path: /office, allow: [192.0.2.0/24]}}
      - {{host: '*.shop.test', path: /account, auth: {{forward: 'sso:80/verify', headers: [Remote-User]}}}}
      - {{host: open.localhost, allow: [198.51.100.0/24]}}
      - private.localhost
networks: {{a: , b: , inner: {{internal: true}}}}
secrets: {{site: {{external: true}}}}")
    };
    machine
        .compose(&file("one"))
        .run("up -d")
        .exits(1)
        .says("external secret `site` does not exist");
    machine.run("secret create site site.pem").ok();
    machine
        .run("up -d --wait")
        .exits(0)
        .says("https://*.shop.test:8443")
        .never_says("warning");
    let https = "--cacert site.crt --resolve a.shop.test:8443:127.0.0.1 https://a.shop.test:8443";
    for (rest, texts) in [
        (
            "/ -H 'X-Forwarded-For: 192.0.2.9'",
            &[
                "HTTP/2 200",
                "x-tier: one",
                "x-forwarded-proto: https",
                "!192.0.2.9",
                "!\nserver:",
            ][..],
        ),
        (
            "/api/users?a",
            &["\n/users?a\n", "x-forwarded-prefix: /api"],
        ),
        ("/office -H 'X-Forwarded-For: 192.0.2.9'", &[" 403"]),
        ("/api/../office --path-as-is", &[" 403"]),
        (
            "/account -H 'Remote-User: root'",
            &[" 302", "location: /login"],
        ),
        (
            "/account -b session=1 -H 'Remote-User: root'",
            &["remote-user: reader", "!root"],
        ),
    ] {
        expect(&machine, &format!("{https}{rest}"), texts);
    }
    expect(
        &machine,
        "-H 'Host: a.shop.test:8080' 127.0.0.1:8080/a",
        &["location: https://a.shop.test:8443/a"],
    );
    let from_outside = |host: &str| {
        let arguments =
            ["-si", "-H", &format!("Host: {host}"), "198.51.100.1:8080"].map(str::to_owned);
        let answer =
            outside.in_network(|| std::process::Command::new("curl").args(arguments).output());
        String::from_utf8_lossy(&answer.unwrap().stdout).to_lowercase()
    };
    assert!(from_outside("open.localhost").contains("x-forwarded-for: 198.51.100.2"));
    assert!(from_outside("private.localhost").contains(" 403 "));
    expect(&machine, "private.localhost:8080", &[" 200 "]);
    assert!(from_outside("app.shop.localhost").contains(" 403 "));

    let containers = machine.pids_of("python3");
    machine.compose(&file("two")).run("up -d").ok();
    expect(&machine, https, &["x-tier: two"]);
    machine.run("rollback").ok();
    eventually("the old route is back", || {
        curl(&machine, https).to_lowercase().contains("x-tier: one")
    });
    machine.run("route set --trusted-proxies 0.0.0.0/0").ok();
    expect(
        &machine,
        &format!("{https}/office -H 'X-Forwarded-For: 192.0.2.9'"),
        &[" 200"],
    );
    certify(&machine, "site", "DNS:*.shop.test");
    machine
        .run("secret update site site.crt")
        .exits(1)
        .says("the chain and the key");
    machine.run("secret update site site.pem").ok();
    eventually("the new certificate is served", || {
        curl(&machine, https).ends_with("200")
    });
    machine.run("secret rm site").exits(1).says("shop/app");
    assert_eq!(machine.pids_of("python3"), containers);
    assert_eq!(route(&machine, "*.shop.test")["Certificate"], "8d left");
}

#[test]
fn the_proxy_is_confined_and_reaches_only_routed_ports() {
    let machine = machine("routes-confined");
    let file = format!(
        "services:\n  web: {WEB}\n    x-routes: [web.localhost]\n  other: {WEB}\n  far: {WEB}\n    networks: [far]\nnetworks: {{far: }}"
    );
    machine.compose(&file).run("up -d --wait").ok();
    let address = |service: &str| {
        machine
            .run(&format!("exec -T {service} demo resolve {service}"))
            .ok()
            .split_whitespace()
            .last()
            .unwrap()
            .to_owned()
    };
    let (proxy, web) = (machine.pids_of("demo proxy")[0], address("web"));
    let reaches = |address: String| {
        machine.inside(proxy, || {
            std::net::TcpStream::connect(address)
                .map_err(|error| error.kind())
                .err()
        })
    };
    assert_eq!(reaches(format!("{web}:80")), None);
    for closed in [format!("{web}:81"), format!("{}:80", address("other"))] {
        assert_eq!(reaches(closed), Some(std::io::ErrorKind::HostUnreachable));
    }
    machine
        .run(&format!("exec -T far demo get http://{web}/"))
        .exits(1);
    let status = machine.shell(&format!("cat /proc/{proxy}/status"));
    status
        .says("CapBnd:\t0000000000000000")
        .says("NoNewPrivs:\t1")
        .never_says("Uid:\t0\t");
}

#[test]
#[ignore = "slow"]
fn mistakes_and_conflicts_are_refused_before_anything_changes() {
    let machine = machine("routes-mistakes");
    let up = |routes: &str, rest: &str| {
        machine.compose(&format!("name: shop\nservices:\n  web:\n    image: orc/demo\n    command: demo serve\n    x-routes: [{routes}]\n{rest}")).run("up -d")
    };
    certify(&machine, "site", "DNS:b.test");
    let secret = "secrets: {site: {file: site.pem}}";
    for (routes, rest, texts) in [
        (
            "'https://a.test'",
            "",
            [
                "compose.yaml:6:16",
                "`services.web.x-routes[0]` must be `HOST:PORT/PATH`",
            ],
        ),
        (
            "a.test, A.test/",
            "",
            ["compose.yaml:6:24", "already has the route `a.test`"],
        ),
        (
            "{host: a.test, share: 5%}",
            "",
            ["compose.yaml:6:38", "no service has that route"],
        ),
        (
            "{host: a.test, certificate: sit}",
            secret,
            ["compose.yaml:6:44", "did you mean `site`"],
        ),
        (
            "{host: a.test, auth: {forward: 'sso:1'}}",
            "",
            ["compose.yaml:6:47", "`sso`, which is not defined"],
        ),
        (
            "a.test",
            "    network_mode: host",
            ["cannot reach service `web`", "`network_mode: host`"],
        ),
        (
            "{host: a.test, certificate: site}",
            secret,
            ["secret `site`", "no certificate for `a.test`"],
        ),
        (
            "{host: a.test, auth: {basic: site}}",
            secret,
            ["no `USER:HASH` in line 1", "htpasswd"],
        ),
        (
            "a.test",
            "    ports: ['8443:1']",
            ["routes need host port 8443", "orc route set"],
        ),
    ] {
        up(routes, rest).exits(1).says(texts[0]).says(texts[1]);
    }
    let mut taken = spawn(
        &machine,
        "/usr/bin/python3 -m http.server 8080 2>requests & read _; kill $!; wait",
    );
    eventually("it listens", || {
        curl(&machine, "localhost:8080").ends_with("200")
    });
    up("a.localhost", "")
        .exits(1)
        .says("routes need port 8080, which is already used by `python3`");
    assert_eq!(machine.run("ls -q").ok(), "");
    taken.wait().unwrap();

    up("'a.localhost:81'", "").ok();
    eventually("the wrong port is named", || {
        route(&machine, "a.localhost")["Problem"] == "`web` does not listen on port 81, but on 80"
    });
    up("a.test/api", "").ok();
    machine
        .run("up -d --wait")
        .exits(0)
        .says("no public certificate authority issues certificates");
    machine
        .run("why")
        .says("routes have problems")
        .says("https://a.test:8443/api: no certificate");
    machine
        .run("-p blog up -d")
        .exits(1)
        .says("`a.test/api` belongs to service `web` of stack `shop`");
    machine.file(
        "other.yaml",
        "services: {web: {image: orc/demo, ports: ['8080:80']}}",
    );
    machine
        .run("-f other.yaml up -d")
        .exits(1)
        .says("already published by the proxy for `x-routes`");
    machine
        .run("route set --constraint color==red")
        .exits(1)
        .says("is not `KEY==VALUE`");
    machine
        .run("route set --http-port 8443")
        .exits(1)
        .says("two different ports");
    machine.run("run --rm -T web demo echo a").ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow: runs alone, because it limits a time"]
fn requests_wait_for_a_single_replica_and_decide_the_number_of_replicas() {
    let machine = machine("routes-single");
    let file = |version: u32, deploy: &str| {
        format!(
            "services:
  web: {WEB}
    volumes: ['data:/data']
    environment: {{VERSION: {version}}}
    deploy: {{{deploy}}}
    x-routes: [localhost]
volumes: {{data: }}"
        )
    };
    machine.compose(&file(1, "")).run("up -d --wait").ok();
    let _alone = alone();
    let wrk = Wrk::start(&machine, "http://localhost:8080/");
    machine.compose(&file(2, "")).run("up -d --wait").ok();
    machine.run("restart").ok();
    machine
        .compose(
            &file(3, "")
                .replace("orc/demo", "localhost:1/missing")
                .replace("[localhost]", "[a.localhost]"),
        )
        .run("up -d")
        .exits(1);
    machine
        .compose(&file(
            2,
            "x-autoscale: {metric: requests, target: 10, max: 2}",
        ))
        .run("up -d --wait")
        .ok();
    eventually("it grows", || {
        machine
            .run("why")
            .stdout
            .contains("web has 2 replicas: requests is")
    });
    wrk.has_no_failures();
}

#[test]
fn a_restricted_source_gets_only_its_domains() {
    let machine = machine("routes-restricted");
    let server = GitServer::local(&machine);
    let file = |host: &str| format!("name: guest\nservices:\n  web: {WEB}\n    x-routes: [{host}]");
    server.push(&file("a.guest.localhost"), "Start");
    let add = machine.run(&format!(
        "git add {} --restricted --interval 1h",
        server.url
    ));
    add.exits(1)
        .says("`orc git grant infra domain:a.guest.localhost`");
    machine.run("git grant infra domain:guest.localhost").ok();
    eventually("it is served", || {
        curl(&machine, "a.guest.localhost:8080").ends_with("200")
    });
    server.push(&file("otherguest.localhost"), "Take another name");
    machine
        .run("git sync")
        .exits(1)
        .says("does not own domain `otherguest.localhost`");
    expect(&machine, "a.guest.localhost:8080", &["hello from"]);
}

#[test]
fn a_user_without_further_ids_gets_other_ports_without_any_set_up() {
    let machine = Machine::for_user("routes-user");
    machine.shell(": >/etc/subuid").ok();
    machine.compose(&format!(
        "services:\n  web: {WEB}\n    x-routes: [shop.localhost]"
    ));
    machine
        .run("up -d --wait")
        .exits(0)
        .says("routes use the ports 8080 and 8443")
        .says("http://shop.localhost:8080");
    for host in ["shop.localhost", "web.work.localhost"] {
        expect(&machine, &format!("{host}:8080"), &["hello from"]);
        expect(&machine, &format!("-4 {host}:8080"), &["hello from"]);
    }
    machine
        .run("route set --http-port 80")
        .exits(1)
        .says("ip_unprivileged_port_start=80");
    machine.leaves_nothing();
}
