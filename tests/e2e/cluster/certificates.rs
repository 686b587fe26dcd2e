//! An attacker has the key of a worker, or no key at all, and talks to the manager's port with a program of their own.

use std::sync::Arc;

use client::api::control::ApplyStackRequest;
use client::api::convert::Wire;
use client::api::convert::{Report, to_json};
use client::api::dispatch::BlobRequest;
use client::api::membership::AdmitRequest;
use client::api::node::{ImageListRequest, StatsRequest};
use client::api::tls::{self, Expected};
use client::api::token::JoinToken;
use client::api::{self, Identity};
use client::cluster::{Candidate, NodeId};
use futures_util::{StreamExt, stream};

use crate::support::{Cluster, Machine};

const MANAGER: ([u8; 4], u16) = ([10, 0, 0, 11], 4790);

fn run<T: Send>(machine: &Machine, requests: impl Future<Output = T> + Send) -> T {
    machine.in_network(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.expect("a runtime").block_on(requests)
    })
}

/// Makes requests as a worker. Returns the names of those that were not denied, with their errors.
async fn allowed(
    identity: &Arc<Identity>,
    secrets: [String; 2],
    foreign_task: &str,
) -> Vec<String> {
    let channel = || tls::connect(identity, vec![MANAGER.into()], Expected::Manager);
    let secret = async |digest| {
        api::dispatch_client(channel())
            .get_blob(BlobRequest { digest })
            .await
            .err()
    };
    let image = async |reference| {
        api::node_client(channel())
            .image_list(ImageListRequest {
                with_config: false,
                reference,
            })
            .await
            .err()
    };
    let report = async {
        let statuses = vec![(foreign_task.parse().expect("an id"), Default::default())];
        let report = Report {
            node: identity.node.0,
            statuses,
            ..Report::default()
        };
        let reports = stream::iter([report.to_message()]).chain(stream::pending());
        api::dispatch_client(channel())
            .session(reports)
            .await?
            .into_inner()
            .message()
            .await
    };
    let [own, foreign] = secrets;
    let errors = [
        ("own secret", secret(own).await),
        ("foreign secret", secret(foreign).await),
        ("own image", image(Some("orc/demo".to_owned())).await),
        ("foreign image", image(Some("acme/other".to_owned())).await),
        ("all images", image(None).await),
        ("report", report.await.err()),
        (
            "apply",
            api::control_client(channel())
                .apply_stack(ApplyStackRequest::default())
                .await
                .err(),
        ),
        (
            "stats",
            api::node_client(channel())
                .stats(StatsRequest::default())
                .await
                .err(),
        ),
    ];
    let texts = errors.map(|(name, error)| {
        error.map_or(name.to_owned(), |error| {
            format!("{name}: {:?}", error.code())
        })
    });
    texts
        .into_iter()
        .filter(|text| !text.ends_with("PermissionDenied"))
        .collect()
}

/// An attacker has the key of a worker: it gives access only to the secrets and images of its tasks, and to nothing after the
/// node has left.
#[test]
#[ignore = "slow"]
fn f47_a_worker_reaches_only_what_its_tasks_need() {
    let cluster = Cluster::new("stolen-key", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let service = |role| {
        format!(
            "{role}: {{image: orc/demo, command: [demo, sleep], secrets: [{role}], deploy: {{placement: {{constraints: [node.role == {role}]}}}}}}"
        )
    };
    n1.compose(&format!(
        "services: {{{}, {}}}\nsecrets: {{manager: {{file: manager}}, worker: {{external: true}}}}",
        service("manager"),
        service("worker")
    ));
    n1.file("manager", "foreign").file("worker", "CANARY");
    n1.orc(&["secret", "create", "worker", "worker"]).ok();
    n1.orc(&["up", "-d"]).ok();
    n1.orc(&["exec", "worker", "demo", "cat", "/run/secrets/worker"])
        .says("CANARY");
    n2.shell("find \"$ORC_DATA_DIR\" -xdev -type f -size -20M | xargs grep -sl CANARY")
        .never_says("/");

    let file = n2.shell("cat \"$ORC_DATA_DIR/node.json\"").json();
    let identity =
        Arc::new(serde_json::from_value(file[0]["identity"].clone()).expect("an identity"));
    let secrets = ["worker", "manager"]
        .map(|name| n1.shell(&format!("sha256sum {name}")).ok()[..64].to_owned());
    let task = n1.orc(&["ps", "-q", "--no-trunc", "manager"]);
    let attack = || run(n2, allowed(&identity, secrets.clone(), task.ok()));
    assert_eq!(attack(), ["own secret", "own image"]);
    n1.orc(&["engine", "logs"]).says("refused a request");
    n2.orc(&["leave"]).ok();
    assert_eq!(attack(), [""; 0]);
    n1.orc(&["down", "-t", "0"]).ok();
    n1.orc(&["secret", "rm", "-y", "worker"]).ok();
    cluster.dissolves();
}

/// Sends changed requests to join at once. Returns the answers: the error, or the role with the warning.
fn admit(machine: &Machine, token: &str, count: usize, change: fn(&mut AdmitRequest)) -> String {
    let token: JoinToken = token.parse().expect("a token");
    let (secret_hash, key, labels, resources, description, import) = Default::default();
    let candidate = Candidate {
        node: NodeId(9),
        name: "n9".to_owned(),
        secret_hash,
        key,
        labels,
        resources,
        description,
        import,
    };
    let mut request = AdmitRequest {
        secret: token.secret.to_vec(),
        public_key: api::pki::NodeKey::generate().expect("a key").public_key(),
        candidate_json: to_json(&candidate),
        sent_at_ms: client::now_ms(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
    };
    change(&mut request);
    run(machine, async {
        let contact = tls::first_contact(MANAGER.into(), &token.authority_hash).await;
        let manager = api::admission_client(contact.expect("the manager answers").channel);
        let send = async |_| match manager.clone().admit(request.clone()).await {
            Ok(reply) => format!("{}: {}", reply.get_ref().role, reply.get_ref().warning),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        };
        futures_util::future::join_all((0..count).map(send))
            .await
            .join("\n")
    })
}

/// A host guesses tokens, repeats a used one, or has another version or time: the manager refuses it, and limits its attempts.
#[test]
fn f46_tokens_cannot_be_guessed_or_used_twice() {
    let cluster = Cluster::machines("guessed-tokens", 3);
    cluster.create(&[]);
    let (n1, n2, token) = (cluster.on(1), cluster.on(2), cluster.token());
    let before = n1.orc(&["node", "ls"]);
    let check = |change, expect: &str| {
        let answer = admit(n2, &token, 1, change);
        assert!(answer.contains(expect), "{answer}");
    };
    let guesses = admit(cluster.on(3), &token, 15, |request| request.secret[0] ^= 1);
    assert!(
        guesses.contains("the token is unknown") && guesses.contains("ResourceExhausted"),
        "{guesses}"
    );
    check(
        |request| request.program = "0.0.9".into(),
        "n9 runs orc 0.0.9",
    );
    check(
        |request| request.sent_at_ms = 0,
        "FailedPrecondition: the clocks differ: n1 has",
    );
    assert_eq!(n1.orc(&["node", "ls"]).ok(), before.ok());
    check(
        |request| request.sent_at_ms -= 3_600_000,
        "worker: the clocks differ",
    );
    n2.orc(&["join", "10.0.0.11", "--token", &token])
        .exits(1)
        .says("cannot join 10.0.0.11: the token was already used");
    n1.orc(&["node", "rm", "n9"]).ok();
    cluster.dissolves();
}

/// A host sends deeply nested, oversized and cancelled requests: the manager refuses them, and still admits nodes.
#[test]
fn f50_malformed_and_cancelled_requests_do_not_disturb_the_manager() {
    let cluster = Cluster::machines("malformed-requests", 3);
    cluster.create(&[]);
    let (attacker, token) = (cluster.on(3), cluster.token());
    let nested = admit(attacker, &token, 1, |request| {
        request.candidate_json = vec![b'['; 1 << 20]
    });
    assert!(nested.starts_with("InvalidArgument"), "{nested}");
    let large = admit(attacker, &token, 1, |request| {
        request.candidate_json.resize(9 << 20, b' ')
    });
    assert!(!large.starts_with("worker"), "{large}");
    let token: JoinToken = token.parse().expect("a token");
    run(attacker, async {
        let contact = tls::first_contact(MANAGER.into(), &token.authority_hash).await;
        let mut manager = api::admission_client(contact.expect("the manager answers").channel);
        for _ in 0..2_000 {
            // Dropping a request that was just sent resets its stream.
            tokio::select! {
                biased;
                _ = manager.admit(AdmitRequest::default()) => {}
                () = tokio::task::yield_now() => {}
            }
        }
    });
    crate::support::eventually("another machine joins", || cluster.join(2, &[]).code == 0);
    cluster.dissolves();
}
