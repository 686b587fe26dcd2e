//! The main loop: passes events to the core, and performs its outputs. It never blocks on anything
//! else.

use std::sync::Arc;

use cluster::{NodeId, Timestamp};
use tokio::sync::{mpsc, watch};

use crate::core::{AgentCore, Input, Output, Update};
use crate::execute::Executor;
use crate::limits::{EVENTS, EVENTS_AT_ONCE, QUIET_MS};
use crate::outbox::Outbox;
use crate::peers::Peers;
use crate::store::Store;

/// An event for the loop.
pub(crate) enum Event {
    /// The manager sent assignments.
    Assigned(Update, Option<cluster::Position>),
    /// An input that goes to the core as it is.
    Input(Input),
    /// A user wants to see the objects of this node.
    Look(Viewer),
}

/// Reads the core between two steps.
pub(crate) type Viewer = Box<dyn FnOnce(&AgentCore, Timestamp) + Send>;

impl Event {
    /// Returns whether these are the complete assignments from a manager.
    fn is_complete(&self) -> bool {
        matches!(self, Event::Assigned(Update::Complete(_), _))
    }
}

/// Creates the channel that carries events to the loop.
pub(crate) fn channel() -> (mpsc::Sender<Event>, mpsc::Receiver<Event>) {
    mpsc::channel(EVENTS)
}

/// The loop before it runs.
pub(crate) struct Loop {
    pub(crate) node: NodeId,
    /// The first inputs: what an earlier run of the agent left.
    pub(crate) found: Vec<Input>,
    pub(crate) store: Store,
    pub(crate) peers: Peers,
    pub(crate) executor: Executor,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) port_problems: watch::Sender<Vec<String>>,
    pub(crate) inbox: mpsc::Receiver<Event>,
    pub(crate) stopped: watch::Receiver<bool>,
}

impl Loop {
    /// Runs until the agent stops. Actions in progress are then completed, and the next agent finds
    /// their results.
    pub(crate) async fn run(mut self) {
        let mut clock = api::SteadyClock::start();
        let mut stopped = self.stopped.clone();
        let mut core = AgentCore::new(self.node);
        let mut wake = None;
        for input in &self.found {
            if let Input::Assigned(update) = input {
                self.peers.update(update);
            }
        }
        let outputs = core.step_all(std::mem::take(&mut self.found), clock.now());
        self.perform(outputs, &mut wake);
        let (mut events, mut viewers) = (Vec::new(), Vec::new());
        let soon = move || Some(clock.now().plus_ms(QUIET_MS));
        let mut quiet_at = soon();
        let mut parents = self.executor.tools().net.parent_changes();
        loop {
            let mut complete = false;
            let mut inputs = tokio::select! {
                count = self.inbox.recv_many(&mut events, EVENTS_AT_ONCE) => {
                    if count == 0 {
                        return;
                    }
                    complete = events.iter().any(Event::is_complete);
                    if events.iter().any(|event| matches!(event, Event::Assigned(..))) {
                        quiet_at = soon();
                    }
                    self.inputs(&mut events, &mut viewers)
                }
                () = clock.sleep_until(wake) => {
                    wake = None;
                    vec![Input::Wake]
                }
                Ok(()) = parents.changed() => vec![Input::ParentAppeared],
                () = clock.sleep_until(quiet_at) => {
                    quiet_at = None;
                    host_ops::memory::release();
                    continue;
                }
                // An error means that the agent was dropped.
                _ = stopped.wait_for(|stopped| *stopped) => return,
            };
            inputs.splice(..0, clock.new_offset().map(Input::ClockSet));
            let outputs = core.step_all(inputs, clock.now());
            if complete {
                self.outbox
                    .found(self.executor.unknown_volumes(&core.known_volumes()));
            }
            self.perform(outputs, &mut wake);
            if core.has_shut_down() {
                return;
            }
            if complete {
                self.outbox.answer();
            }
            let problems = core.port_problems_of_node();
            self.port_problems.send_if_modified(|known| {
                let before = std::mem::replace(known, problems);
                before != *known
            });
            viewers
                .drain(..)
                .for_each(|viewer| viewer(&core, clock.now()));
        }
    }

    /// Converts events to inputs, and saves assignments in the store. Requests of users are added to `viewers`.
    fn inputs(&self, events: &mut Vec<Event>, viewers: &mut Vec<Viewer>) -> Vec<Input> {
        let input = |event| {
            Some(match event {
                Event::Assigned(update, position) => {
                    self.store.save_assignments(&update, position);
                    self.peers.update(&update);
                    // After a power cut without a manager, only tasks whose open gate was saved start again.
                    let is_about_others = matches!(&update, Update::Delta(delta) if delta.tasks.is_empty() && delta.routes.is_none());
                    if self.peers.exist() && !is_about_others {
                        self.store.flush();
                    }
                    Input::Assigned(Box::new(update))
                }
                Event::Input(input) => input,
                Event::Look(viewer) => {
                    viewers.push(viewer);
                    return None;
                }
            })
        };
        events.drain(..).filter_map(input).collect()
    }

    fn perform(&self, outputs: Vec<Output>, wake: &mut Option<Timestamp>) {
        for output in outputs {
            match output {
                Output::Do(id, action) => self.executor.begin(id, action),
                Output::Zone(network, changes) => self.executor.change_zone(&network, changes),
                Output::View(task, view) => self.executor.set_view(task, view),
                Output::Routes(plan) => self.executor.tools().proxies.set_plan(plan),
                Output::Report(report) => self.outbox.report(report, self.executor.backlog()),
                Output::WakeAt(at) => *wake = Some(at),
                Output::Resync => self.outbox.resync(),
            }
        }
    }
}
