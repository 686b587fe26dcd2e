//! Tests of the hub.

use cluster::rows::{KnownRows, Rows};
use cluster::{
    ApplyStack, Change, ChangeKind, FileDigests, Forgotten, NetworkName, NetworkSpec,
    ResourceAction, StackSpec, Timestamp, VolumeName, VolumeSpec,
};
use tonic::Code;

use super::*;

fn apply(state: &mut State, stack: &str) -> StateChanges {
    let project = serde_json::json!({"name": stack, "services": {"web": {"image": "a"}}});
    let project = serde_json::from_value(project).unwrap();
    let spec = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
    let apply = ApplyStack {
        force_recreate: ["web".to_owned()].into(),
        ..ApplyStack::new(spec)
    };
    let kind = ChangeKind::ApplyStack(Box::new(apply));
    let events = state
        .apply(Change {
            at: Timestamp(1),
            kind,
        })
        .unwrap();
    StateChanges {
        events: events.into_iter().collect(),
        ..StateChanges::default()
    }
}

/// Returns the kinds of the events received so far.
fn received(events: &mut mpsc::Receiver<WatchResult>) -> Vec<String> {
    let mut lines = Vec::new();
    while let Ok(received) = events.try_recv() {
        lines.push(
            match received.map(|event| WatchUpdate::from_event(event).unwrap()) {
                Ok(WatchUpdate::Stack(view)) => format!("stack {}", view.name),
                Ok(WatchUpdate::Service { service, .. }) => format!("service {service}"),
                Ok(WatchUpdate::Task { task, .. }) => format!("task {task}"),
                Ok(WatchUpdate::StackGone(name)) => format!("gone {name}"),
                Ok(WatchUpdate::Synced) => "synced".to_owned(),
                Ok(WatchUpdate::Objects(objects)) => format!("{} objects", objects.len()),
                Err(status) => format!("{:?}", status.code()),
            },
        );
    }
    lines
}

#[test]
fn watchers_get_changes_of_their_stack_and_every_version() {
    let (mut hub, mut state, waits) = (Hub::default(), State::new(), Waits::default());
    apply(&mut state, "own");
    let mut own = hub.add(Scope::Stack(StackName("own".into())), &state, &waits);
    let mut all = hub.add(Scope::Stacks, &state, &waits);
    for stack in ["other", "own"] {
        let changes = apply(&mut state, stack);
        hub.publish(&changes, &state, &waits);
    }
    let key = ServiceKey::new(&StackName("own".into()), "web");
    hub.publish(
        &StateChanges {
            waits: [key].into(),
            ..StateChanges::default()
        },
        &state,
        &waits,
    );
    let start = ["stack own", "synced"];
    let mine_only = ["synced", "stack own", "synced", "service web", "synced"];
    assert_eq!(received(&mut own), [&start[..], &mine_only[..]].concat());
    assert_eq!(
        received(&mut all),
        [&start[..], &["stack other"][..], &mine_only[..]].concat()
    );
}

#[test]
fn slow_watchers_are_disconnected_with_an_error() {
    let (mut hub, mut state, waits) = (Hub::default(), State::new(), Waits::default());
    let changes = apply(&mut state, "shop");
    let mut slow = hub.add(Scope::Stacks, &state, &waits);
    for _ in 0..MAX_WATCH_BACKLOG {
        hub.publish(&changes, &state, &waits);
    }
    assert!(hub.watchers.is_empty());
    let received = received(&mut slow);
    assert_eq!(
        (received.len(), received.last().map(String::as_str)),
        (MAX_WATCH_BACKLOG + 1, Some("Aborted"))
    );
}

#[test]
fn watchers_above_the_limit_are_refused() {
    let (mut hub, state, waits) = (Hub::default(), State::new(), Waits::default());
    let watchers: Vec<_> = (0..MAX_WATCHERS)
        .map(|_| hub.add(Scope::Stacks, &state, &waits))
        .collect();
    let refused = hub.add(Scope::Stacks, &state, &waits).try_recv().unwrap();
    assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
    drop(watchers);
    assert_eq!(
        received(&mut hub.add(Scope::Stacks, &state, &waits)),
        ["synced"]
    );
}

/// A hub that gets the events of changed rows, as in a manager.
struct Replicated {
    hub: Hub,
    draft: State,
    state: State,
    known: KnownRows,
}

impl Replicated {
    fn of(draft: State) -> Self {
        let rows = Rows::default().with(&draft.clone().into_rows());
        let (state, known) = State::from_rows(&rows).unwrap();
        Self {
            hub: Hub::default(),
            draft,
            state,
            known,
        }
    }

    /// Adds a watcher, and discards its first copy of the state.
    fn watch(&mut self, scope: Scope) -> mpsc::Receiver<WatchResult> {
        let mut events = self.hub.add(scope, &self.state, &Waits::default());
        received(&mut events);
        events
    }

    fn apply(&mut self, kind: ChangeKind) {
        let at = Timestamp(1);
        self.draft.apply(Change { at, kind }).unwrap();
        let rows = self.known.changes(&self.state, &mut self.draft).unwrap();
        let events = self.known.read_changes(&mut self.state, &rows).unwrap();
        let changes = StateChanges {
            events: events.into_iter().collect(),
            ..StateChanges::default()
        };
        self.hub.publish(&changes, &self.state, &Waits::default());
    }
}

#[test]
fn a_standalone_volume_or_network_resends_no_stack_to_those_who_watch_everything() {
    let create_volume = |name: &str| {
        ChangeKind::SetResource(ResourceAction::CreateVolume(Box::new(VolumeSpec {
            name: VolumeName(name.into()),
            compose: Default::default(),
        })))
    };
    let mut state = State::new();
    apply(&mut state, "shop");
    let mut manager = Replicated::of(state);
    manager.apply(create_volume("first"));
    let mut everything = manager.watch(Scope::Everything);
    let mut shop = manager.watch(Scope::Stack(StackName("shop".into())));
    let mut standalone = manager.watch(Scope::Stack(StackName::standalone()));
    let whole = format!("stack {}", StackName::standalone());

    let name = VolumeName("second".into());
    for kind in [
        create_volume("second"),
        ChangeKind::SetResource(ResourceAction::RemoveVolume(name.clone())),
        ChangeKind::Forget(Forgotten::Volume(name)),
    ] {
        manager.apply(kind);
        assert_eq!(received(&mut everything), ["1 objects", "synced"]);
        assert_eq!(received(&mut shop), ["synced"]);
        assert_eq!(received(&mut standalone), [&whole, "synced"]);
    }

    let network = NetworkSpec {
        name: NetworkName("extra".into()),
        ..NetworkSpec::shared()
    };
    let declare = ResourceAction::CreateNetwork(Box::new(network));
    manager.apply(ChangeKind::SetResource(declare));
    assert_eq!(received(&mut everything), ["synced"]);
}
