//! Joining and leaving a cluster.

use std::net::SocketAddr;

use crate::apply::fixtures::*;
use crate::view::Waits;
use crate::{
    Authority, Availability, Candidate, CertificatesAction, Cluster, ClusterVersion,
    MembershipAction, Node, NodeState, Role, Token,
};

const HOUR_MS: u64 = 3_600_000;

pub(super) fn change(
    state: &mut State,
    at: u64,
    action: MembershipAction,
) -> Result<Vec<Event>, Refusal> {
    let before = state.clone();
    let result = state.apply(Change {
        at: Timestamp(at),
        kind: ChangeKind::Membership(action),
    });
    if result.is_err() {
        assert_eq!(*state, before, "a refused change had an effect");
    }
    result
}

/// Returns the message and the hint of a refusal.
pub(super) fn text(result: Result<Vec<Event>, Refusal>) -> String {
    let refusal = result.expect_err("the request must be refused");
    format!("{refusal}; {}", refusal.hint().unwrap_or_default())
}

fn describe(host: u8) -> NodeDescription {
    NodeDescription {
        control: Some(SocketAddr::from(([10, 0, 0, host], 4790))),
        ..NodeDescription::default()
    }
}

/// Node 1 is the manager `n1` of a new cluster.
pub(super) fn cluster() -> State {
    let mut state = State::new();
    let node = NodeId(1);
    connect(&mut state, 1).unwrap();
    let authority = Authority {
        certificate: "00".into(),
        key: "00".into(),
    };
    let cluster = Cluster {
        is_encrypted: false,
        allows_plain_text: true,
        id: "7c1f".into(),
        authority,
        node_subnet: "10.255.0.0/29".parse().unwrap(),
        pool: None,
        tokens: BTreeMap::new(),
        former_nodes: Default::default(),
        managers: Default::default(),
        created_at: Timestamp(0),
    };
    let create = MembershipAction::Create {
        cluster: Box::new(cluster),
        node,
        name: "n1".into(),
        key: "key 1".into(),
    };
    change(&mut state, 0, create).unwrap();
    state
}

/// Opens a session of a node, whose address ends with its id.
fn connect(state: &mut State, node: u64) -> Result<Vec<Event>, Refusal> {
    let description = describe(u8::try_from(node).unwrap());
    let node = NodeId(node);
    apply(state, ChangeKind::PutNode { node, description })
}

pub(super) fn disconnect(state: &mut State, node: u64) {
    let node = NodeId(node);
    let version = state.nodes[&node].version;
    apply(state, ChangeKind::NodeDown { node, version }).unwrap();
}

pub(super) fn add_token(state: &mut State, secret: &str, role: Role) {
    let token = Token {
        role,
        secret_hash: secret.into(),
        created_at: Timestamp(0),
        expires_at: Timestamp(HOUR_MS),
        uses: 1,
    };
    let id = secret.into();
    change(state, 0, MembershipAction::AddToken { id, token }).unwrap();
}

pub(super) fn candidate(secret: &str, node: u64, name: &str, key: &str) -> Candidate {
    Candidate {
        secret_hash: secret.into(),
        node: NodeId(node),
        name: name.into(),
        key: key.into(),
        labels: BTreeMap::new(),
        resources: BTreeMap::new(),
        description: describe(u8::try_from(node).unwrap()),
        import: Default::default(),
    }
}

pub(super) fn join(
    state: &mut State,
    at: u64,
    candidate: Candidate,
) -> Result<Vec<Event>, Refusal> {
    change(state, at, MembershipAction::Admit(Box::new(candidate)))
}

/// Admits a node with a new token, and opens its session.
pub(super) fn add_worker(state: &mut State, node: u64) {
    let name = format!("n{node}");
    add_token(state, &name, Role::Worker);
    join(
        state,
        1,
        candidate(&name, node, &name, &format!("key {node}")),
    )
    .unwrap();
    connect(state, node).unwrap();
}

fn node(state: &State, id: u64) -> &Node {
    &state.nodes[&NodeId(id)]
}

#[test]
fn a_token_admits_one_node() {
    let mut state = cluster();
    add_token(&mut state, "a", Role::Worker);
    join(&mut state, 5, candidate("a", 2, "n2", "key 2")).unwrap();
    let joined = node(&state, 2);
    assert_eq!((joined.name(), joined.member.role), ("n2", Role::Worker));
    assert_eq!(
        joined.state,
        NodeState::Down {
            since: Timestamp(5)
        }
    );
    let address = |id| node(&state, id).member.overlay.unwrap().to_string();
    assert_eq!(
        (address(1), address(2)),
        ("10.255.0.1".into(), "10.255.0.2".into())
    );

    let hint = "run `orc cluster token worker` on the manager to get a new one";
    let mut third = |secret, at| text(join(&mut state, at, candidate(secret, 3, "n3", "key 3")));
    assert_eq!(third("a", 6), format!("the token was already used; {hint}"));
    assert_eq!(
        third("b", 6),
        format!("the token is unknown, or was revoked; {hint}")
    );
    assert_eq!(
        third("a", HOUR_MS + 12 * 60_000),
        format!("the token expired 12 minutes ago; {hint}")
    );
}

#[test]
fn the_hint_for_an_expired_token_keeps_its_role() {
    let mut state = cluster();
    add_token(&mut state, "a", Role::Manager);
    let found = text(join(
        &mut state,
        2 * HOUR_MS,
        candidate("a", 2, "n2", "key 2"),
    ));
    assert!(found.contains("`orc cluster token manager`"), "{found}");
}

#[test]
fn revoked_tokens_admit_nobody() {
    let mut state = cluster();
    for secret in ["a", "b", "c"] {
        add_token(&mut state, secret, Role::Worker);
    }
    change(
        &mut state,
        1,
        MembershipAction::RevokeToken(Some("a".into())),
    )
    .unwrap();
    assert!(join(&mut state, 1, candidate("a", 2, "n2", "key 2")).is_err());
    assert!(
        change(
            &mut state,
            1,
            MembershipAction::RevokeToken(Some("a".into()))
        )
        .is_err()
    );
    change(&mut state, 1, MembershipAction::RevokeToken(None)).unwrap();
    assert!(join(&mut state, 1, candidate("b", 2, "n2", "key 2")).is_err());
}

#[test]
fn a_node_can_repeat_its_request_until_it_has_connected() {
    let mut state = cluster();
    add_token(&mut state, "a", Role::Worker);
    let request = || candidate("a", 2, "n2", "key 2");
    join(&mut state, 1, request()).unwrap();
    let overlay = node(&state, 2).member.overlay;
    join(&mut state, 2, request()).unwrap();
    assert_eq!(node(&state, 2).member.overlay, overlay);
    assert_eq!(state.cluster.as_ref().unwrap().tokens["a"].uses, 0);
    // The used token of a manager does not promote a worker.
    add_token(&mut state, "m", Role::Manager);
    join(&mut state, 2, candidate("m", 3, "n3", "key 3")).unwrap();
    assert!(join(&mut state, 3, candidate("m", 2, "n2", "key 2")).is_err());
    // After its first session, it needs a new token.
    connect(&mut state, 2).unwrap();
    disconnect(&mut state, 2);
    assert!(text(join(&mut state, 9, request())).starts_with("the token was already used"));
}

#[test]
fn names_and_keys_of_connected_nodes_are_taken() {
    let mut state = cluster();
    add_worker(&mut state, 2);
    add_token(&mut state, "a", Role::Worker);
    let mut refused = |candidate| text(join(&mut state, 2, candidate));
    assert_eq!(
        refused(candidate("a", 3, "n2", "key 3")),
        "the name n2 is taken by 10.0.0.2, which joined at 00:00 UTC; choose another name with `--name`"
    );
    let copy = refused(candidate("a", 2, "n4", "key 2"));
    assert!(
        copy.starts_with("10.0.0.2 has the same key; if this machine is a copy"),
        "{copy}"
    );
    for name in ["", "-n2", "n 2", "n2\n", &"n".repeat(64)] {
        let invalid = refused(candidate("a", 3, name, "key 3"));
        assert!(invalid.contains("is not a name for a node"), "{invalid}");
    }
    // Refused requests do not use up the token.
    join(&mut state, 2, candidate("a", 3, "n3", "key 3")).unwrap();
}

#[test]
fn an_erased_worker_takes_its_old_place() {
    let mut state = cluster();
    add_worker(&mut state, 2);
    let overlay = node(&state, 2).member.overlay;
    disconnect(&mut state, 2);
    add_token(&mut state, "a", Role::Worker);
    join(&mut state, 9, candidate("a", 7, "n2", "key 7")).unwrap();
    assert!(!state.nodes.contains_key(&NodeId(2)));
    assert_eq!(node(&state, 7).member.overlay, overlay);
    // The old certificate is refused, and so is a session of the old node.
    assert!(state.is_key_of(NodeId(7), "key 7") && !state.is_key_of(NodeId(7), "key 2"));
    assert!(!state.is_member(NodeId(2)));
    assert!(connect(&mut state, 2).is_err());
}

#[test]
fn a_manager_keeps_its_place_while_its_agent_is_down() {
    let mut state = cluster();
    disconnect(&mut state, 1);
    add_token(&mut state, "a", Role::Worker);
    for candidate in [
        candidate("a", 7, "n1", "key 7"),
        candidate("a", 1, "n7", "key 7"),
    ] {
        assert!(join(&mut state, 9, candidate).is_err());
    }
}

#[test]
fn the_subnet_of_the_nodes_can_be_full() {
    let mut state = cluster();
    (2..=6).for_each(|node| add_worker(&mut state, node));
    add_token(&mut state, "a", Role::Worker);
    let full = text(join(&mut state, 2, candidate("a", 7, "n7", "key 7")));
    assert_eq!(full, "the subnet of the nodes is full; ");
}

#[test]
fn data_is_given_up_only_on_request() {
    let mut state = cluster();
    add_worker(&mut state, 2);
    let service = json!({"image": "x", "network_mode": "none", "volumes": [
        {"type": "volume", "source": "data", "target": "/data"}]});
    let stack = request(json!({
        "name": "shop", "services": {"web": service}, "volumes": {"data": {"name": "shop_data"}}}));
    up(&mut state, stack).unwrap();
    let data = VolumeName("shop_data".into());
    state.volumes.get_mut(&data).unwrap().node = Some(NodeId(2));
    let remove = |lose_volumes, leaving| MembershipAction::RemoveNode {
        node: NodeId(2),
        lose_volumes,
        force: false,
        leaving,
    };
    assert_eq!(
        text(change(&mut state, 2, remove(true, false))),
        "node n2 is connected; run `orc leave` on n2, or empty it first with `orc node drain --with-volumes n2`"
    );
    disconnect(&mut state, 2);
    // Another machine with the same name does not have the data either.
    add_token(&mut state, "a", Role::Worker);
    let other = text(join(&mut state, 2, candidate("a", 7, "n2", "key 7")));
    assert!(
        other.starts_with("node n2, which is down, has the data of volume `shop_data`"),
        "{other}"
    );
    for leaving in [false, true] {
        let mut left = state.clone();
        change(&mut left, 3, remove(false, leaving)).unwrap();
        assert_eq!(left.volumes[&data].node, Some(NodeId(2)));
    }
    change(&mut state, 3, remove(true, false)).unwrap();
    assert_eq!(state.volumes[&data].node, None);
    assert!(!state.is_member(NodeId(2)));
}

#[test]
fn nodes_are_changed_and_the_last_one_dissolves_the_cluster() {
    let mut state = cluster();
    add_worker(&mut state, 2);
    let set = |value: Option<&str>| MembershipAction::SetNode {
        node: NodeId(2),
        labels: [("disk".to_owned(), value.map(ToOwned::to_owned))].into(),
        resources: BTreeMap::new(),
        availability: Some(Availability::Cordoned),
    };
    change(&mut state, 2, set(Some("ssd"))).unwrap();
    assert_eq!(node(&state, 2).label("disk"), Some("ssd"));
    assert_eq!(node(&state, 2).member.availability, Availability::Cordoned);
    change(&mut state, 2, set(None)).unwrap();
    assert_eq!(node(&state, 2).label("disk"), None);

    assert!(change(&mut state, 3, MembershipAction::Dissolve).is_err());
    let leave = MembershipAction::RemoveNode {
        node: NodeId(2),
        lose_volumes: false,
        force: false,
        leaving: true,
    };
    change(&mut state, 3, leave).unwrap();
    change(&mut state, 3, MembershipAction::Dissolve).unwrap();
    assert_eq!(
        (
            state.cluster_view(&Waits::default()),
            &*node(&state, 1).member.name
        ),
        (None, "")
    );
}

#[test]
fn services_can_share_a_port_with_mode_host_on_several_nodes() {
    let mode = |mode: &str| json!([{"target": 80, "published": "8080", "mode": mode}]);
    let service = |ports: &Value| json!({"image": "x", "ports": ports});
    let local = service(&mode("host"));
    let mut everywhere = local.clone();
    everywhere["deploy"] = json!({"mode": "global"});
    let pair =
        |other: &Value| request(json!({"name": "shop", "services": {"api": local, "web": other}}));
    let refused = "services `api` and `web` both publish host port 8080/tcp";
    let mut state = cluster();
    assert_eq!(refusal(&mut state, pair(&local)), refused, "one node");
    add_worker(&mut state, 2);
    for other in [service(&mode("ingress")), everywhere.clone()] {
        assert_eq!(refusal(&mut state, pair(&other)), refused, "{other}");
    }
    up(&mut state, pair(&local)).unwrap();
    up(&mut state, one_service("blog", local)).unwrap();
    assert_eq!(
        refusal(&mut state, one_service("log", everywhere)),
        "host port 8080/tcp is already published by service `web` of stack `blog`"
    );
}

#[test]
fn the_version_rises_to_the_lowest_of_all_nodes_and_never_falls() {
    let mut state = cluster();
    add_worker(&mut state, 2);
    let run = |state: &mut State, node, program: &str| {
        let description = NodeDescription {
            program: program.into(),
            ..describe(node)
        };
        apply(
            state,
            ChangeKind::PutNode {
                node: NodeId(node.into()),
                description,
            },
        )
        .unwrap();
        state.next_cluster_version()
    };
    let raise = ChangeKind::RaiseVersion(ClusterVersion::CURRENT);
    state.cluster_version = ClusterVersion::PREVIOUS;
    assert_eq!(run(&mut state, 2, "0.5.3"), None);
    assert_eq!(run(&mut state, 1, "9.0.0"), None);
    assert!(apply(&mut state, raise.clone()).is_err());
    assert_eq!(run(&mut state, 2, "9.0.0"), Some(ClusterVersion::CURRENT));
    apply(&mut state, raise).unwrap();
    assert_eq!(run(&mut state, 2, "0.1.0"), None);
    assert_eq!(state.cluster_version, ClusterVersion::CURRENT);
    assert_eq!(
        State::from_rows(&state.clone().into_rows()).unwrap().0,
        state
    );
    let mut rows = crate::rows::Rows::default();
    rows.push(br#""needs_newer_orc""#, b"[9,0]");
    let refused = State::migrate(&rows, std::iter::empty(), Timestamp(1))
        .unwrap_err()
        .to_string();
    assert!(
        refused.starts_with("it needs orc 9.0 or later"),
        "{refused}"
    );
}

#[test]
fn only_the_migration_from_the_first_release_records_homes() {
    let mount = json!([{"type": "bind", "source": "/srv", "target": "/data"}]);
    let mut state = running_as(json!({"image": "x", "network_mode": "host", "volumes": mount}));
    state.homes = Default::default();
    let converted = |version| state.clone().converted_from(version).homes.len();
    assert_eq!(
        [ClusterVersion::FIRST, ClusterVersion::V0_2].map(converted),
        [1, 0]
    );
}

fn certificates(action: CertificatesAction) -> ChangeKind {
    ChangeKind::Managers(crate::ManagersAction::Certificates(action))
}

#[test]
fn a_demoted_node_has_the_state_until_it_reports_again() {
    let mut state = cluster();
    add_worker(&mut state, 2);
    let role = |role| ChangeKind::Managers(crate::ManagersAction::SetRole(NodeId(2), role));
    let report = || certificates(CertificatesAction::Report(NodeId(2), Default::default()));
    apply(&mut state, role(crate::Role::Manager)).unwrap();
    for (change, expect) in [
        (report(), false),
        (role(crate::Role::Worker), true),
        (report(), false),
    ] {
        apply(&mut state, change).unwrap();
        assert_eq!(state.nodes[&NodeId(2)].has_state(), expect);
    }
}

#[test]
fn replaced_authorities_are_kept_only_for_absent_nodes() {
    let mut state = cluster();
    add_worker(&mut state, 2);
    disconnect(&mut state, 2);
    let rotate = certificates(CertificatesAction::Rotate(
        state.cluster.clone().unwrap().authority,
    ));
    let report = |state: &mut State, node| {
        let status = crate::CertificateStatus {
            generation: state.managers().unwrap().generation(),
            ..Default::default()
        };
        apply(
            state,
            certificates(CertificatesAction::Report(NodeId(node), status)),
        )
        .unwrap();
        apply(state, certificates(CertificatesAction::FinishRotation)).unwrap();
        state.managers().unwrap().certificates.former.len()
    };
    for missed in 1..=crate::limits::FORMER_AUTHORITIES {
        apply(&mut state, rotate.clone()).unwrap();
        assert!(!state.can_finish_rotation());
        assert_eq!(report(&mut state, 1), missed);
    }
    assert!(text(apply(&mut state, rotate.clone())).starts_with("n2 missed 8 rotations"));
    connect(&mut state, 2).unwrap();
    report(&mut state, 2);
    apply(&mut state, rotate).unwrap();
    assert_eq!([1, 2].map(|node| report(&mut state, node)), [1, 0]);
}
