//! A manager that gets only the rows that the leader's changes have led to.

use std::collections::BTreeSet;

use cluster::rows::{KnownRows, Rows};
use cluster::view::{StackView, Waits};
use cluster::{Event, ServiceKey, StackName, State};

pub(crate) struct Follower {
    pub(crate) state: State,
    known: KnownRows,
    /// The rows as a disk would have them.
    pub(crate) rows: Rows,
}

impl Follower {
    pub(crate) fn of(leader: &State) -> Self {
        let rows = Rows::default().with(&leader.clone().into_rows());
        let (state, known) = State::from_rows(&rows).expect("intact rows");
        Self { state, known, rows }
    }

    /// Reads the leader's changes, and checks the state, its lookup tables, and the events for watchers.
    pub(crate) fn follow(&mut self, leader: &mut State) {
        let before = self.state.clone();
        if let Some(changes) = self.known.changes(&before, leader) {
            let events = self.known.read_changes(&mut self.state, &changes);
            self.rows = self.rows.with(&changes);
            self.check_events(&before, &events.expect("intact rows"));
        }
        assert_eq!(self.state, *leader);
        assert!(self.state.has_exact_lookup());
    }

    /// Checks that each part of a view that has changed is named by an event.
    fn check_events(&self, before: &State, events: &[Event]) {
        // Views begin to name nodes, but the engine ends all watches when it creates a cluster.
        if before.cluster.is_none() && self.state.cluster.is_some() {
            return;
        }
        let view = |state: &State, name| state.stack_view(name, &Waits::default());
        for name in BTreeSet::from_iter(before.stacks.keys().chain(self.state.stacks.keys())) {
            let (old, new) = (view(before, name), view(&self.state, name));
            if events.iter().any(|event| self.renews_stack(event, name)) {
                continue;
            }
            let (mut old, mut new) = old.zip(new).expect("an event for a new or removed stack");
            for view in [&mut old, &mut new] {
                Self::remove_announced(view, events);
            }
            assert_eq!(old, new, "{events:?}");
        }
    }

    fn renews_stack(&self, event: &Event, stack: &StackName) -> bool {
        match event {
            Event::Stack(name) | Event::StackGone(name) => name == stack,
            _ => self.state.stack_listing(event).as_ref() == Some(stack),
        }
    }

    fn remove_announced(view: &mut StackView, events: &[Event]) {
        view.services.retain(|name, service| {
            let key = ServiceKey::new(&view.name, name);
            service.tasks.retain(|id, task| {
                let named = [
                    Event::Task(*id, key.clone()),
                    Event::TaskGone(*id, key.clone()),
                    Event::Node(task.task.node),
                ];
                !named.iter().any(|event| events.contains(event))
            });
            let named = [Event::Service(key.clone()), Event::ServiceGone(key)];
            !named.iter().any(|event| events.contains(event))
        });
    }
}
