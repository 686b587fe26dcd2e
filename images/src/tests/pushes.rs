//! Tests of pushes and logins.

use serde_json::{Value, json};

use super::pulls::three_layers;
use super::server::{Content, Response, Server};
use super::*;

/// Creates an image with a file from a layer that has no archive, as builds do it. Returns its name.
fn build(test: &TestStore, server: &Server, content: &[u8]) -> String {
    skip::unless_privileged();
    let name = server.reference("app:new");
    let empty = test.store.empty_image("amd64").unwrap();
    let files = test.store.open_files(&empty, "build").unwrap();
    files
        .tree
        .unpack(
            Path::new("/"),
            Default::default(),
            layer(&[("file", content)]).as_slice(),
        )
        .unwrap();
    let created = "2026-01-02T03:04:05Z";
    files.commit(&test.store, created, Some(&name)).unwrap();
    name
}

fn push(test: &TestStore, name: &str, credentials: &Credentials) -> Result<Digest> {
    let events = |event| test.events.lock().unwrap().push(event);
    runtime().block_on(test.store.push(name, credentials, events))
}

#[test]
fn a_pushed_image_can_be_pulled_and_is_not_uploaded_again() {
    let server = Server::without_faults(Content::default());
    let test = TestStore::new();
    let name = build(&test, &server, b"content");
    let digest = push(&test, &name, &Credentials::default()).unwrap();
    assert_eq!(
        server.requests("PATCH").len(),
        2,
        "a layer and the configuration"
    );
    assert_eq!(push(&test, &name, &Credentials::default()).unwrap(), digest);
    assert_eq!(server.requests("PATCH").len(), 2);
    assert_eq!(
        test.store.get(&name).unwrap().unwrap().digest,
        Some(digest.to_string())
    );

    let other = TestStore::new();
    let image = other
        .pull(&format!("{}@{digest}", server.reference("app")))
        .unwrap();
    assert_eq!(other.read(&image, 0, "file"), "content");
    assert_eq!(image.id, test.store.get(&name).unwrap().unwrap().id);
    let manifest = server.content.lock().unwrap().manifest_of("new");
    let layer = &manifest["layers"][0]["mediaType"];
    assert_eq!(layer, "application/vnd.oci.image.layer.v1.tar+gzip");
}

#[test]
fn a_manifest_that_is_answered_with_200_counts_only_if_it_can_be_read_back() {
    let registry = Server::start(Content::default(), |request, response| {
        match request.method.as_str() {
            "PUT" => Response::status(200),
            _ => response,
        }
    });
    let no_registry = Server::start(Content::default(), |_, _| Response::status(200));
    let test = TestStore::new();
    let name = build(&test, &no_registry, b"content");
    let error = push(&test, &name, &Credentials::default()).unwrap_err();
    assert!(error.to_string().contains("has not stored"), "{error}");
    assert_eq!(test.store.get(&name).unwrap().unwrap().digest, None);

    let test = TestStore::new();
    let name = build(&test, &registry, b"content");
    push(&test, &name, &Credentials::default()).unwrap();
}

#[test]
fn a_push_continues_after_the_connection_breaks() {
    let server = Server::without_faults(Content::default());
    server.content.lock().unwrap().breaks_at = Some(100_000);
    let test = TestStore::new();
    let name = build(&test, &server, &noise(500_000));
    push(&test, &name, &Credentials::default()).unwrap();
    assert_eq!(test.retries(), 1);
    assert_eq!(
        server.requests("POST").len(),
        2,
        "the upload is not begun again"
    );
    let other = TestStore::new();
    other.pull(&name).unwrap();
}

#[test]
fn a_refused_push_says_how_to_log_in() {
    let server = Server::start(Content::default(), |request, response| {
        let is_allowed = request.path == "/v2/" && !request.headers.contains_key("authorization");
        let ask = || Response::status(401).header("www-authenticate", "Basic realm=\"test\"");
        if is_allowed { response } else { ask() }
    });
    let test = TestStore::new();
    let name = build(&test, &server, b"content");
    let error = push(&test, &name, &Credentials::default()).unwrap_err();
    let expected =
        format!("cannot push `{name}`: access denied; add credentials with `orc login REGISTRY`");
    assert_eq!(error.to_string(), expected);
}

/// Accepts only `user` with the password `pass`.
fn locked_server() -> Server {
    Server::start(three_layers().0, |request, response| {
        let known = request.headers.get("authorization");
        let is_known = known.is_some_and(|value| value.ends_with("dXNlcjpwYXNz"));
        let ask = || Response::status(401).header("www-authenticate", "Basic realm=\"test\"");
        if is_known { response } else { ask() }
    })
}

#[test]
fn logins_are_checked_and_stored_as_docker_does() {
    let server = locked_server();
    let test = TestStore::new();
    let file = test.dir.path().join("docker/config.json");
    let settings = Credentials {
        docker_config: Some(file.clone()),
        ..Credentials::default()
    };
    let registry = server.reference("").trim_end_matches('/').to_owned();
    let log_in = |password: &str| {
        let login = Login {
            registry: registry.clone(),
            user: "user".to_owned(),
            password: password.to_owned(),
        };
        runtime().block_on(crate::login::log_in(login, &settings))
    };
    let error = log_in("wrong").unwrap_err().to_string();
    assert!(
        error.contains("cannot log in to") && error.contains("access denied"),
        "{error}"
    );
    assert!(!file.exists());
    assert_eq!(log_in("pass").unwrap(), Some(file.clone()));
    let pull = || test.pull_with(&server.reference("app:1"), PullPolicy::Always, &settings);
    pull().unwrap();
    let read = || serde_json::from_slice::<Value>(&std::fs::read(&file).unwrap()).unwrap();
    assert_eq!(
        read(),
        json!({"auths": {&registry: {"auth": "dXNlcjpwYXNz"}}})
    );
    let log_out = || runtime().block_on(crate::login::log_out(&registry, &settings));
    assert!(log_out().unwrap());
    assert!(!log_out().unwrap());
    pull().unwrap_err();
}

#[test]
#[ignore = "slow"]
fn an_upload_may_take_longer_than_a_download_may_be_silent() {
    let server = Server::start(Content::default(), |request, response| {
        if request.method == "PATCH" && request.previous == 0 && request.path.ends_with("/0") {
            // The registry is slow on purpose.
            std::thread::sleep(limits::READ_TIMEOUT + std::time::Duration::from_secs(1));
        }
        response
    });
    let test = TestStore::new();
    let name = build(&test, &server, b"content");
    push(&test, &name, &Credentials::default()).unwrap();
    assert_eq!(test.retries(), 0);
}

#[test]
fn a_push_begins_again_if_the_registry_refuses_the_rest() {
    let server = Server::start(Content::default(), |request, response| {
        let is_rest = request.headers.contains_key("content-range");
        match request.method.as_str() {
            "PATCH" if is_rest => Response::status(416),
            _ => response,
        }
    });
    server.content.lock().unwrap().breaks_at = Some(100_000);
    let test = TestStore::new();
    let name = build(&test, &server, &noise(500_000));
    push(&test, &name, &Credentials::default()).unwrap();
    assert_eq!(server.requests("POST").len(), 3);
    TestStore::new().pull(&name).unwrap();
}

#[test]
fn a_push_abandons_a_broken_session_that_has_no_data() {
    let server = Server::start(Content::default(), |request, response| {
        match request.method.as_str() {
            "PATCH" if request.path.ends_with("/0") => Response::status(500),
            _ => response,
        }
    });
    server.content.lock().unwrap().breaks_at = Some(0);
    let test = TestStore::new();
    let name = build(&test, &server, &noise(500_000));
    push(&test, &name, &Credentials::default()).unwrap();
    assert_eq!(server.requests("POST").len(), 3);
    TestStore::new().pull(&name).unwrap();
}
