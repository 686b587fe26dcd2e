//! Tests the proxy behind load balancers and routers.

use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::support::*;

const LINE: &[u8] = b"PROXY TCP4 192.0.2.7 192.0.2.1 1 80\r\n";

/// Returns a header of version 2 from 192.0.2.8, with one extension.
fn block(command: u8) -> Vec<u8> {
    let addresses = [192, 0, 2, 8, 192, 0, 2, 1, 0, 1, 0, 80, 4, 0, 1, 0];
    [
        &b"\r\n\r\n\0\r\nQUIT\n"[..],
        &[command, 0x11, 0, 16],
        &addresses,
    ]
    .concat()
}

async fn send_after(header: &[u8], address: std::net::SocketAddr) -> Wire {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let bytes = [header, request("GET /").as_bytes()].concat();
    stream.write_all(&bytes).await.unwrap();
    Wire::new(stream)
}

async fn expect_headers_from(proxy: &mut Proxy, subnet: &str) {
    proxy.table.settings.front.proxy_protocol = vec![subnet.parse().unwrap()];
    proxy.apply().await;
}

#[tokio::test]
async fn only_a_listed_load_balancer_names_its_clients() {
    let mut proxy = Proxy::to(echo("app"), LIMITS).await;
    let http = proxy.process.http;
    expect_headers_from(&mut proxy, "10.0.0.0/8").await;
    assert_has(&send_after(LINE, http).await.head().await, &[" 400 "]);

    expect_headers_from(&mut proxy, "127.0.0.0/8").await;
    for (header, client) in [
        (LINE.to_vec(), "192.0.2.7"),
        (block(0x21), "192.0.2.8"),
        (block(0x20), "127.0.0.1"),
    ] {
        let response = send_after(&header, http).await.message().await;
        assert_has(&response, &[&format!("> x-forwarded-for: {client}\n")]);
    }
}

#[tokio::test]
async fn a_header_from_an_unlisted_address_is_logged() {
    for (header, is_https) in [(LINE.to_vec(), false), (block(0x21), true)] {
        let mut proxy = Proxy::to(echo("app"), LIMITS).await;
        let (http, https) = (proxy.process.http, proxy.process.https);
        let _client = send_after(&header, if is_https { https } else { http }).await;
        let expect = [r#"peer="127.0.0.1""#, "`--proxy-protocol` does not list"];
        assert_has(&proxy.process.log.until("\n").await, &expect);
    }
}

#[tokio::test]
async fn a_malformed_header_closes_only_its_connection() {
    let mut proxy = Proxy::to(echo("app"), LIMITS).await;
    let http = proxy.process.http;
    expect_headers_from(&mut proxy, "127.0.0.0/8").await;
    let mut good = send_after(LINE, http).await;
    good.message().await;
    let endless = format!("PROXY TCP4 {}", "1".repeat(200));
    let oversized = [&block(0x21)[..14], &[0xff; 2]].concat();
    for header in [
        b"",
        &LINE[..20],
        endless.as_bytes(),
        &block(0x31),
        &oversized,
    ] {
        send_after(header, http).await.closed().await;
    }
    let expect = [r#"peer="127.0.0.1""#, "does not begin with a PROXY header"];
    assert_has(&proxy.process.log.until("\n").await, &expect);
    good.write(&request("GET /")).await;
    assert_has(&good.message().await, &["app got"]);
}

#[tokio::test]
async fn health_checks_pass_until_the_proxy_stops() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let health = proxy.process.health;
    expect_headers_from(&mut proxy, "127.0.0.0/8").await;
    assert_has(
        &send_after(&block(0x20), health).await.message().await,
        &[" 200 "],
    );
    let mut check = send_after(b"", health).await;
    assert_has(&check.message().await, &[" 200 "]);

    proxy.process.stop.take();
    soon(async { while TcpStream::connect(proxy.process.https).await.is_ok() {} }).await;
    assert!(TcpStream::connect(health).await.is_err());
    check.write(&request("GET /")).await;
    assert_has(&check.message().await, &[" 503 "]);
}

#[tokio::test]
async fn a_visitor_of_port_80_is_sent_to_port_443_behind_a_router() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy.table.settings.https_port = Some(8443);
    proxy.table.settings.front.forwards_standard_ports = true;
    proxy.route("shop", json!({"host": "shop.test"})).await;
    for (host, location) in [
        ("shop.test", "shop.test"),
        ("shop.test:8080", "shop.test:8443"),
    ] {
        let response = proxy.ask(&format!("GET /a|host: {host}")).await;
        assert_has(&response, &[&format!("location: https://{location}/a")]);
    }
}

#[tokio::test]
async fn the_scheme_of_a_secure_websocket_counts_as_https() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    proxy.table.settings.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    let route = json!({"host": "shop.test", "action": to(echo("shop"), "http1")});
    proxy.route("shop", route).await;
    let response = proxy
        .ask("GET /|host: shop.test|x-forwarded-proto: wss")
        .await;
    assert_has(&response, &["> x-forwarded-proto: https"]);
}

#[tokio::test]
async fn the_table_sets_the_timeouts() {
    let service = Service::new();
    let mut proxy = Proxy::to(service.port, LIMITS).await;
    let front = &mut proxy.table.settings.front;
    (front.idle_timeout, front.websocket_timeout) = (Some(SHORT), Some(SHORT));
    proxy.apply().await;
    let (mut socket, _backend) = websocket_with(&proxy, &service, "").await;
    socket.closed().await;
    let mut idle = proxy.send("GET /|host: other").await;
    idle.message().await;
    idle.closed().await;

    proxy.table.settings.front.request_timeout = Some(SHORT);
    proxy.apply().await;
    let (mut client, _backend) = (proxy.send("GET /").await, service.accept().await);
    assert_has(&client.message().await, &[" 504 "]);
}
