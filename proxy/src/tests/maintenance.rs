//! Tests maintenance mode, error pages and stopped services.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::net::UnixStream;

use super::support::*;
use crate::limits::Limits;
use crate::{Link, Table};

const BROWSER: &str = "GET /|accept: text/html,*/*;q=0.8";
/// A request that waited would outlast the test.
const PATIENT: Limits = Limits {
    hold: std::time::Duration::from_secs(600),
    ..LIMITS
};

/// Starts a proxy whose route `app` belongs to the stack `shop`. Its peers may name a client with `X-Forwarded-For`.
async fn shop(port: u16, mut route: Value) -> Proxy {
    let mut proxy = Proxy::start(limited(PATIENT)).await;
    proxy.table.settings.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    (route["action"], route["maintenance"]) = (to(port, "http1"), "shop".into());
    proxy.route("app", route).await;
    proxy
}

async fn begin(proxy: &mut Proxy, mode: Value) {
    let mode = Arc::new(serde_json::from_value(mode).unwrap());
    proxy.table.maintenance.insert("shop".into(), mode);
    proxy.apply().await;
}

#[tokio::test]
async fn visitors_get_the_message_in_their_format_and_count_as_nothing() {
    let headers = json!({"cache-control": "max-age=60", "content-type": "a/b", "x-own": "1"});
    let mut proxy = shop(echo("app"), json!({"response_headers": headers})).await;
    let mode = json!({"message": "<b>\"Soon\" {{title}}", "retry_after_seconds": 90});
    begin(&mut proxy, mode).await;
    let common = [
        " 503 ",
        "retry-after: 90",
        "cache-control: no-store",
        "x-own: 1",
        "!a/b",
    ];
    for (request, expect) in [
        (
            BROWSER,
            &[
                "text/html",
                "<h1>Down for maintenance",
                "&lt;b&gt;&quot;Soon&quot; {{title}}",
            ][..],
        ),
        (
            "GET /|accept: application/json, */*",
            &["application/json", r#""message":"<b>\"Soon\" {{title}}""#],
        ),
        ("GET /|accept: */*", &["text/plain", "\r\n\r\n<b>\"Soon\""]),
        ("POST /", &["text/plain"]),
        (UPGRADE, &["!upgrade"]),
    ] {
        let response = proxy.ask(request).await;
        assert_has(&response, &common);
        assert_has(&response, expect);
    }
    let head = http::Request::head("http://app.localhost/").header("accept", "text/html");
    assert_eq!(proxy.h2c().await.ask(head).await, "503 ");
    assert!(proxy.link.counters().await.unwrap().is_empty());

    proxy.table.maintenance.clear();
    proxy.apply().await;
    assert_has(&proxy.ask(BROWSER).await, &["app got", "!retry-after"]);
    assert_eq!(
        proxy.link.counters().await.unwrap()["app"].statuses,
        [0, 1, 0, 0, 0]
    );
}

#[tokio::test]
async fn allowed_clients_challenges_preflights_and_other_stacks_get_through() {
    let port = echo("app");
    let allow = json!(["192.0.2.0/24", "2001:db8::/32"]);
    let route = json!({"allow": allow, "options": {"cors": {"origins": ["*"]}}});
    let mut proxy = shop(port, route).await;
    let blog = json!({"path": "/blog", "action": to(port, "http1")});
    proxy.route("blog", blog).await;
    proxy
        .table
        .challenges
        .insert("token".into(), "proof".into());
    let allow = ["192.0.2.0/30", "2001:db8:1::/48", "198.51.100.1/32"];
    begin(&mut proxy, json!({"allow": allow})).await;
    for (request, client, expect) in [
        ("GET /", "192.0.2.1", "app got"),
        ("GET /", "::ffff:192.0.2.1", "app got"),
        ("GET /", "2001:db8:1::7", "app got"),
        ("GET /", "2001:db8:2::7", "undergoing maintenance"),
        ("GET /", "192.0.2.1, 192.0.2.9", " 503 "),
        // The route's own list still applies.
        ("GET /", "198.51.100.1", " 403 "),
        ("GET /blog/a", "192.0.2.9", "app got"),
        (
            "GET /.well-known/acme-challenge/token",
            "192.0.2.9",
            "proof",
        ),
        ("GET /|origin: http://a", "192.0.2.9", "allow-origin: *"),
        (
            "OPTIONS /|origin: http://a|access-control-request-method: PUT",
            "192.0.2.9",
            " 204 ",
        ),
    ] {
        let request = format!("{request}|x-forwarded-for: {client}");
        assert_has(&proxy.ask(&request).await, &[expect]);
    }

    proxy.table.settings.trusted_proxies.clear();
    proxy.apply().await;
    let claim = proxy.ask("GET /|x-forwarded-for: 192.0.2.1").await;
    assert_has(&claim, &["!app got"]);
}

#[tokio::test]
async fn only_the_websockets_of_visitors_are_closed() {
    let service = Service::new();
    let mut proxy = shop(service.port, json!({})).await;
    let (mut client, mut backend) = websocket(&proxy, &service).await;
    begin(&mut proxy, json!({"allow": ["127.0.0.1/32"]})).await;
    client.write("still open").await;
    backend.until("still open").await;
    begin(&mut proxy, json!({})).await;
    client.closed().await;
    backend.closed().await;
}

#[tokio::test]
async fn a_waiting_request_ends_when_maintenance_begins_or_its_service_is_stopped() {
    let mut proxy = shop(echo("app"), json!({})).await;
    proxy.set_ready("web", false).await;
    let mut waiting = proxy.send("GET /").await;
    proxy.arrived(1).await;
    proxy.table.stopped.insert("web".into());
    proxy.apply().await;
    assert_has(
        &waiting.message().await,
        &[" 503 ", "the service is stopped\n"],
    );
    let page = [
        " 503 ",
        "<h1>Service Unavailable",
        ">The service is stopped.<",
        "no-store",
    ];
    assert_has(&proxy.ask(BROWSER).await, &page);

    proxy.table.stopped.clear();
    proxy.apply().await;
    let mut waiting = proxy.send("GET /").await;
    proxy.arrived(3).await;
    // One table brings both the mode and a replica.
    proxy
        .table
        .maintenance
        .insert("shop".into(), Arc::default());
    proxy.set_ready("web", true).await;
    assert_has(&waiting.message().await, &["undergoing maintenance"]);
}

#[tokio::test]
async fn a_stopped_login_service_answers_at_once_and_maintenance_needs_none() {
    let login = json!({"service": "sso", "port": 1, "path": "/", "headers": []});
    let mut proxy = shop(echo("app"), json!({"auth": {"forward": login}})).await;
    begin(&mut proxy, json!({"allow": ["192.0.2.1/32"]})).await;
    assert_has(&proxy.ask("GET /").await, &["undergoing maintenance"]);
    proxy.table.stopped.insert("sso".into());
    proxy.apply().await;
    let allowed = proxy.ask("GET /|x-forwarded-for: 192.0.2.1").await;
    assert_has(&allowed, &["the service is stopped"]);
}

#[tokio::test]
async fn a_page_replaces_the_errors_of_the_proxy_but_not_those_of_the_service() {
    let service = Service::new();
    let route = json!({"page": "own", "options": {"max_body_bytes": 1}});
    let mut proxy = shop(service.port, route).await;
    let too_large = "POST /|content-length: 2|accept: */*";
    assert_has(&proxy.ask(too_large).await, &[" 413 ", "text/plain"]);
    let page = "<p>{{status}} {{title}}: {{message}}";
    proxy.table.pages.insert("own".into(), page.into());
    proxy.apply().await;
    let expect = "<p>413 Payload Too Large: The request&#39;s body is too large;";
    assert_has(
        &proxy.ask(too_large).await,
        &[expect, "text/html", "no-store"],
    );
    let image = "POST /|content-length: 2|accept: image/png,*/*;q=0.8";
    assert_has(&proxy.ask(image).await, &["text/plain", "!<p>"]);

    let (mut client, mut backend) = (proxy.send(BROWSER).await, service.accept().await);
    backend.head().await;
    backend
        .write("HTTP/1.1 503 \r\ncontent-length: 3\r\n\r\napp")
        .await;
    assert_has(&client.message().await, &["\r\n\r\napp", "!no-store"]);

    begin(&mut proxy, json!({"message": "soon"})).await;
    assert_has(
        &proxy.ask(BROWSER).await,
        &["<p>503 Down for maintenance: soon"],
    );
}

#[tokio::test]
async fn a_proxy_with_version_2_keeps_visitors_away_with_its_address_list() {
    let (near, far) = UnixStream::pair().unwrap();
    let mut proxy = Wire::new(far);
    proxy.write("{\"version\":2}\n").await;
    let mut link = Link::accept(near).await.unwrap();
    proxy.until("\n").await;
    let table: Table = serde_json::from_value(json!({
        "routes": {
            "closed": {"maintenance": "shop"},
            "narrow": {"maintenance": "shop", "allow": ["10.1.0.0/16", "192.0.2.0/24"]},
            "open": {"page": "own"},
        },
        "maintenance": {"shop": {"allow": ["10.0.0.0/8"]}},
        "pages": {"own": "<p>"},
        "stopped": ["web"],
    }))
    .unwrap();
    let sent = tokio::select! {
        _ = link.apply(&table) => unreachable!(),
        line = proxy.until("\n") => line,
    };
    assert_has(&sent, &["!maintenance", "!page", "!stopped"]);
    let routes = &serde_json::from_str::<Value>(&sent).unwrap()["table"]["routes"];
    let allowed = ["closed", "narrow", "open"].map(|id| &routes[id]["allow"]);
    assert_eq!(
        json!(allowed),
        json!([["10.0.0.0/8"], ["10.1.0.0/16"], null])
    );
}
