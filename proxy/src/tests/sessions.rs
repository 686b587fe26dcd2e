//! Tests that open responses and WebSockets end with their login.

use std::time::Duration;

use serde_json::json;

use super::support::*;
use crate::limits::Limits;

const ADMITTED: &str = "204 \r\nremote-user: ann";

async fn reply(login: &mut Wire, answer: &str) {
    let question = login.head().await;
    assert_has(&question, &["cookie: session", "!remote-user", "!proof"]);
    let answer = format!("HTTP/1.1 {answer}\r\ncontent-length: 0\r\n\r\n");
    login.write(&answer).await;
}

#[tokio::test]
async fn an_open_request_ends_when_its_login_is_refused_but_not_when_the_check_fails() {
    let stream = ("GET /", "200 \r\ncontent-length: 99");
    let socket = (UPGRADE, "101 \r\nconnection: upgrade\r\nupgrade: websocket");
    let limits = Limits {
        login_recheck: Duration::from_millis(1),
        ..LIMITS
    };
    let mut proxy = Proxy::start(limited(limits)).await;
    for (request, response) in [stream, socket] {
        for refusal in ["401 ", "403 ", "302 ", "204 ", "204 \r\nremote-user: bob"] {
            let (login, app) = (Service::new(), Service::new());
            let forward = json!({"service": "web", "port": login.port, "path": "/", "headers": ["Remote-User"]});
            let route = json!({
                "auth": {"forward": forward},
                "action": to(app.port, "http1"),
                "request_headers": {"proof": "secret"},
                "rechecks_login": true,
            });
            proxy.route("app", route).await;
            let mut client = proxy.send(&format!("{request}|cookie: session")).await;
            let mut login = login.accept().await;
            reply(&mut login, ADMITTED).await;
            let mut backend = app.accept().await;
            backend.head().await;
            backend.write(&format!("HTTP/1.1 {response}\r\n\r\n")).await;
            client.head().await;

            for answer in ["500 ", "429 ", ADMITTED] {
                reply(&mut login, answer).await;
            }
            backend.write("still open").await;
            client.until("still open").await;
            reply(&mut login, refusal).await;
            client.closed().await;
            backend.closed().await;
        }
    }
}
