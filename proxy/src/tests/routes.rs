//! Tests how requests find their routes and certificates, and what the proxy records about them.

use http::Request;
use serde_json::json;

use super::support::*;
use crate::Problem;

#[tokio::test]
async fn services_get_the_path_that_the_route_has_matched() {
    let mut proxy = Proxy::to(echo("app"), LIMITS).await;
    let api = json!({"path": "/api", "strip_path": true, "action": to(echo("api"), "http1")});
    proxy.route("api", api).await;
    for (request, expect) in [
        ("GET /apis?a=/../b", "app got GET /apis?a=/../b "),
        ("GET /api?a", "api got GET /?a "),
        ("GET /api/a%2Fb//c", "api got GET /a%2Fb//c "),
        ("GET /api/", "> x-forwarded-prefix: /api\n"),
        ("GET /a/%2e%2e/%61pi/b", "api got GET /b "),
        ("GET /api/../a", "app got GET /a "),
        ("GET /|host: APP.localhost.:81", "app got GET / "),
        ("GET http://app.localhost?a|host: b", "app got GET /?a "),
        ("GET http://app.localhost|host: b", "> host: app.localhost"),
        ("GET /api/..%2fa", "400 Bad Request"),
        ("GET /|host: app.localhost|host: b", "400 Bad Request"),
        ("OPTIONS *", "400 Bad Request"),
        ("CONNECT app.localhost:80", "501 Not Implemented"),
        ("GET /|host: other.localhost", "404 Not Found"),
    ] {
        assert_has(&proxy.ask(request).await, &[expect]);
    }
}

#[tokio::test]
async fn plain_http_is_redirected_except_for_challenges() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy.table.settings.https_port = Some(8443);
    proxy.table.challenges.insert("t".into(), "t.key".into());
    let shop = json!({"host": "shop.test", "action": to(echo("shop"), "http1")});
    proxy.route("shop", shop).await;
    let closed = json!({"host": "closed.test", "allow": []});
    proxy.route("closed", closed).await;
    let response = proxy.ask("POST /a?b|host: shop.test:8080").await;
    assert_has(&response, &["308", "location: https://shop.test:8443/a?b"]);
    let challenge = "GET /.well-known/acme-challenge/t|host: closed.test";
    assert!(proxy.ask(challenge).await.ends_with("\r\n\r\nt.key"));

    let relayed = "GET /|host: shop.test|x-forwarded-proto: https";
    assert_has(&proxy.ask(relayed).await, &["308"]);
    proxy.table.settings.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    proxy.table.challenges.clear();
    proxy.apply().await;
    assert_has(&proxy.ask(relayed).await, &["shop got"]);
    assert_has(&proxy.ask(challenge).await, &["403"]);
}

#[tokio::test]
async fn redirects_keep_the_path_and_the_query() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let all = json!({"action": {"redirect": "b.localhost"}});
    proxy.route("all", all).await;
    let old =
        json!({"path": "/old", "strip_path": true, "action": {"redirect": "https://b.test/new/"}});
    proxy.route("old", old).await;
    for (request, location) in [
        (
            "GET /a?b|host: app.localhost:81",
            "http://b.localhost:81/a?b",
        ),
        ("GET //c.test", "http://b.localhost//c.test"),
        ("GET /old/a?b", "https://b.test/new/a?b"),
    ] {
        let location = format!("location: {location}\r\n");
        assert_has(&proxy.ask(request).await, &["308", &location]);
    }
}

#[tokio::test]
async fn routes_set_and_remove_headers() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let route = json!({
        "action": to(echo("app"), "http1"),
        "request_headers": {"A": "new", "b": ""},
        "response_headers": {"c": "new", "server": ""},
    });
    proxy.route("app", route).await;
    let response = proxy.ask("GET /|a: old|a: old|b: old").await;
    assert_has(&response, &["> a: new", "\nc: new", "!old", "!server"]);
}

#[tokio::test]
async fn an_invalid_route_refuses_its_requests_and_harms_no_other() {
    let mut proxy = Proxy::to(echo("app"), LIMITS).await;
    let admin = json!({"path": "/admin", "auth": {"basic": {"ann": "plain"}}});
    let problems = proxy.route("admin", admin).await;
    assert!(matches!(&problems[..], [Problem::Route { id, .. }] if id == "admin"));
    assert_has(&proxy.ask("GET /admin").await, &["500"]);
    assert_has(&proxy.ask("GET /").await, &["app got"]);
    assert_eq!(proxy.apply().await, problems);
}

#[tokio::test]
async fn handshakes_get_the_current_certificate_of_their_name() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy.certify("*.a.test").await;
    for _renewal in 0..2 {
        proxy.certify("www.a.test").await;
        for (name, trusted, is_accepted) in [
            ("www.a.test", "www.a.test", true),
            ("www.a.test", "*.a.test", false),
            ("api.a.test", "*.a.test", true),
        ] {
            let result = proxy.tls(name, trusted, "h2").await;
            assert_eq!(result.is_ok(), is_accepted, "{name} {trusted}");
        }
    }
    for unknown in ["a.test", "127.0.0.1"] {
        let error = proxy.tls(unknown, "*.a.test", "h2").await.unwrap_err();
        assert_has(&error.to_string(), &["received fatal alert"]);
    }
}

#[tokio::test]
async fn each_request_of_a_tls_connection_finds_its_own_route() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy.certify("*.a.test").await;
    let open = json!({"host": "*.a.test", "action": to(echo("open"), "http1")});
    proxy.route("open", open).await;
    let closed = json!({"host": "closed.a.test", "allow": []});
    proxy.route("closed", closed).await;
    let stream = proxy.tls("open.a.test", "*.a.test", "h2").await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let mut client = Http2::open(stream).await;
    let response = client.ask(Request::get("https://open.a.test/")).await;
    assert_has(&response, &["open got", "proto: https", "port: 443"]);
    let response = client.ask(Request::head("https://closed.a.test/")).await;
    assert_eq!(response, "403 ");

    let mut client = Wire::new(proxy.tls("b.a.test", "*.a.test", "http/1.1").await.unwrap());
    for (host, expect) in [("open", "open got"), ("closed", "403")] {
        client
            .write(&request(&format!("GET /|host: {host}.a.test")))
            .await;
        assert_has(&client.message().await, &[expect]);
    }
}

#[tokio::test]
async fn counters_sum_all_workers_and_survive_a_change_of_their_route() {
    let mut proxy = Proxy::to(
        echo("app"),
        crate::limits::Limits {
            workers: 2,
            ..LIMITS
        },
    )
    .await;
    let mut clients = [proxy.send("GET /").await, proxy.send("GET /").await];
    for client in &mut clients {
        client.message().await;
    }
    proxy.route("app", json!({"allow": []})).await;
    proxy.ask("GET /").await;
    let counters = &proxy.link.counters().await.unwrap()["app"];
    assert_eq!((counters.requests, counters.statuses), (3, [0, 2, 0, 1, 0]));
    assert_eq!(counters.latency.iter().sum::<u64>(), 3);
    assert!(!counters.latency_sum.is_zero());
}

#[tokio::test]
async fn the_access_log_has_one_line_for_each_request_while_it_is_on() {
    let service = Service::new();
    let mut proxy = Proxy::to(service.port, LIMITS).await;
    proxy.ask("GET /unlogged|host: b").await;
    proxy.table.settings.access_log = true;
    proxy.apply().await;
    proxy
        .ask("GET /a?secret|host: b|user-agent: \" status=200\t\u{9b}")
        .await;
    let expect = r#"client=127.0.0.1 protocol=HTTP/1.1 method="GET" host="b" path="/a" agent="\" status=200\t\xc2\x9b" route="" status=404 bytes=32 seconds="#;
    assert_has(&proxy.process.log.until("\n").await, &[expect]);

    let (client, mut backend) = (proxy.send("GET /").await, service.accept().await);
    backend.head().await;
    drop(client);
    backend.closed().await;
    let line = proxy.process.log.until("\n").await;
    assert_has(&line, &[r#"route="app" status=499"#]);
}
