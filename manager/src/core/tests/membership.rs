//! Sessions of nodes that join and leave a cluster.

use std::collections::BTreeMap;

use cluster::{Authority, Candidate, Cluster, MembershipAction, Role, Token};

use super::*;

impl Bench {
    fn change_membership(&mut self, id: u64, action: MembershipAction) -> Vec<String> {
        self.request(id, ChangeKind::Membership(action));
        let lines = self.write_all();
        let (_, result) = self.replies.last().expect("a reply");
        assert!(result.is_ok(), "{result:?}");
        lines
    }

    /// Makes node 1 the manager of a new cluster, and admits node 2.
    fn with_two_nodes() -> Self {
        let mut bench = Self::new();
        bench.open(1);
        let token = Token {
            role: Role::Worker,
            secret_hash: "secret".into(),
            created_at: Timestamp(0),
            expires_at: Timestamp(u64::MAX),
            uses: 1,
        };
        let authority = Authority {
            certificate: String::new(),
            key: String::new(),
        };
        let cluster = Cluster {
            is_encrypted: false,
            allows_plain_text: true,
            id: "7c1f".into(),
            authority,
            node_subnet: "10.255.0.0/24".parse().unwrap(),
            pool: None,
            tokens: [("token".to_owned(), token)].into(),
            former_nodes: Default::default(),
            managers: Default::default(),
            created_at: Timestamp(0),
        };
        let create = MembershipAction::Create {
            cluster: Box::new(cluster),
            node: NodeId(1),
            name: "n1".into(),
            key: "key 1".into(),
        };
        bench.change_membership(1, create);
        let candidate = Candidate {
            secret_hash: "secret".into(),
            node: NodeId(2),
            name: "n2".into(),
            key: "key 2".into(),
            labels: BTreeMap::new(),
            resources: BTreeMap::new(),
            description: NodeDescription::default(),
            import: Default::default(),
        };
        bench.change_membership(2, MembershipAction::Admit(Box::new(candidate)));
        bench
    }

    /// Makes node 1 the manager of a new cluster, with a token that admits more managers.
    pub(super) fn with_manager_token() -> Self {
        let mut bench = Self::with_two_nodes();
        let remove = MembershipAction::RemoveNode {
            node: NodeId(2),
            lose_volumes: false,
            force: false,
            leaving: true,
        };
        bench.change_membership(3, remove);
        let token = Token {
            role: Role::Manager,
            secret_hash: "secret".into(),
            created_at: Timestamp(0),
            expires_at: Timestamp(u64::MAX),
            uses: 2,
        };
        let id = "token".to_owned();
        bench.change_membership(4, MembershipAction::AddToken { id, token });
        bench
    }

    fn open_as(&mut self, session: u64, node: u64) -> Vec<String> {
        self.step(Input::SessionOpened {
            known_nodes: 0,
            seen: None,
            session: SessionId(session),
            node: NodeId(node),
        })
    }
}

#[test]
fn sessions_of_removed_nodes_end() {
    let mut bench = Bench::with_two_nodes();
    check(&bench.open_as(2, 2), &["assign 2 complete of 0 ack 0"]);
    let remove = MembershipAction::RemoveNode {
        node: NodeId(2),
        lose_volumes: false,
        force: false,
        leaving: true,
    };
    let lines = bench.change_membership(3, remove);
    assert!(lines.contains(&"end session 2".to_owned()), "{lines:?}");
    check(&bench.open_as(3, 2), &["end session 3"]);
    let report = Report {
        sequence: 1,
        description: Some(NodeDescription::default()),
        ..Report::default()
    };
    check(&bench.report(3, report), &[]);
    // The manager does not wait for the removed node.
    assert_eq!(bench.core.wake_at, None);
    assert!(!bench.core.state().nodes.contains_key(&NodeId(2)));
}

#[test]
fn strangers_get_no_session() {
    let mut bench = Bench::with_two_nodes();
    check(&bench.open_as(9, 9), &["end session 9"]);
}
