//! Tests the link, and the start and the end of a proxy.

use rustix::process::{Signal, getpid, kill_process};
use serde_json::{Value, json};
use tokio::net::{TcpStream, UnixStream};

use super::support::*;
use crate::limits::Limits;
use crate::{Link, Table};

/// A table as version 1 sends it. Later releases must still read this file.
const TABLE_1: &str = include_str!("table-1.json");

#[test]
fn the_json_of_a_table_is_that_of_its_version() {
    let table: Table = serde_json::from_str(TABLE_1).unwrap();
    assert_eq!(
        json!(table),
        serde_json::from_str::<Value>(TABLE_1).unwrap()
    );
    assert_has(&format!("{table:?}"), &["!BEGIN"]);
}

#[tokio::test]
async fn the_proxy_speaks_version_1_and_refuses_what_it_does_not_know() {
    let directory = tempfile::tempdir().unwrap();
    let listener = listen_as_engine(directory.path());
    let process = Process::start(directory.path(), limited(LIMITS));
    let greet = async |version: u32| {
        let mut engine = Wire::new(soon(listener.accept()).await.unwrap().0);
        assert_eq!(engine.until("\n").await, "{\"version\":3}\n");
        engine.write(&format!("{{\"version\":{version}}}\n")).await;
        engine
    };
    greet(4).await.closed().await;
    let mut engine = greet(1).await;
    let change = r#"{"change":{"settings":{},"routes":{"b":null},"services":{},"certificates":{},"challenges":{}}}"#;
    for (request, answer) in [
        (change, r#"{"refused":"a change needs a table"#),
        (
            r#"{"table":{"routes":{"a":{"host":"a","allow":[]},"b":{}}}}"#,
            r#"{"live":[{"route":{"id":"b","reason":"`` is not a host name"}}]}"#,
        ),
        (change, r#"{"live":[]}"#),
        (r#""counters""#, r#"{"counters":{}}"#),
        (
            r#"{"table":{"routes":{"a":{"deny":[]}}}}"#,
            r#"{"refused":"unknown field `deny`"#,
        ),
    ] {
        engine.write(&format!("{request}\n")).await;
        assert_has(&engine.until("\n").await, &[answer]);
    }
    let mut client = process.connect().await;
    client.write(&request("GET /|host: a")).await;
    assert_has(&client.message().await, &[" 403 "]);
}

#[tokio::test]
async fn the_engine_speaks_its_own_version_to_a_newer_proxy() {
    let (near, far) = UnixStream::pair().unwrap();
    let mut proxy = Wire::new(far);
    proxy.write("{\"version\":9,\"more\":1}\n").await;
    let mut link = Link::accept(near).await.unwrap();
    assert_eq!(proxy.until("\n").await, "{\"version\":3}\n");
    // The answer to a cancelled call must not pass for that of the next call.
    tokio::select! {
        _ = link.counters() => unreachable!(),
        _ = proxy.until("\n") => {}
    }
    proxy.write("{\"counters\":{}}\n").await;
    assert!(link.counters().await.is_err());
}

#[tokio::test]
async fn a_proxy_with_version_1_refuses_the_routes_that_it_cannot_serve() {
    let (near, far) = UnixStream::pair().unwrap();
    let mut proxy = Wire::new(far);
    proxy.write("{\"version\":1}\n").await;
    let mut link = Link::accept(near).await.unwrap();
    assert_eq!(proxy.until("\n").await, "{\"version\":1}\n");
    let table = json!({
        "settings": {"front": {"forwards_standard_ports": true}},
        "routes": {"a": {"options": {"max_body_bytes": 1}}, "b": {"action": to(1, "https")}},
        "services": {"web": [{"address": "192.0.2.1", "weight": 1, "replica": {"name": "web-1"}}]},
    });
    let table = serde_json::from_value(table).unwrap();
    let sent = tokio::select! {
        _ = link.apply(&table) => unreachable!(),
        line = proxy.until("\n") => line,
    };
    assert_has(
        &sent,
        &[
            "!front",
            "!options",
            "!replica",
            "!\"https\"",
            "!\"allow\":null",
        ],
    );
}

#[tokio::test]
async fn a_proxy_serves_without_an_engine_and_links_again() {
    let mut proxy = Proxy::to(echo("app"), LIMITS).await;
    let directory = proxy.directory.path().to_owned();
    let listener = listen_as_engine(&directory);
    drop(proxy.link);
    proxy.link = accept_link(&listener).await;
    assert_has(&proxy.ask("GET /").await, &["app got"]);
    proxy.table = Table::default();
    proxy.apply().await;
    assert_has(&proxy.ask("GET /").await, &[" 404 "]);
}

#[tokio::test]
async fn the_ports_open_with_the_first_table() {
    let directory = tempfile::tempdir().unwrap();
    let listener = listen_as_engine(directory.path());
    let http = crate::bind(0).unwrap();
    let address = ("127.0.0.1", http.local_addr().unwrap().port());
    let run = |config, stop| limited(LIMITS)(crate::Config { http, ..config }, stop);
    let _process = Process::start(directory.path(), run);
    let mut link = accept_link(&listener).await;
    assert!(TcpStream::connect(address).await.is_err());
    link.apply(&Table::default()).await.unwrap();
    soon(async { while TcpStream::connect(address).await.is_err() {} }).await;
}

/// Stops a proxy by `stop`, and waits until it refuses connections.
async fn stop_listening(proxy: &mut Proxy) {
    proxy.process.stop.take();
    soon(async { while TcpStream::connect(proxy.process.https).await.is_ok() {} }).await;
}

/// No other test calls `run`, so the signal reaches only this proxy.
#[tokio::test]
async fn sigterm_closes_the_ports_and_lets_open_requests_finish() {
    let service = Service::new();
    let mut proxy = Proxy::start(|config, _| crate::run(config)).await;
    proxy
        .route("app", json!({"action": to(service.port, "http1")}))
        .await;
    let mut idle = proxy.send("GET /|host: other").await;
    idle.message().await;
    proxy.set_ready("web", false).await;
    let mut held = proxy.send("GET /").await;
    proxy.arrived(1).await;

    kill_process(getpid(), Signal::TERM).unwrap();
    stop_listening(&mut proxy).await;
    idle.closed().await;
    proxy.set_ready("web", true).await;
    service.accept().await.answer().await;
    assert_has(&held.message().await, &[" 200 ", "connection: close"]);
    soon(proxy.process.exit).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_request_that_crosses_the_stop_gets_its_response() {
    let mut proxy = Proxy::to(echo("app"), LIMITS).await;
    let mut client = proxy.send("GET /").await;
    client.message().await;
    stop_listening(&mut proxy).await;
    client.write(&request("GET /")).await;
    assert_has(&client.message().await, &["app got", "connection: close"]);
    soon(proxy.process.exit).await.unwrap().unwrap();
}

#[tokio::test]
async fn endless_requests_delay_the_exit_only_up_to_a_limit() {
    let service = Service::new();
    let limits = Limits {
        linger: SHORT,
        stop: SHORT,
        ..LIMITS
    };
    let mut proxy = Proxy::to(service.port, limits).await;
    let (mut client, _backend) = websocket(&proxy, &service).await;
    proxy
        .route("app", json!({"action": to(echo("app"), "h2c")}))
        .await;
    let mut stream = proxy.send("POST /|transfer-encoding: chunked").await;
    stream.until("app got").await;
    proxy.process.stop.take();
    soon(proxy.process.exit).await.unwrap().unwrap();
    client.closed().await;
}
