//! The way of options and settings to the proxy, and of its errors to the user.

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
