//! Tests pools, waiting requests and retries, while backends come and go.

use http::Request;
use serde_json::{Value, json};

use super::support::*;
use crate::limits::{Limits, RETRIES, STREAMS};

fn shared(targets: &[(&str, u16, u32)]) -> Value {
    let target = |&(service, port, share): &(&str, u16, u32)| json!({"service": service, "port": port, "protocol": "http1", "share": share});
    json!({"action": {"forward": Vec::from_iter(targets.iter().map(target))}})
}

#[tokio::test]
async fn the_requests_of_one_connection_follow_the_shares() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let route = shared(&[("web", echo("old"), 9), ("web", echo("new"), 1)]);
    proxy.route("app", route).await;
    let (mut client, mut new) = (proxy.process.connect().await, 0);
    for _ in 0..50 {
        client.write(&request("GET /")).await;
        new += u32::from(client.message().await.contains("new got"));
    }
    assert!((4..=6).contains(&new), "{new}");
}

#[tokio::test]
async fn clients_and_tables_share_a_connection_to_the_backend() {
    let service = Service::new();
    let mut proxy = Proxy::to(service.port, LIMITS).await;
    let (mut client, mut backend) = (proxy.send("GET /").await, service.accept().await);
    for (rest, end) in [
        ("content-length: 0\r\n\r\n", "\r\n\r\n"),
        ("content-length: 3\r\n\r\nend", "\nend"),
        (
            "transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
            "\n0\r\n\r\n",
        ),
    ] {
        backend.message().await;
        backend.write(&format!("HTTP/1.1 200 \r\n{rest}")).await;
        client.until(end).await;
        proxy.route("other", json!({"host": "other"})).await;
        client = proxy.send("POST /|content-length: 1").await;
        client.write("a").await;
    }
    backend.answer().await;
}

#[tokio::test]
async fn an_abandoned_response_never_reaches_the_next_client() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    let (mut client, mut backend) = (proxy.send("GET /").await, service.accept().await);
    backend.head().await;
    backend
        .write("HTTP/1.1 200 \r\ncontent-length: 99\r\n\r\nstart")
        .await;
    client.until("start").await;
    drop(client);
    backend.closed().await;
}

#[tokio::test]
async fn unused_connections_close_before_a_service_would_close_them() {
    assert!(Limits::DEFAULT.backend_idle.as_secs() < 5);
    for protocol in ["http1", "h2c"] {
        let service = Service::new();
        let mut proxy = Proxy::start(limited(Limits {
            backend_idle: SHORT,
            ..LIMITS
        }))
        .await;
        proxy
            .route("app", json!({"action": to(service.port, protocol)}))
            .await;
        for _ in 0..2 {
            let (mut client, connection) =
                (proxy.send("GET /").await, service.echo_one("app").await);
            assert_has(&client.message().await, &["app got"]);
            soon(connection).await.unwrap();
        }
    }
}

#[tokio::test]
async fn only_a_request_that_can_be_repeated_takes_a_connection_that_may_be_closing() {
    let service = Service::new();
    let limits = Limits {
        backend_fresh: std::time::Duration::ZERO,
        ..LIMITS
    };
    let proxy = Proxy::to(service.port, limits).await;
    let (mut client, mut first) = (proxy.send("GET /").await, service.accept().await);
    for next in ["GET /", "POST /"] {
        first.answer().await;
        client.message().await;
        client.write(&request(next)).await;
    }
    assert_has(&service.accept().await.answer().await, &["POST /"]);
}

#[tokio::test]
async fn connections_to_a_leaving_backend_close_once_they_are_idle() {
    let service = Service::new();
    let mut proxy = Proxy::to(service.port, LIMITS).await;
    let (mut slow, mut busy) = (proxy.send("GET /").await, service.accept().await);
    let (mut quick, mut idle) = (proxy.send("GET /").await, service.accept().await);
    idle.answer().await;
    quick.message().await;
    proxy.set_ready("web", false).await;
    idle.closed().await;
    busy.answer().await;
    assert_has(&slow.message().await, &[" 200 "]);
    busy.closed().await;
}

#[tokio::test]
async fn a_leaving_http2_backend_finishes_its_streams() {
    let service = Service::new();
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy
        .route("app", json!({"action": to(service.port, "h2c")}))
        .await;
    let mut client = proxy.send("POST /|transfer-encoding: chunked").await;
    let connection = service.echo_one("app").await;
    client.until("app got").await;
    proxy.set_ready("web", false).await;
    client.write("4\r\nlate\r\n0\r\n\r\n").await;
    client.until("late\r\n0\r\n\r\n").await;
    soon(connection).await.unwrap();
}

#[tokio::test]
async fn long_streams_do_not_block_an_http2_backend() {
    let service = Service::new();
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy
        .route("app", json!({"action": to(service.port, "h2c")}))
        .await;
    let (mut client, mut streams) = (proxy.h2c().await, Vec::new());
    for number in 0..STREAMS {
        let (upload, response) = client.start(Request::post("http://app.localhost/"));
        if number == 0 {
            soon(service.echo_one("first")).await;
        }
        streams.push((upload, response.await));
    }
    let mut client = proxy.send("GET /").await;
    soon(service.echo_one("second")).await;
    assert_has(&client.message().await, &["second got"]);
}

#[tokio::test]
async fn requests_wait_for_a_ready_address() {
    let service = Service::new();
    let mut proxy = Proxy::to(
        service.port,
        Limits {
            held_requests: 1,
            ..LIMITS
        },
    )
    .await;
    proxy.set_ready("web", false).await;
    let mut client = proxy.send("POST /|content-length: 4").await;
    client.write("body").await;
    proxy.arrived(1).await;
    assert_has(&proxy.ask("GET /").await, &[" 503 ", "too many"]);
    proxy.set_ready("web", true).await;
    assert_has(&service.accept().await.answer().await, &["\nbody"]);
    assert_has(&client.message().await, &[" 200 "]);

    proxy.set_ready("web", false).await;
    client.write(&request("GET /")).await;
    proxy.arrived(3).await;
    proxy.table.routes.clear();
    proxy.apply().await;
    assert_has(&client.message().await, &[" 404 "]);
}

#[tokio::test]
async fn requests_wait_for_a_replica_that_does_not_listen_yet() {
    let socket = refusing();
    let mut proxy = Proxy::to(socket.1, LIMITS).await;
    let mut client = proxy.send("POST /").await;
    proxy.arrived(1).await;
    Service::at(socket).accept().await.answer().await;
    assert_has(&client.message().await, &[" 200 "]);
}

#[tokio::test]
async fn a_request_that_has_waited_in_vain_learns_why() {
    let (_socket, port) = refusing();
    let mut proxy = Proxy::to(
        port,
        Limits {
            hold: SHORT,
            ..LIMITS
        },
    )
    .await;
    assert_has(&proxy.ask("GET /").await, &[" 502 ", "does not accept"]);
    proxy.set_ready("web", false).await;
    assert_has(&proxy.ask("GET /").await, &[" 503 ", "no ready replica"]);
}

#[tokio::test]
async fn any_request_goes_to_another_backend_after_a_failed_connect() {
    let ((_socket, dead), service) = (refusing(), Service::new());
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let route = shared(&[("web", dead, 99), ("web", service.port, 1)]);
    proxy.route("app", route).await;
    let mut client = proxy.send("POST /|content-length: 4").await;
    client.write("body").await;
    assert_has(&service.accept().await.answer().await, &["\nbody"]);
    assert_has(&client.message().await, &[" 200 "]);
}

#[tokio::test]
async fn only_an_idempotent_request_without_a_body_is_sent_twice() {
    for (head, body, is_repeated) in [
        ("GET /|a: b", "", true),
        ("DELETE /", "", true),
        ("POST /", "", false),
        ("PUT /|content-length: 1", "a", false),
    ] {
        let service = Service::new();
        let proxy = Proxy::to(service.port, LIMITS).await;
        let (mut client, mut reused) = (proxy.send("GET /").await, service.accept().await);
        reused.answer().await;
        client.message().await;
        client.write(&(request(head) + body)).await;
        let first = reused.message().await;
        drop(reused);
        if is_repeated {
            assert_eq!(service.accept().await.answer().await, first);
        }
        let status = if is_repeated { " 200 " } else { " 502 " };
        assert_has(&client.message().await, &[status]);
    }
}

#[tokio::test]
async fn a_request_that_crashes_its_backends_is_not_repeated_forever() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    let mut client = proxy.send("GET /").await;
    for _ in 0..=RETRIES {
        service.accept().await.head().await;
    }
    assert_has(&client.message().await, &[" 502 "]);
}
