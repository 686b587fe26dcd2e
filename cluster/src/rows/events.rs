//! Tells watchers which objects the changed rows belong to. Every manager derives the same events from an entry.

use std::collections::BTreeSet;

use super::Key;
use super::read::Reader;
use crate::{Event, Network, NetworkName, NodeId, Source, Stack, StackName, Volume, VolumeName};

impl Reader<'_> {
    /// Records the events of a row that do not depend on its content.
    pub(super) fn announce(&mut self, key: &Key) {
        let event = match key {
            Key::Facts(id) => match self.state.tasks.get(id) {
                Some(task) => Event::Task(*id, task.service.clone()),
                None => return,
            },
            Key::History(name) | Key::Rollback(name) | Key::Rights(name) => {
                Event::Stack(name.clone())
            }
            Key::VolumeIds(name) | Key::VolumeMarks(name) => Event::Volume(name.clone()),
            Key::Followed(source, _) => Event::Source(source.clone()),
            Key::Store(id) => Event::Store(*id),
            Key::Cluster | Key::TokenLabels(_) | Key::Detection => Event::Membership,
            Key::Job(_) | Key::RestoredSite => Event::Jobs,
            Key::User(_) | Key::Login(_) | Key::Dashboard | Key::AuditEntry(_) => Event::Access,
            Key::Notification(_) => Event::Notifications,
            Key::File(_)
            | Key::Trust(_)
            | Key::Homes(_)
            | Key::Routing
            | Key::Certificate(_)
            | Key::Target(_) => Event::Files,
            Key::Head | Key::Release | Key::Counters | Key::Request(_) => return,
            // The events of these rows depend on their content.
            Key::Spec(_)
            | Key::Stack(_)
            | Key::Service(_)
            | Key::Task(_)
            | Key::Source(_)
            | Key::Node(_)
            | Key::Network(_)
            | Key::Volume(_) => return,
        };
        self.events.push(event);
    }

    pub(super) fn announce_stack(&mut self, name: StackName, old: Option<Stack>) {
        let new = self.state.stacks.get(&name);
        let grants = |stack: Option<&Stack>| stack.map(|stack| stack.docker_grants.clone());
        let [before, after] = [old.as_ref(), new].map(|stack| grants(stack).unwrap_or_default());
        // The view of a service shows its access to Docker's API.
        let granted = (&before ^ &after).into_iter();
        let granted = granted.flat_map(|key| self.state.holders_of_grant(&key));
        self.events.extend(granted.map(Event::Service));
        // Otherwise only its declared networks change. They have their own events, and no view shows the declarations.
        if name.is_standalone() && old.is_some() && new.is_some() {
            return;
        }
        self.events.push(match new {
            Some(_) => Event::Stack(name),
            None => Event::StackGone(name),
        });
    }

    pub(super) fn announce_source(&mut self, name: String, old: Option<Source>) {
        let new = self.state.sources.get(&name);
        let kept = BTreeSet::from_iter(new.into_iter().flat_map(Source::digests));
        let mut former = old.iter().flat_map(Source::digests);
        if former.any(|digest| !kept.contains(digest)) {
            self.events.push(Event::Files);
        }
        self.events.push(Event::Source(name));
    }

    /// The view of a stack lists its networks, so it also changes when another stack adopts one.
    pub(super) fn announce_network(&mut self, name: NetworkName, old: Option<Network>) {
        let event = Event::Network(name);
        self.announce_object(event, old.map(|old| old.stack));
    }

    pub(super) fn announce_volume(&mut self, name: VolumeName, old: Option<Volume>) {
        let old = old.filter(Volume::is_in_stack_view);
        self.announce_object(Event::Volume(name), old.map(|old| old.stack));
    }

    /// Also announces the stack whose view listed the object before, unless the object's event implies that stack.
    fn announce_object(&mut self, event: Event, former_stack: Option<StackName>) {
        if former_stack != self.state.stack_listing(&event) {
            self.events.extend(former_stack.map(Event::Stack));
        }
        self.events.push(event);
    }

    pub(super) fn announce_node(&mut self, id: NodeId, was_member: bool) {
        if was_member != self.state.nodes.contains_key(&id) {
            self.events.push(Event::Membership);
        }
        self.events.push(Event::Node(id));
    }

    /// Returns the events of all rows. Histories, rights and volumes can outlive their stack, which then has no view.
    pub(super) fn into_events(mut self) -> Vec<Event> {
        self.events.retain(|event| match event {
            Event::Stack(name) => self.state.stacks.contains_key(name),
            _ => true,
        });
        self.events
    }
}
