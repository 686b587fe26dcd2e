//! Groups of three managers.

use super::*;
use crate::limits::KEPT_ENTRIES;

/// Three managers whose messages arrive immediately, except those of a disconnected one.
pub(super) struct Group3 {
    pub(super) benches: Vec<Bench>,
    pub(super) cut: Option<usize>,
    trace: Vec<String>,
    /// The manager whose disk does not complete the write of a snapshot.
    stalled: Option<usize>,
    /// The manager whose entries arrive damaged.
    damages: Option<usize>,
}

impl Group3 {
    fn new(seed: u64) -> Self {
        let benches = (1..=3)
            .map(|id| {
                let disk = Stored::first(&[1, 2, 3]);
                let core = ManagerCore::new(id, seed + id, &disk).unwrap();
                Bench {
                    core,
                    disk,
                    writing: Vec::new(),
                    now: Timestamp(1_000),
                    replies: Vec::new(),
                }
            })
            .collect();
        let mut group = Self::of(benches);
        for at in 0..3 {
            let outputs = group.benches[at].core.start(Timestamp(1_000));
            group.deliver(at, outputs);
        }
        group
    }

    pub(super) fn of(benches: Vec<Bench>) -> Self {
        Self {
            benches,
            cut: None,
            stalled: None,
            damages: None,
            trace: Vec::new(),
        }
    }

    pub(super) fn deliver(&mut self, from: usize, outputs: Vec<Output>) {
        let messages: Vec<PeerMessage> = outputs
            .iter()
            .filter_map(|o| {
                if let Output::Send(m) = o {
                    Some(m.clone())
                } else {
                    None
                }
            })
            .collect();
        let lines = self.benches[from].take(outputs);
        self.trace
            .extend(lines.into_iter().map(|line| format!("{from}: {line}")));
        while self.benches[from]
            .writing
            .first()
            .is_some_and(|next| !next.replaces_all || self.stalled != Some(from))
        {
            let persist = self.benches[from].writing.remove(0);
            let sequence = persist.sequence;
            self.benches[from].disk.apply(persist);
            self.input(from, Input::Persisted(sequence));
        }
        for mut message in messages {
            if let Some(snapshot) = &mut message.snapshot {
                *snapshot = self.benches[from].disk.snapshot.clone().into();
            }
            let to = usize::try_from(NodeId::of_member(message.to).0).unwrap() - 1;
            for entry in message
                .entries
                .iter_mut()
                .filter(|_| self.damages == Some(to))
            {
                let position = entry.data.windows(7).position(|word| word == b"content");
                entry.data[position.unwrap()] = b'C';
            }
            if self.cut != Some(from) && self.cut != Some(to) {
                self.input(to, Input::Peer(message));
            }
        }
    }

    pub(super) fn input(&mut self, at: usize, input: Input) {
        let now = self.benches[at].now;
        let outputs = self.benches[at].core.step(input, now);
        self.deliver(at, outputs);
    }

    fn tick(&mut self, times: usize) {
        for _ in 0..times {
            for at in 0..3 {
                self.benches[at].now = self.benches[at].now.plus_ms(100);
                self.input(at, Input::Tick);
            }
        }
    }

    /// Ticks all managers, also those of a group that grows, and completes their writes.
    pub(super) fn tick_each(&mut self) {
        for at in 0..self.benches.len() {
            self.benches[at].now = self.benches[at].now.plus_ms(100);
            self.input(at, Input::Tick);
        }
    }

    /// Returns the only leader among the connected managers.
    fn leader(&self) -> usize {
        let leaders: Vec<usize> = (0..3)
            .filter(|at| self.cut != Some(*at) && self.benches[*at].core.is_leading())
            .collect();
        assert_eq!(leaders.len(), 1, "leaders: {leaders:?}");
        leaders[0]
    }

    fn request(&mut self, id: u64, kind: ChangeKind) -> bool {
        let leader = self.leader();
        self.input(
            leader,
            Input::Request {
                id: RequestId(id),
                kind,
            },
        );
        self.benches[leader]
            .replies
            .iter()
            .any(|(reply, result)| reply.0 == id && result.is_ok())
    }
}

#[test]
fn three_managers_survive_the_loss_of_one() {
    for seed in 0..20 {
        let mut group = Group3::new(seed);
        group.tick(50);
        assert!(group.benches[0].core.tick_ms().is_some());
        assert!(group.request(1, apply_change("first", "a")));
        let first = group.leader();
        group.cut = Some(first);
        group.tick(80);
        assert_ne!(group.leader(), first);
        assert!(
            !group.benches[first].core.is_leading(),
            "a disconnected leader must step down"
        );
        for id in 0..KEPT_ENTRIES.0 as u64 + SAVE_AFTER_ENTRIES {
            assert!(group.request(10 + id, create_secret(id)));
            if seed > 0 {
                // Only one seed needs enough entries for a snapshot.
                break;
            }
        }
        group.cut = None;
        group.tick(80);
        let states: Vec<&State> = group
            .benches
            .iter()
            .map(|bench| bench.core.state())
            .collect();
        assert!(
            states[0] == states[1] && states[1] == states[2],
            "seed {seed}: the states differ"
        );
        assert!(states[0].stacks.contains_key(&StackName("first".into())));
        let behind = group.benches[first].disk.snapshot.index;
        assert_eq!(
            behind > 1,
            seed == 0,
            "only managers that are far behind get a snapshot"
        );
    }
}

#[test]
fn a_follower_whose_entry_is_damaged_fetches_the_state_of_the_leader() {
    let mut group = Group3::new(1);
    group.tick(50);
    let wrong = (group.leader() + 1) % 3;
    group.damages = Some(wrong);
    assert!(group.request(1, create_secret(1)));
    group.damages = None;
    let cores = group.benches.iter().map(|bench| &bench.core);
    assert!(
        cores
            .map(ManagerCore::has_wrong_state)
            .eq((0..3).map(|at| at == wrong))
    );
    assert!(group.benches[wrong].core.state().files.is_empty());

    assert!(group.request(2, create_secret(2)));
    group.tick(80);
    for bench in &group.benches {
        let (saved, _) = State::from_rows(&bench.disk.snapshot.rows).unwrap();
        assert!(saved.files.values().all(|file| file.digest == "content"));
        assert_eq!(
            (bench.core.state().files.len(), bench.core.has_wrong_state()),
            (2, false)
        );
    }
}

#[test]
fn a_leader_that_is_cut_off_does_not_answer_from_its_own_state() {
    let mut group = Group3::new(1);
    group.tick(50);
    assert!(group.request(1, apply_change("shop", "a")));
    assert!(group.request(2, apply_change("shop", "a")));

    let old = group.leader();
    group.cut = Some(old);
    let (id, kind) = (RequestId(3), apply_change("shop", "a"));
    group.input(old, Input::Request { id, kind });
    group.tick(80);
    assert_eq!(
        group.benches[old].replies.last(),
        Some(&(id, Err(Failure::NotLeader)))
    );
}

#[test]
fn a_voter_that_loses_its_leader_while_it_writes_a_snapshot_waits_for_the_disk() {
    let mut group = Group3::new(1);
    group.tick(50);
    let (leader, slow) = (group.leader(), (group.leader() + 1) % 3);
    (group.cut, group.stalled) = (Some(slow), Some(slow));
    for id in 0..KEPT_ENTRIES.0 as u64 + SAVE_AFTER_ENTRIES {
        assert!(group.request(id, create_secret(id)));
    }
    group.cut = None;
    group.tick(10);
    assert!(group.benches[slow].writing[0].replaces_all);
    group.cut = Some(leader);
    let take_over = PeerMessage {
        kind: ::raft::eraftpb::MessageType::MsgTimeoutNow as i32,
        from: leader as u64 + 1,
        to: slow as u64 + 1,
        term: group.benches[leader].disk.vote.term,
        ..PeerMessage::default()
    };
    group.input(slow, Input::Peer(take_over));
    group.tick(80);
    group.stalled = None;
    group.tick(80);
    assert!(group.request(u64::MAX, apply_change("blog", "a")));
}

#[test]
fn the_same_seed_gives_the_same_outputs() {
    let course = |seed| {
        let mut group = Group3::new(seed);
        group.tick(40);
        group.request(1, apply_change("shop", "a"));
        group.cut = Some(group.leader());
        group.tick(60);
        group.trace
    };
    assert_eq!(course(3), course(3));
}

/// Adds a manager to the cluster of the first one, as `orc join` with a manager's token does.
pub(super) fn admit(id: u64) -> ChangeKind {
    let candidate = cluster::Candidate {
        secret_hash: "secret".into(),
        node: NodeId(id),
        name: format!("n{id}"),
        key: format!("key {id}"),
        labels: Default::default(),
        resources: Default::default(),
        description: NodeDescription::default(),
        import: Default::default(),
    };
    ChangeKind::Membership(cluster::MembershipAction::Admit(Box::new(candidate)))
}

#[test]
fn a_second_manager_gets_a_vote_when_a_third_one_joins() {
    let mut first = Bench::with_manager_token();
    let mut others: Vec<Bench> = Vec::new();
    for id in [2, 3] {
        first.request(100 + id, admit(id));
        first.write_all();
        let disk = Stored::joining(first.core.state().managers().unwrap().numbers[&NodeId(id)]);
        let core = ManagerCore::new(disk.member, id, &disk).unwrap();
        others.push(Bench {
            core,
            disk,
            writing: Vec::new(),
            now: Timestamp(1_000),
            replies: Vec::new(),
        });
        let mut group = Group3::of(std::iter::once(first).chain(others).collect());
        for _ in 0..50 {
            group.tick_each();
        }
        let members = group.benches[0].core.group.members().clone();
        let expect = match id {
            2 => (vec![1], vec![2]),
            _ => (vec![1, 2, 3], vec![]),
        };
        let nodes = |numbers: &[u64]| numbers.iter().map(|n| NodeId::of_member(*n).0).collect();
        assert_eq!((nodes(&members.voters), nodes(&members.standbys)), expect);
        let states: Vec<&State> = group.benches.iter().map(|b| b.core.state()).collect();
        assert!(
            states.iter().all(|state| *state == states[0]),
            "the states differ"
        );
        let mut benches = group.benches.into_iter();
        first = benches.next().unwrap();
        others = benches.collect();
    }
}
