//! Tests the versions of HTTP, streams, trailers and WebSockets.

use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use serde_json::json;

use super::support::*;

#[tokio::test]
async fn http2_becomes_http1_with_one_cookie_and_a_host() {
    let proxy = Proxy::to(echo("app"), LIMITS).await;
    let request = Request::get("http://app.localhost:81/a");
    let request = request.header("cookie", "a=1").header("cookie", "b=2");
    let response = proxy.h2c().await.ask(request).await;
    let expect = [
        "GET /a HTTP/1.1",
        "> cookie: a=1; b=2\n",
        "> host: app.localhost:81\n",
    ];
    assert_has(&response, &expect);
}

#[tokio::test]
async fn http1_becomes_http2_with_an_authority() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy
        .route("app", json!({"action": to(echo("app"), "h2c")}))
        .await;
    let expect = [
        "HTTP/1.1 200",
        "GET http://app.localhost/a?b HTTP/2.0",
        "!> host",
    ];
    assert_has(&proxy.ask("GET /a?b").await, &expect);
}

#[tokio::test]
async fn grpc_streams_both_ways_and_ends_with_trailers() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy
        .route("app", json!({"action": to(echo("app"), "h2c")}))
        .await;
    let call = Request::post("http://app.localhost/a.B/C").header("te", "trailers");
    let mut client = proxy.h2c().await;
    let (mut upload, response) = client.start(call);
    let mut body = response.await.into_body();
    let mut next = async || soon(body.frame()).await.unwrap().unwrap();
    let head = next().await.into_data().unwrap();
    assert_has(str::from_utf8(&head).unwrap(), &["> te: trailers"]);
    for message in ["one", "two"] {
        upload.send_data(message.into()).await.unwrap();
        assert_eq!(next().await.into_data().unwrap(), message);
    }
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 5.into())]);
    upload.send_trailers(trailers.clone()).await.unwrap();
    assert_eq!(next().await.into_trailers().unwrap(), trailers);
}

#[tokio::test]
async fn http1_passes_each_chunk_on_before_the_next_exists() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    // Even a GET may have a body.
    let head = "GET /|transfer-encoding: chunked|te: trailers|expect: 100-continue";
    let (mut client, mut backend) = (proxy.send(head).await, service.accept().await);
    assert_has(&backend.head().await, &["chunked", "!expect"]);
    assert_has(&client.head().await, &["100 Continue"]);
    backend
        .write("HTTP/1.1 200 \r\ntransfer-encoding: chunked\r\ntrailer: sum\r\n\r\n")
        .await;
    client.head().await;
    for _ in 0..2 {
        client.write("2\r\nup\r\n").await;
        backend.until("up\r\n").await;
        backend.write("4\r\ndown\r\n").await;
        client.until("down\r\n").await;
    }
    client.write("0\r\n\r\n").await;
    backend.until("0\r\n\r\n").await;
    backend.write("0\r\nsum: 1\r\n\r\n").await;
    client.until("0\r\nsum: 1\r\n\r\n").await;
}

#[tokio::test]
async fn a_truncated_body_does_not_look_complete() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    let (mut client, mut backend) = (proxy.send("GET /").await, service.accept().await);
    backend.head().await;
    backend
        .write("HTTP/1.1 200 \r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n")
        .await;
    client.until("\r\n1\r\na\r\n").await;
    drop(backend);
    client.closed().await;

    let mut client = proxy.send("POST /|transfer-encoding: chunked").await;
    let mut backend = service.accept().await;
    client.write("1\r\na\r\n").await;
    backend.until("\r\n1\r\na\r\n").await;
    drop(client);
    backend.closed().await;
}

#[tokio::test]
async fn a_request_with_two_lengths_reaches_the_service_with_one() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    let _client = proxy
        .send("POST /|content-length: 3|transfer-encoding: chunked")
        .await;
    let head = service.accept().await.head().await;
    assert_has(&head, &["chunked", "!content-length"]);
}

#[tokio::test]
async fn the_service_does_not_decide_about_the_connection_of_the_client() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    let mut client = proxy.process.connect().await;
    for _ in 0..2 {
        client.write(&request("HEAD /")).await;
        let mut backend = service.accept().await;
        backend.head().await;
        backend
            .write("HTTP/1.0 200 \r\nconnection: close\r\ncontent-length: 7\r\n\r\n")
            .await;
        assert_has(
            &client.head().await,
            &["HTTP/1.1 200", "length: 7", "!close"],
        );
    }
}

#[tokio::test]
async fn a_websocket_survives_any_change_of_the_table() {
    let service = Service::new();
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy
        .route("app", json!({"action": to(service.port, "h2c")}))
        .await;
    let (mut client, mut backend) = websocket(&proxy, &service).await;
    proxy.table = crate::Table::default();
    proxy.apply().await;
    client.write("ping").await;
    backend.until("ping").await;
    backend.write("pong").await;
    drop(backend);
    client.until("pong").await;
    client.closed().await;
}

#[tokio::test]
async fn a_connection_can_switch_to_any_other_protocol() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    let mut client = proxy
        .send("POST /|connection: upgrade|upgrade: chat/2")
        .await;
    let mut backend = service.accept().await;
    assert_has(&backend.head().await, &["upgrade: chat/2"]);
    backend
        .write("HTTP/1.1 101 \r\nconnection: upgrade\r\nupgrade: chat/2\r\n\r\nfirst")
        .await;
    assert_has(&client.until("first").await, &[" 101 ", "upgrade: chat/2"]);
    client.write("second").await;
    backend.until("second").await;
}

#[tokio::test]
async fn a_response_can_have_hundreds_of_headers() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    let (mut client, mut backend) = (proxy.send("GET /").await, service.accept().await);
    backend.head().await;
    let cookies = "set-cookie: a=b\r\n".repeat(300);
    backend
        .write(&format!("HTTP/1.1 204 \r\n{cookies}\r\n"))
        .await;
    assert_eq!(client.head().await.matches("set-cookie").count(), 300);
}

#[tokio::test]
async fn no_connection_switches_to_another_version_of_http() {
    let service = Service::new();
    let proxy = Proxy::to(service.port, LIMITS).await;
    let mut client = proxy
        .send("GET /|connection: upgrade|upgrade: chat, H2C")
        .await;
    let mut backend = service.accept().await;
    assert_has(&backend.head().await, &["!upgrade"]);
    backend
        .write("HTTP/1.1 101 \r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
        .await;
    assert_has(&client.message().await, &[" 502 "]);

    // The first frame of an HTTP/2 server has its settings. Number 8 would offer WebSockets.
    let mut stream = tokio::net::TcpStream::connect(proxy.process.http)
        .await
        .unwrap();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    tokio::io::AsyncWriteExt::write_all(&mut stream, preface)
        .await
        .unwrap();
    let mut frame = [0; 256];
    let length = soon(tokio::io::AsyncReadExt::read(&mut stream, &mut frame))
        .await
        .unwrap();
    let mut settings = frame[..length][9..9 + usize::from(frame[2])].chunks(6);
    assert!(settings.len() > 0 && settings.all(|setting| setting[1] != 8));
}
