//! The way of options and settings to the proxy, and of its errors to the user.

use super::clients::Wrk;
use super::{WEB, curl, expect, route};
use crate::support::{Machine, eventually};

#[test]
fn options_reach_the_proxy_and_its_errors_reach_why() {
    let machine = Machine::new("routes-options");
    machine
        .run("route set --http-port 8080 --https-port 8443 --public-https-port 9443 --health-port 8081")
        .ok();
    machine.compose(&format!(
        "name: shop
services:
  web: {WEB}
    x-routes:
      - {{host: nas.lan, tls: false, sticky: true, max_body_size: 1, cors: {{origins: ['*']}}}}
      - {{host: nas.lan, tls: false, exact: true, path: /old, redirect: /new}}
      - host: more.lan
        tls: false
        compress: true
        rewrite: [{{from: '^/old/(.*)', redirect: /new/$1, status: 302}}]
      - {{host: slow.lan, tls: false, rate_limit: {{requests: 1, period: 1h}}}}
      - secure.lan
  grpc:
    image: orc/demo
    command: demo health 9000
    x-routes: [grpc.localhost:9000]"
    ));
    machine.run("up -d --wait").says("http://nas.lan:8080").ok();
    assert_eq!(route(&machine, "nas.lan")["Certificate"], "");
    let ask = |host: &str, rest: &str| format!("-H 'Host: {host}' 127.0.0.1:8080{rest}");
    for (arguments, texts) in [
        (
            ask("nas.lan", ""),
            &["hello from", "set-cookie", "allow-origin: *"][..],
        ),
        (ask("nas.lan", " -d long"), &[" 413 "]),
        (ask("nas.lan", "/old?a"), &["location: /new?a"]),
        (ask("more.lan", "/old/a"), &[" 302 ", "location: /new/a"]),
        (ask("slow.lan", ""), &["hello from"]),
        (ask("slow.lan", ""), &[" 429 ", "retry-after"]),
        (
            ask("secure.lan", ""),
            &["location: https://secure.lan:9443/"],
        ),
        ("127.0.0.1:8081".to_owned(), &["ok\n200"]),
    ] {
        expect(&machine, &arguments, texts);
    }

    // This service speaks only HTTP/2.
    eventually("the failures are a problem", || {
        curl(&machine, "grpc.localhost:8080");
        let why = machine.run("why").to_string();
        why.contains("requests to `shop-grpc-1` keep failing with status 502")
    });
    machine
        .run("route logs")
        .says(r#"error route="grpc.localhost" status="502" replica="shop-grpc-1""#);

    machine.run("route set --subnet 172.29.0.0/24").ok();
    eventually("the proxy serves from its new subnet", || {
        let network = machine.run("network inspect orc.routes_default");
        network.stdout.contains("172.29.0.1")
            && curl(&machine, &ask("nas.lan", "")).contains("hello from")
    });
    machine.leaves_nothing();
}

#[test]
fn no_request_fails_while_a_host_moves_to_another_stack() {
    let machine = Machine::new("routes-takeover");
    super::set_hosts(&machine, "127.0.0.1 shop.localhost");
    machine
        .run("route set --http-port 8080 --https-port 8443")
        .ok();
    let up = |stack: &str, more: &str| {
        let route =
            format!("{{host: shop.localhost, headers: {{response: {{Stack: {stack}}}}}, {more}}}");
        let file = format!("name: {stack}\nservices:\n  web: {WEB}\n    x-routes: [{route}]");
        machine.compose(&file).run("up -d --wait")
    };
    up("blue", "").ok();
    let load = Wrk::start(&machine, "http://shop.localhost:8080/");
    up("green", "").exits(1).says("takeover: true");
    up("green", "takeover: true").ok();
    expect(&machine, "shop.localhost:8080", &["stack: green"]);
    machine.run("-p blue down").ok();
    up("green", "").ok();
    eventually("enough requests were sent", || {
        route(&machine, "shop.localhost")["Requests"].as_u64() > Some(50)
    });
    load.has_no_failures();
}
