//! Tests the optional features of a route.

use serde_json::{Value, json};

use super::support::*;
use crate::limits::Limits;

async fn with(options: Value, port: u16) -> Proxy {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let route = json!({"options": options, "action": to(port, "http1")});
    assert_eq!(proxy.route("app", route).await, []);
    proxy
}

#[tokio::test]
async fn a_route_without_tls_serves_plain_http() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let route = json!({"host": "nas.lan", "options": {"is_plain": true}, "action": to(echo("nas"), "http1")});
    proxy.route("nas", route).await;
    assert_has(&proxy.ask("GET /|host: nas.lan").await, &["nas got"]);
}

#[tokio::test]
async fn the_redirect_of_an_exact_path_keeps_only_the_query() {
    let mut proxy = Proxy::to(echo("app"), LIMITS).await;
    let route =
        json!({"path": "/admin", "options": {"is_exact": true}, "action": {"redirect": "/admin/"}});
    assert_eq!(proxy.route("admin", route).await, []);
    assert_has(
        &proxy.ask("GET /admin?a").await,
        &["location: /admin/?a\r\n"],
    );
    assert_has(&proxy.ask("GET /admin/").await, &["app got"]);
}

#[tokio::test]
async fn a_body_beyond_the_limit_never_arrives_whole() {
    let service = Service::new();
    let proxy = with(json!({"max_body_bytes": 4}), service.port).await;
    let large = 8 << 20;
    let mut client = proxy.send(&format!("POST /|content-length: {large}")).await;
    client.write(&"a".repeat(large)).await;
    assert_has(&client.message().await, &[" 413 ", "the limit is 4 bytes"]);

    let mut client = proxy.send("POST /|content-length: 4").await;
    client.write("four").await;
    let mut backend = service.accept().await;
    backend.answer().await;
    assert_has(&client.message().await, &[" 200 "]);

    client
        .write(&(request("POST /|transfer-encoding: chunked") + "4\r\nfour\r\n"))
        .await;
    backend.until("four\r\n").await;
    client.write("1\r\n!\r\n0\r\n\r\n").await;
    assert_has(&client.message().await, &[" 413 ", "the limit is 4 bytes"]);
    backend.closed().await;
}

#[tokio::test]
async fn a_cookie_keeps_a_client_with_its_replica_while_that_is_ready() {
    let target = |service: &'static str| json!({"service": service, "port": echo(service), "protocol": "http1", "share": 1});
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy.set_ready("other", true).await;
    let action = json!({"forward": [target("web"), target("other")]});
    proxy
        .route(
            "app",
            json!({"options": {"is_sticky": true}, "action": action}),
        )
        .await;
    let first = proxy.ask("GET /").await;
    assert_has(&first, &["web got", "HttpOnly", "!Secure"]);
    let cookie = first
        .split_once("set-cookie: ")
        .unwrap()
        .1
        .split_once(';')
        .unwrap()
        .0;
    let again = format!("GET /|cookie: a=b; {cookie}");
    for _ in 0..5 {
        assert_has(&proxy.ask(&again).await, &["web got", "!set-cookie"]);
    }
    proxy.set_ready("web", false).await;
    assert_has(&proxy.ask(&again).await, &["other got", "set-cookie"]);
}

#[tokio::test]
async fn scripts_on_a_listed_origin_keep_their_replica_and_see_when_to_retry() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy.table.settings.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    let request = "GET /|origin: https://a.test|x-forwarded-proto: https";
    let limit = json!({"requests": 1, "period": {"secs": 60, "nanos": 0}, "burst": 2});
    for (credentials, expect) in [(false, "SameSite=Lax"), (true, "SameSite=None; Secure")] {
        let cors = json!({"origins": ["https://a.test"], "credentials": credentials});
        let options = json!({"is_sticky": true, "cors": cors, "rate_limit": limit});
        proxy
            .route(
                "app",
                json!({"options": options, "action": to(echo("app"), "http1")}),
            )
            .await;
        assert_has(&proxy.ask(request).await, &[expect, "!expose-headers"]);
    }
    assert_has(
        &proxy.ask(request).await,
        &[" 429 ", "expose-headers: retry-after"],
    );
}

#[tokio::test]
async fn a_preflight_needs_no_login_and_only_listed_origins_may_read() {
    let cors = json!({"origins": ["https://a.test"], "credentials": true, "max_age_seconds": 60});
    let auth = json!({"basic": {"ann": bcrypt::hash("secret", 4).unwrap()}});
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy
        .route("app", json!({"options": {"cors": cors}, "auth": auth, "response_headers": {"vary": "Cookie"}}))
        .await;
    let preflight =
        "OPTIONS /|access-control-request-method: PUT|access-control-request-headers: token";
    let allowed = "allow-origin: https://a.test";
    for (request, origin, expect) in [
        (
            preflight,
            "a.test",
            &[
                " 204 ",
                allowed,
                "methods: PUT",
                "headers: token",
                "age: 60",
                "credentials: true",
            ][..],
        ),
        (
            preflight,
            "b.test",
            &[" 204 ", "!allow-origin", "!credentials"],
        ),
        ("GET /", "a.test", &[" 401 ", allowed, "vary: Origin"]),
        (
            "OPTIONS /",
            "a.test.b.test",
            &[" 401 ", "!allow-origin", "vary: Origin"],
        ),
    ] {
        let request = format!("{request}|origin: https://{origin}");
        assert_has(&proxy.ask(&request).await, expect);
    }
}

#[tokio::test]
async fn a_client_beyond_its_rate_learns_when_to_retry() {
    let limit = json!({"requests": 1, "period": {"secs": 3_600, "nanos": 0}, "burst": 2});
    let mut proxy = Proxy::start(limited(Limits {
        workers: 2,
        ..LIMITS
    }))
    .await;
    let mut route = json!({"path": "/login", "options": {"rate_limit": limit}, "action": to(echo("app"), "http1")});
    proxy.route("app", route.clone()).await;
    for _ in 0..2 {
        assert_has(&proxy.ask("GET /login").await, &["app got"]);
    }
    // Neither another setting nor an invented address gives the client new requests.
    route["response_headers"] = json!({"a": "b"});
    proxy.route("app", route).await;
    for request in ["GET /login", "GET /login|x-forwarded-for: 192.0.2.1"] {
        assert_has(
            &proxy.ask(request).await,
            &[" 429 ", "retry-after: 3", "1 in 3600s, and 2 at once"],
        );
    }
    // Neither does another spelling of the path.
    let open = json!({"action": to(echo("open"), "http1")});
    proxy.route("open", open).await;
    assert_has(&proxy.ask("GET /Login").await, &[" 400 "]);
}

#[tokio::test]
async fn the_login_service_sees_the_path_before_its_rewrite() {
    let (login, mut proxy) = (Service::new(), Proxy::start(limited(LIMITS)).await);
    let rewrites = json!([
        {"pattern": "^/a/(.*)", "to": "/b/${1}", "redirect_status": null},
        {"pattern": "^/c$", "to": "/d", "redirect_status": 302},
    ]);
    let auth =
        json!({"forward": {"service": "web", "port": login.port, "path": "/", "headers": []}});
    let action = to(echo("app"), "http1");
    let route = json!({"options": {"rewrites": rewrites}, "auth": auth, "action": action});
    assert_eq!(proxy.route("app", route).await, []);

    let mut client = proxy.send("GET /a/x?q").await;
    let mut login = login.accept().await;
    assert_has(&login.answer().await, &["x-forwarded-uri: /a/x?q"]);
    assert_has(&client.message().await, &["app got GET /b/x?q "]);
    client.write(&request("GET /c")).await;
    login.answer().await;
    assert_has(&client.message().await, &[" 302 ", "location: /d\r\n"]);
}
