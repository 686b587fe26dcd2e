//! Tests of pulls from registries that work, fail temporarily, or send wrong data.

use std::net::TcpListener;

use serde_json::json;

use super::server::{Content, Request, Response, Server};
use super::*;

/// An image with three layers in different compressions. Returns the digest of its manifest.
pub(super) fn three_layers() -> (Content, Digest) {
    let (a, b, c) = (
        layer(&[("a", b"plain")]),
        layer(&[("b", b"gzip")]),
        layer(&[("c", b"zstd")]),
    );
    let mut content = Content::default();
    let digest = content.image("1", &[(&a, &a), (&b, &gzip(&b)), (&c, &zstd(&c))]);
    (content, digest)
}

/// An image with a layer of 500 kB. Returns the digest of the layer's blob.
pub(super) fn big_layer() -> (Content, Digest) {
    let plain = layer(&[("big", &noise(500_000))]);
    let mut content = Content::default();
    content.image("1", &[(&plain, &plain)]);
    (content, Digest::of(&plain))
}

pub(super) fn is_blob(request: &Request, digest: &Digest) -> bool {
    request.path.ends_with(&digest.to_string())
}

pub(super) fn pull_error(test: &TestStore, reference: &str) -> String {
    test.pull(reference).unwrap_err().to_string()
}

#[test]
fn present_images_are_not_pulled_again() {
    let (content, digest) = three_layers();
    let server = Server::without_faults(content);
    let test = TestStore::new();
    let reference = server.reference("team/app:1");
    let image = test.pull(&reference).unwrap();
    assert_eq!(
        (image.reference.as_str(), image.digest.clone()),
        (reference.as_str(), Some(digest.to_string()))
    );
    assert_eq!(image.config.cmd, ["sh"]);
    for (number, (path, content)) in [("a", "plain"), ("b", "gzip"), ("c", "zstd")]
        .iter()
        .enumerate()
    {
        assert_eq!(test.read(&image, number, path), *content);
    }
    let requests = server.requests("").len();
    assert_eq!(test.pull(&reference).unwrap().id, image.id);
    assert_eq!(
        server.requests("").len(),
        requests,
        "no request for an image that is present"
    );
    let again = test
        .pull_with(&reference, PullPolicy::Always, &Credentials::default())
        .unwrap();
    assert_eq!(
        (again.id, server.requests("/blobs/").len()),
        (image.id.clone(), 4),
        "no download for an unchanged tag"
    );
    let pinned = test
        .pull(&server.reference(&format!("team/app@{digest}")))
        .unwrap();
    assert_eq!((pinned.id, server.requests("/blobs/").len()), (image.id, 4));
    assert!(test.files("blobs/partial").is_empty());
}

#[test]
fn references_are_resolved_without_a_pull() {
    let (mut content, image) = three_layers();
    // The digest of an index is returned even if the index contains no image for this machine.
    let index = content.manifest("2", &json!({"schemaVersion": 2, "manifests": []}));
    let server = Server::without_faults(content);
    let test = TestStore::new();
    let resolve = |reference: &str| {
        runtime()
            .block_on(test.store.resolve(reference, None, &Credentials::default()))
            .map(|(pinned, _)| pinned.to_string())
    };
    for (tag, digest) in [("1", image), ("2", index)] {
        let reference = server.reference(&format!("app:{tag}"));
        assert_eq!(
            resolve(&reference).unwrap(),
            format!("{reference}@{digest}")
        );
    }
    let error = resolve(&server.reference("app:3")).unwrap_err().to_string();
    assert!(error.contains(&server.reference("app:3")), "{error}");
    assert!(server.requests("/blobs/").is_empty() && test.store.list().unwrap().is_empty());
}

#[test]
fn concurrent_pulls_download_each_layer_once() {
    let (content, _) = three_layers();
    let server = Server::without_faults(content);
    let test = TestStore::new();
    let (first, second) = (server.reference("app:1"), server.reference("other:1"));
    let creds = Credentials::default();
    let ensure = |reference| {
        test.store
            .ensure(reference, PullPolicy::Missing, &creds, |_| {})
    };
    let (a, b, c) = runtime().block_on(async {
        futures_util::future::join3(ensure(&first), ensure(&second), ensure(&first)).await
    });
    assert_eq!((a.unwrap().id, c.unwrap().id.len()), (b.unwrap().id, 71));
    assert_eq!(server.requests("/blobs/").len(), 4);
    assert_eq!(server.requests("app/manifests").len(), 1);
}

#[test]
fn the_image_for_this_machine_is_chosen_from_an_index() {
    let (mut content, image) = three_layers();
    let attestation = Digest::of(b"attestation");
    let entry = |digest: &Digest, os: &str, arch: &str| json!({"mediaType": "m", "digest": digest, "size": 1, "platform": {"os": os, "architecture": arch}});
    let here = super::registry::platform::ARCHITECTURE;
    let entries = [
        entry(&attestation, "unknown", "unknown"),
        entry(&image, "linux", here),
    ];
    let index = content.manifest("multi", &json!({"schemaVersion": 2, "manifests": entries}));
    content.manifest(
        "other",
        &json!({"schemaVersion": 2, "manifests": [entry(&attestation, "linux", "s390x")]}),
    );
    let server = Server::without_faults(content);
    let test = TestStore::new();
    assert_eq!(
        test.pull(&server.reference("app:multi")).unwrap().digest,
        Some(index.to_string())
    );
    let error = pull_error(&test, &server.reference("app:other"));
    assert!(
        error.contains("no image for linux/") && error.contains("available: linux/s390x"),
        "{error}"
    );
}

#[test]
fn interrupted_downloads_continue_at_the_same_byte() {
    let (content, blob) = big_layer();
    let of = blob.clone();
    let server = Server::start(content, move |request, response| {
        if is_blob(request, &of) && request.previous < 8 {
            response.truncate_at(60_000)
        } else {
            response
        }
    });
    let test = TestStore::new();
    let image = test.pull(&server.reference("app:1")).unwrap();
    assert_eq!(
        std::fs::read(image.layers[0].join("big")).unwrap(),
        noise(500_000)
    );
    let requests = server.requests(&blob.to_string());
    assert_eq!(requests.len(), 9, "attempts with progress do not count");
    assert!(
        requests[1].ends_with("bytes=60000-") && requests[8].ends_with("bytes=480000-"),
        "{requests:?}"
    );
}

#[test]
fn a_new_pull_continues_the_download_of_a_failed_one() {
    let (content, blob) = big_layer();
    let of = blob.clone();
    let server = Server::start(content, move |request, response| match request.previous {
        _ if !is_blob(request, &of) => response,
        0 => response.truncate_at(200_000),
        1 => Response::status(404),
        _ => response,
    });
    let test = TestStore::new();
    pull_error(&test, &server.reference("app:1"));
    assert_eq!(test.files("blobs/partial"), [blob.hex()]);
    test.pull(&server.reference("app:1")).unwrap();
    assert!(server.requests(&blob.to_string())[2].ends_with("bytes=200000-"));
    assert!(test.files("blobs/partial").is_empty());
}

#[test]
fn damaged_partial_downloads_are_restarted() {
    let (content, blob) = big_layer();
    let server = Server::without_faults(content);
    let test = TestStore::new();
    let partial = test
        .dir
        .path()
        .join("images/blobs/partial")
        .join(blob.hex());
    std::fs::write(partial, "not what the registry sent").unwrap();
    test.pull(&server.reference("app:1")).unwrap();
    assert_eq!(server.requests(&blob.to_string()).len(), 2);
}

#[test]
fn requests_to_busy_registries_are_retried() {
    let (content, _) = three_layers();
    let server = Server::start(content, |request, response| {
        match (request.previous, request.path.contains("/v2/app")) {
            (0, true) => Response::status(503),
            (1, true) => Response::status(429)
                .body(r#"{"errors": [{"code": "TOOMANYREQUESTS", "message": "slow down"}]}"#),
            _ => response,
        }
    });
    let test = TestStore::new();
    test.pull(&server.reference("app:1")).unwrap();
    assert!(test.retries() >= 4, "{:?}", test.events);
}

#[test]
fn pulls_fail_after_several_attempts() {
    let (content, _) = three_layers();
    let server = Server::start(content, |request, response| {
        if request.path == "/v2/" {
            response
        } else {
            Response::status(500).body("out of order")
        }
    });
    let test = TestStore::new();
    let error = pull_error(&test, &server.reference("app:1"));
    let registry = server.reference("");
    let expect = format!(
        "from {}: HTTP status 500: out of order (after 5 attempts)",
        registry.trim_end_matches('/')
    );
    assert!(
        error.starts_with("cannot pull `127.0.0.1:") && error.ends_with(&expect),
        "{error}"
    );
}

#[test]
fn errors_contain_the_message_of_the_registry() {
    let test = TestStore::new();
    let server = Server::without_faults(Content::default());
    let error = pull_error(&test, &server.reference("none:1"));
    assert!(
        error.contains("none:1") && error.contains("does not have this tag"),
        "{error}"
    );
    assert_eq!(test.retries(), 0, "permanent errors are not retried");
}

#[test]
fn pulls_from_unreachable_registries_fail_without_retries() {
    let test = TestStore::new();
    let unused_address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let error = pull_error(&test, &format!("{unused_address}/app:1"));
    assert!(error.contains("refused"), "{error}");
    assert_eq!(test.retries(), 0);
}

#[test]
fn mirrors_are_used_instead_of_docker_hub() {
    let (content, _) = three_layers();
    let server = Server::without_faults(content);
    let test = TestStore::new();
    let daemon = test.dir.path().join("daemon.json");
    // The first mirror is unreachable.
    let mirrors = json!({"registry-mirrors": ["http://127.0.0.1:1", format!("http://{}", server.reference(""))]});
    std::fs::write(&daemon, mirrors.to_string()).unwrap();
    let credentials = Credentials {
        docker_daemon: Some(daemon),
        ..Credentials::default()
    };
    test.pull_with("app:1", PullPolicy::Missing, &credentials)
        .unwrap();
    assert_eq!(
        test.store.list().unwrap()[0].references,
        ["docker.io/library/app:1"]
    );
    assert!(!server.requests("/v2/library/app/manifests/1").is_empty());
    let pinned = super::runtime().block_on(test.store.resolve("app:1", None, &credentials));
    assert!(
        pinned
            .unwrap()
            .0
            .to_string()
            .starts_with("docker.io/library/app")
    );
}

#[test]
fn inconsistent_images_are_rejected() {
    let plain = layer(&[("f", b"content")]);
    let other = layer(&[("f", b"CONTENT")]);
    let check = |modify: &dyn Fn(&mut Content), expect: &str| {
        let mut content = Content::default();
        content.image("1", &[(&plain, &plain)]);
        modify(&mut content);
        let server = Server::without_faults(content);
        let test = TestStore::new();
        let error = test.pull(&server.reference("app:1")).unwrap_err();
        let text = crate::error::chain(&error);
        assert!(text.contains(expect), "{text}");
        assert!(test.store.list().unwrap().is_empty());
        assert!(test.files("layers").is_empty() && test.files("tmp").is_empty());
    };
    let digest = Digest::of(&plain);
    check(
        &|content| content.corrupt(&digest, &other),
        "digest of a blob",
    );
    check(
        &|content| content.corrupt(&digest, &[&plain[..], &[0; 512]].concat()),
        "is larger than its manifest",
    );
    check(
        &|content| content.corrupt(&digest, &plain[..1000]),
        "1000 of",
    );
    // The configuration describes a different layer than the manifest.
    check(
        &|content| drop(content.image("1", &[(&other, &plain)])),
        "digest of an unpacked layer",
    );
    // The manifest has more layers than the configuration.
    let config = config(&[]);
    let inconsistent = json!({"schemaVersion": 2,
        "config": {"digest": Digest::of(&config), "size": config.len()},
        "layers": [{"digest": digest, "size": plain.len()}]});
    check(
        &|content| {
            content.blob(&config);
            content.manifest("1", &inconsistent);
        },
        "0 layers in the configuration, 1 in the manifest; it may be an artifact",
    );
}

#[test]
fn hostile_layers_are_rejected_with_their_digest() {
    let mut tar = layer(&[("aa/secret", b"x")]);
    tar[..2].copy_from_slice(b"..");
    let mut header = Header::from_byte_slice(&tar[..512]).clone();
    header.set_cksum();
    tar[..512].copy_from_slice(header.as_bytes());
    let mut content = Content::default();
    content.image("1", &[(&tar, &tar)]);
    let server = Server::without_faults(content);
    let test = TestStore::new();
    let error = pull_error(&test, &server.reference("app:1"));
    let expect = format!(
        "refused layer {}: `../secret`: the path contains `..`",
        Digest::of(&tar)
    );
    assert_eq!(error, expect);
    assert!(test.files("layers").is_empty());
}

#[test]
fn large_responses_are_limited() {
    let too_much = usize::try_from(limits::MANIFEST_BYTES).unwrap() + 1;
    for (status, expect) in [
        (200, "the manifest exceeds the limit of"),
        (403, "HTTP status 403: xxx"),
    ] {
        let server = Server::start(Content::default(), move |request, response| {
            let is_manifest = request.path.contains("/manifests/");
            if is_manifest {
                Response::status(status).body(vec![b'x'; too_much])
            } else {
                response
            }
        });
        let error = pull_error(&TestStore::new(), &server.reference("app:1"));
        assert!(error.contains(expect) && error.len() < 1000, "{error}");
    }
}

#[test]
fn manifests_with_a_wrong_digest_are_rejected() {
    let (content, digest) = three_layers();
    let server = Server::start(content, |request, response| {
        if request.path.contains("/manifests/") {
            response.body("{}")
        } else {
            response
        }
    });
    let error = pull_error(
        &TestStore::new(),
        &server.reference(&format!("app@{digest}")),
    );
    assert!(error.contains(&format!("instead of {digest}")), "{error}");
}

#[test]
fn an_unchanged_image_costs_one_head_request() {
    let server = Server::without_faults(three_layers().0);
    let (test, reference) = (TestStore::new(), server.reference("app:1"));
    let pull = || {
        let image = test.pull_with(&reference, PullPolicy::Always, &Credentials::default());
        let count = |method| {
            server
                .requests(&format!("{method} /v2/app/manifests/"))
                .len()
        };
        (image.unwrap().id, count("HEAD"), count("GET"))
    };
    let (id, ..) = pull();
    assert_eq!(pull(), (id.clone(), 1, 1));
    let other = layer(&[("new", b"content")]);
    (server.content.lock().unwrap()).image("1", &[(&other, &other)]);
    let (moved, heads, gets) = pull();
    assert_eq!((moved == id, heads, gets), (false, 2, 2));
}

#[test]
fn a_registry_that_refuses_head_requests_gets_a_get_request() {
    let server = Server::start(three_layers().0, |request, response| {
        match request.method.as_str() {
            "HEAD" => Response::status(405),
            _ => response,
        }
    });
    let (test, reference) = (TestStore::new(), server.reference("app:1"));
    for _ in 0..2 {
        test.pull_with(&reference, PullPolicy::Always, &Credentials::default())
            .unwrap();
    }
    assert_eq!(server.requests("GET /v2/app/manifests/").len(), 2);
}

#[test]
fn a_mirror_with_a_path_is_used_after_a_mirror_without_the_layers() {
    let broken = Server::start(three_layers().0, |request, response| {
        match request.path.contains("/blobs/") {
            true => Response::status(403),
            false => response,
        }
    });
    let (server, test) = (Server::without_faults(three_layers().0), TestStore::new());
    let daemon = test.dir.path().join("daemon.json");
    let mirrors = [broken.reference(""), server.reference("Cache/hub/")];
    let mirrors = json!({"registry-mirrors": mirrors.map(|name| format!("http://{name}"))});
    std::fs::write(&daemon, mirrors.to_string()).unwrap();
    let credentials = Credentials {
        docker_daemon: Some(daemon),
        ..Credentials::default()
    };
    test.pull_with("app:1", PullPolicy::Missing, &credentials)
        .unwrap();
    let blobs = server.requests("GET /Cache/hub/v2/library/app/blobs/");
    assert_eq!(blobs.len(), 4);
}

#[test]
fn a_blob_must_have_the_content_of_its_layer_although_that_is_unpacked_already() {
    let [real, other] = [b"real", b"else"].map(|text| layer(&[("file", text)]));
    let mut content = Content::default();
    content.image("first", &[(&real, &gzip(&real))]);
    content.image("wrong", &[(&real, &gzip(&other)), (&other, &other)]);
    content.image("right", &[(&real, &zstd(&real)), (&other, &other)]);
    let (server, test) = (Server::without_faults(content), TestStore::new());
    test.pull(&server.reference("app:first")).unwrap();
    assert!(matches!(
        test.pull(&server.reference("app:wrong")),
        Err(Error::Mismatch { .. })
    ));
    test.pull(&server.reference("app:right")).unwrap();
}

#[test]
fn an_unlisted_directory_has_the_mode_of_a_lower_layer_that_arrives_later() {
    use std::os::unix::fs::MetadataExt;
    let (mut bottom, mut header) = (tar::Builder::new(Vec::new()), Header::new_gnu());
    header.set_entry_type(EntryType::Directory);
    header.set_mode(0o1777);
    header.set_size(0);
    bottom.append_data(&mut header, "tmp", &[][..]).unwrap();
    // The smallest layer has to wait until one of the others is done.
    let larger = (1..=limits::PULL_PARALLEL).map(|size| layer(&[("tmp/file", &noise(size))]));
    let layers = Vec::from_iter(bottom.into_inner().into_iter().chain(larger));
    let mut content = Content::default();
    content.image(
        "1",
        &Vec::from_iter(layers.iter().map(|own| (&own[..], &own[..]))),
    );
    let (server, test) = (Server::without_faults(content), TestStore::new());
    let image = test.pull(&server.reference("app:1")).unwrap();
    let modes = image
        .layers
        .iter()
        .map(|own| own.join("tmp").metadata().unwrap().mode() & 0o7777);
    assert_eq!(Vec::from_iter(modes), [0o1777; limits::PULL_PARALLEL + 1]);
}
