//! Tests the compression of responses.

use std::io::Read;

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::json;

use super::support::*;

async fn start() -> (Proxy, Service) {
    let (service, mut proxy) = (Service::new(), Proxy::start(limited(LIMITS)).await);
    let route = json!({"options": {"compresses": true}, "action": to(service.port, "http1")});
    assert_eq!(proxy.route("app", route).await, []);
    (proxy, service)
}

/// Starts a request that accepts a coding. Returns the response, and the service's end of the connection.
async fn exchange(accepted: &str, answer: &str) -> (Proxy, Response<Incoming>, Wire) {
    let (proxy, service) = start().await;
    let request = Request::get("http://app.localhost/").header("accept-encoding", accepted);
    let (_, response) = proxy.h2c().await.start(request);
    let mut backend = service.accept().await;
    backend.head().await;
    let head = "HTTP/1.1 200 OK\r\ncontent-type: text/html\r\netag: \"1\"\r\n";
    backend.write(&format!("{head}{answer}")).await;
    (proxy, response.await, backend)
}

/// Decodes as much as possible. Also returns whether the input was complete.
fn decode(coding: &str, bytes: &[u8]) -> (String, bool) {
    let mut decoder: Box<dyn Read> = match coding {
        "gzip" => Box::new(flate2::read::GzDecoder::new(bytes)),
        _ => Box::new(zstd::Decoder::new(bytes).unwrap()),
    };
    let mut text = Vec::new();
    let is_complete = decoder.read_to_end(&mut text).is_ok();
    (String::from_utf8(text).unwrap(), is_complete)
}

#[tokio::test]
async fn a_page_is_compressed_for_clients_that_accept_it() {
    let page = "text ".repeat(10_000);
    let answer = format!("content-length: {}\r\n\r\n{page}", page.len());
    for coding in ["gzip", "zstd"] {
        let (_proxy, response, _backend) = exchange(coding, &answer).await;
        let (head, body) = response.into_parts();
        assert_eq!(head.headers["content-encoding"], coding);
        assert_eq!(head.headers["etag"], "W/\"1\"");
        assert_eq!(head.headers["vary"], "Accept-Encoding");
        let body = soon(body.collect()).await.unwrap().to_bytes();
        assert!(body.len() < page.len() / 10);
        assert_eq!(decode(coding, &body), (page.clone(), true));
    }

    let (_proxy, response, _backend) = exchange("br", &answer).await;
    assert_eq!(response.headers()["etag"], "\"1\"");
    assert_eq!(response.headers()["vary"], "Accept-Encoding");
    assert_eq!(soon(response.collect()).await.unwrap().to_bytes(), page);
}

#[tokio::test]
async fn each_part_of_a_stream_arrives_at_once_and_a_broken_stream_fails() {
    for coding in ["gzip", "zstd"] {
        let chunked = "transfer-encoding: chunked\r\n\r\n";
        let (_proxy, mut response, mut backend) = exchange(coding, chunked).await;
        let mut received = Vec::new();
        for expected in ["part", "partpart"] {
            backend.write("4\r\npart\r\n").await;
            while decode(coding, &received).0 != expected {
                let frame = soon(response.frame()).await.unwrap().unwrap();
                received.extend(frame.into_data().unwrap());
            }
        }
        drop(backend);
        assert!(soon(response.collect()).await.is_err());
    }
}

#[tokio::test]
async fn small_chunks_that_arrive_together_are_compressed_together() {
    let chunks = "4\r\npart\r\n".repeat(1_000);
    let answer = format!("transfer-encoding: chunked\r\n\r\n{chunks}0\r\n\r\n");
    let (_proxy, response, _backend) = exchange("gzip", &answer).await;
    let body = soon(response.collect()).await.unwrap().to_bytes();
    assert!(body.len() < 1_000, "{} bytes", body.len());
    assert_eq!(decode("gzip", &body), ("part".repeat(1_000), true));
}

#[tokio::test]
async fn a_revalidation_keeps_the_headers_of_the_compressed_copy() {
    let (proxy, service) = start().await;
    let mut client = proxy.send("GET /|if-none-match: W/\"1\"").await;
    let mut backend = service.accept().await;
    backend.head().await;
    backend.write("HTTP/1.1 304 \r\netag: \"1\"\r\n\r\n").await;
    assert_has(&client.head().await, &["etag: W/", "vary: Accept-Encoding"]);
}
