//! Tests how the proxy explains its own errors.

use super::support::*;
use crate::limits::Limits;

#[tokio::test]
async fn a_broken_response_is_logged_and_counted_until_its_replica_leaves() {
    let service = Service::new();
    let mut proxy = Proxy::to(service.port, LIMITS).await;
    for _ in 0..3 {
        let mut client = proxy.send("POST /").await;
        service.accept().await.head().await;
        assert_has(&client.message().await, &[" 502 ", "!web-1"]);
    }
    let expect = r#"error route="app" status="502" replica="web-1" cause="the service has not sent a valid response: connection closed"#;
    assert_has(&proxy.process.log.until("\n").await, &[expect]);
    let recent = proxy.link.counters().await.unwrap()["app"]
        .failures
        .clone()
        .unwrap();
    assert_eq!(
        (recent.count, recent.status, &*recent.replica),
        (3, 502, "web-1")
    );

    proxy.set_ready("web", false).await;
    assert_eq!(proxy.link.counters().await.unwrap()["app"].failures, None);
}

#[tokio::test]
async fn the_access_log_names_the_replica_that_refuses_connections() {
    let (_socket, port) = refusing();
    let limits = Limits {
        hold: SHORT,
        ..LIMITS
    };
    let mut proxy = Proxy::to(port, limits).await;
    proxy.table.settings.access_log = true;
    proxy.apply().await;
    proxy.ask("GET /").await;
    for start in ["error ", "client="] {
        let line = proxy.process.log.until("\n").await;
        assert_has(&line, &[start, r#"replica="web-1""#, "Connection refused"]);
    }
}

#[tokio::test]
async fn a_stalled_upload_is_the_fault_of_its_client() {
    let service = Service::new();
    let mut proxy = Proxy::to(service.port, ATTENTIVE).await;
    let mut client = proxy.send("POST /|content-length: 1").await;
    let mut backend = service.accept().await;
    backend.head().await;
    proxy.end_silence().await;
    assert_has(&client.message().await, &[" 408 "]);
    assert_eq!(proxy.link.counters().await.unwrap()["app"].failures, None);
}

#[tokio::test]
async fn a_service_without_tls_fails_its_requests_at_once() {
    let service = Service::new();
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let route = serde_json::json!({"action": to(service.port, "https")});
    proxy.route("app", route).await;
    let (mut client, mut backend) = (proxy.send("GET /").await, service.accept().await);
    backend.write(OK).await;
    assert_has(&client.message().await, &[" 502 ", "TLS handshake"]);
}
