//! Tests which failed pulls are retried, and the advice after those that are not.

use std::net::TcpListener;

use serde_json::json;

use super::pulls::{pull_error, three_layers};
use super::server::{Response, Server};
use super::*;

/// Returns an address that refuses connections.
fn closed_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // Other tests listen only on the first address, so none of them can take this port.
    format!("127.0.0.2:{}", listener.local_addr().unwrap().port())
}

#[test]
fn a_refused_connection_is_retried_once_the_registry_has_answered() {
    let test = TestStore::new();
    let error = pull_error(&test, &format!("{}/app:1", closed_address()));
    assert!(error.ends_with("Connection refused"), "{error}");

    let server = Server::start(three_layers().0, |request, response| {
        let storage = format!("http://{}/", closed_address());
        match request.path.contains("/blobs/") && request.previous < 2 {
            true => Response::status(307).header("location", storage),
            false => response,
        }
    });
    let (image, credentials) = (server.reference("app:1"), Credentials::default());
    test.pull_with(&image, PullPolicy::Missing, &credentials)
        .unwrap();
    assert_eq!(server.requests("/blobs/").len(), 4 * 3);
}

#[test]
fn the_advice_after_a_refusal_depends_on_the_stored_login() {
    let server = Server::start(three_layers().0, |request, _| {
        let challenge = format!("Bearer realm=\"http://{}/token\"", request.headers["host"]);
        let login = request.headers.get("authorization");
        let is_expired = login.is_some_and(|login| login.ends_with("b2xkOm9sZA=="));
        match request.path.starts_with("/token") && !is_expired {
            true => Response::status(200).body(r#"{"token": "a"}"#),
            false => Response::status(401).header("www-authenticate", challenge),
        }
    });
    let (test, image) = (TestStore::new(), server.reference("ngnix:1"));
    let registry = image.split('/').next().unwrap();
    let config = test.dir.path().join("config.json");
    let credentials = Credentials {
        docker_config: Some(config.clone()),
        ..Credentials::default()
    };
    for (login, advice) in [
        ("", "check the image name, or run `orc login"),
        ("bmV3Om5ldw==", "check the image name and the stored login"),
        ("b2xkOm9sZA==", "the stored login was rejected"),
    ] {
        let logins = json!({"auths": {registry: {"auth": login}}});
        std::fs::write(&config, logins.to_string()).unwrap();
        let pulled = test.pull_with(&image, PullPolicy::Missing, &credentials);
        let error = pulled.unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
        assert_eq!(error.contains("orc logout"), !login.is_empty(), "{error}");
    }
}
