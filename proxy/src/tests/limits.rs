//! Tests the limits for headers, silence and connections.

use std::time::Instant;

use super::support::*;
use crate::limits::{HEADER_BYTES, Limits};

const QUICK: Limits = Limits {
    linger: SHORT,
    ..LIMITS
};

#[tokio::test]
async fn large_headers_are_refused() {
    let proxy = Proxy::to(echo("app"), LIMITS).await;
    let mut client = proxy.process.connect().await;
    let start = "GET / HTTP/1.1\r\na: ";
    let value = "a".repeat(HEADER_BYTES as usize - start.len());
    client.write(&format!("{start}{value}")).await;
    assert_has(&client.head().await, &[" 431 "]);
}

#[tokio::test]
async fn a_connection_without_a_complete_request_is_closed() {
    let proxy = Proxy::to(
        echo("app"),
        Limits {
            first_request: SHORT,
            ..QUICK
        },
    )
    .await;
    let (mut silent, mut slow) = (proxy.process.connect().await, proxy.process.connect().await);
    let handshake = tokio::net::TcpStream::connect(proxy.process.https).await;
    slow.write("GET / HTTP/1.1\r\nhost").await;
    silent.closed().await;
    slow.closed().await;
    Wire::new(handshake.unwrap()).closed().await;

    let proxy = Proxy::to(
        echo("app"),
        Limits {
            idle: SHORT,
            ..QUICK
        },
    )
    .await;
    let mut client = proxy.process.connect().await;
    client
        .write(&(request("GET /") + "GET / HTTP/1.1\r\nhost"))
        .await;
    client.message().await;
    client.closed().await;
}

#[tokio::test]
async fn silence_ends_requests_streams_and_websockets() {
    let service = Service::new();
    let mut proxy = Proxy::to(service.port, ATTENTIVE).await;
    let (mut client, mut backend) = (proxy.send("GET /").await, service.accept().await);
    backend.head().await;
    proxy.end_silence().await;
    assert_has(&client.message().await, &[" 504 "]);
    backend.closed().await;

    let limits = Limits {
        linger: SHORT,
        ..ATTENTIVE
    };
    let mut proxy = Proxy::to(service.port, limits).await;
    let (mut client, mut backend) = (proxy.send("GET /").await, service.accept().await);
    backend.head().await;
    backend
        .write("HTTP/1.1 200 \r\ncontent-length: 1\r\n\r\n")
        .await;
    assert_has(&client.head().await, &[" 200 "]);
    proxy.end_silence().await;
    client.closed().await;
    backend.closed().await;

    let limits = Limits {
        tunnel_silence: SHORT,
        ..LIMITS
    };
    let proxy = Proxy::to(service.port, limits).await;
    let (mut client, mut backend) = websocket_with(&proxy, &service, "").await;
    client.closed().await;
    backend.closed().await;
}

#[tokio::test]
async fn a_backend_that_has_left_the_table_may_be_silent_only_briefly() {
    let service = Service::new();
    let mut proxy = Proxy::to(
        service.port,
        Limits {
            leaving_silence: SHORT,
            ..LIMITS
        },
    )
    .await;
    let (mut client, _backend) = (proxy.send("GET /").await, service.accept().await);
    proxy.set_ready("web", false).await;
    assert_has(&client.message().await, &[" 504 "]);
}

#[tokio::test]
async fn the_table_says_how_long_a_leaving_backend_may_be_silent() {
    let service = Service::new();
    let limits = Limits {
        leaving_silence: SHORT / 10,
        ..LIMITS
    };
    let mut proxy = Proxy::to(service.port, limits).await;
    let mut backend = proxy.table.services["web"][0].clone();
    backend.replica.stop_time = Some(3 * SHORT);
    proxy.table.services.insert("web".into(), [backend].into());
    proxy.apply().await;
    let (mut client, _backend) = (proxy.send("GET /").await, service.accept().await);
    let started = Instant::now();
    proxy.set_ready("web", false).await;
    assert_has(&client.message().await, &[" 504 "]);
    assert!(started.elapsed() >= 3 * SHORT);
}

#[tokio::test]
async fn a_request_that_makes_progress_outlasts_every_limit() {
    // This test fails if it gets no CPU time for as long as the limit.
    let (service, limit) = (Service::new(), 30 * SHORT);
    let limits = Limits {
        first_request: limit,
        idle: limit,
        silence: limit,
        hold: limit,
        ..QUICK
    };
    let proxy = Proxy::to(service.port, limits).await;
    let mut client = proxy.send("POST /|transfer-encoding: chunked").await;
    let mut backend = service.accept().await;
    let trickle = async |from: &mut Wire, to: &mut Wire| {
        let started = Instant::now();
        while started.elapsed() < limit + 2 * SHORT {
            from.write("1\r\n#\r\n").await;
            to.until("#\r\n").await;
            // The slow pace is what this test is about.
            tokio::time::sleep(SHORT).await;
        }
        from.write("0\r\n\r\n").await;
        to.until("0\r\n\r\n").await;
    };
    trickle(&mut client, &mut backend).await;
    backend
        .write("HTTP/1.1 200 \r\ntransfer-encoding: chunked\r\n\r\n")
        .await;
    trickle(&mut backend, &mut client).await;
}

#[tokio::test]
async fn a_connection_beyond_the_limit_waits_for_its_turn() {
    let mut proxy = Proxy::to(
        echo("app"),
        Limits {
            connections: 1,
            ..LIMITS
        },
    )
    .await;
    let mut first = proxy.send("GET /").await;
    first.message().await;
    let mut second = proxy.send("GET /").await;
    first.write(&request("GET /")).await;
    first.message().await;
    assert_eq!(proxy.link.counters().await.unwrap()["app"].requests, 2);
    drop(first);
    assert_has(&second.message().await, &[" 200 "]);
}
