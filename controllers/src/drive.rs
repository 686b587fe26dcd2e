//! Runs a controller. This is the only module that subscribes to the state, wakes controllers, and retries or cancels
//! their work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::State;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use manager::StateHandle;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use crate::limits::{PAUSE_PER_DECISION_TIME, RETRY, WAIT_PAUSE};
use crate::{Agenda, Controller, Input, alarm, stopped};

/// Performs a controller's work, and connects it with the rest of the engine. It makes no decisions.
pub(crate) trait Executor<C: Controller>: Clone + Send + Sync + 'static {
    /// After an error, the work can start again once a back-off has passed.
    fn perform(&self, work: C::Work) -> impl Future<Output = Result<C::Answer, Status>> + Send;

    /// Returns the events besides state changes that call for a decision.
    fn triggers(&self) -> Vec<Trigger> {
        Vec::new()
    }

    /// Gives the controller the facts that are not in the state.
    fn before_decision(&self, _controller: &mut C) {}

    /// Publishes what users can ask about the controller.
    fn after_decision(&self, _controller: &C) {}
}

pub(crate) type Trigger = BoxStream<'static, ()>;

/// Returns a trigger that fires after each change of a value.
pub(crate) fn trigger<T: Send + Sync + 'static>(value: watch::Receiver<T>) -> Trigger {
    Box::pin(stream::unfold(value, |mut value| async {
        value.changed().await.ok()?;
        Some(((), value))
    }))
}

/// Runs a controller until the manager stops. Dropping the future cancels all its work.
pub(crate) async fn drive<C: Controller>(
    state: &StateHandle,
    mut controller: C,
    executor: impl Executor<C>,
) {
    let Ok(mut changes) = subscribe(state).await else {
        return;
    };
    let mut triggers = stream::select_all(executor.triggers());
    let mut work = RunningWork::<C>::new();
    let started = Instant::now();
    loop {
        changes.mark_unchanged();
        executor.before_decision(&mut controller);
        let mut agenda = Agenda::new(work.handles.keys().cloned().collect());
        let decision = state.read_with_waits(move |state, waits| {
            let began = Instant::now();
            let uptime_ms = (began - started).as_millis() as u64;
            controller.decide(
                &Input {
                    state,
                    waits,
                    now: api::now(),
                    uptime_ms,
                },
                &mut agenda,
            );
            (controller, agenda, began.elapsed())
        });
        let Ok((decided, agenda, cost)) = decision.await else {
            return;
        };
        controller = decided;
        executor.after_decision(&controller);

        // Decisions block the manager's main loop, so a large cluster gets fewer of them.
        let rest_end = Instant::now() + cost * PAUSE_PER_DECISION_TIME;
        let pause_end = rest_end.max(Instant::now() + Duration::from_millis(C::PAUSE_MS));
        let changed = async {
            tokio::select! {
                // If the manager has stopped, the next read ends the loop.
                _ = changes.changed() => {}
                Some(()) = triggers.next() => {}
            }
            sleep_until(pause_end).await;
        };
        let alarm = alarm::ring(agenda.wake_at);
        let deadline = agenda
            .wake_at_uptime
            .and_then(|ms| started.checked_add(Duration::from_millis(ms)));
        work.follow(agenda, &executor);
        tokio::select! {
            () = changed => {}
            () = alarm => {}
            () = sleep_until(deadline.unwrap_or(started)), if deadline.is_some() => {}
            Some(ended) = work.tasks.join_next_with_id() => work.finish(ended, &mut controller),
        }
        // Much work that ends piece by piece would otherwise cause a decision each.
        if work.tasks.len() > 1 {
            sleep_until(rest_end).await;
        }
        while let Some(ended) = work.tasks.try_join_next_with_id() {
            work.finish(ended, &mut controller);
        }
    }
}

/// The key of work that has ended, with its answer unless it failed.
type Ended<C> = (<C as Controller>::Key, Option<<C as Controller>::Answer>);

struct RunningWork<C: Controller> {
    tasks: JoinSet<Ended<C>>,
    handles: BTreeMap<C::Key, AbortHandle>,
    /// The consecutive failures of work that is still wanted.
    failures: BTreeMap<C::Key, u32>,
}

impl<C: Controller> RunningWork<C> {
    fn new() -> Self {
        Self {
            tasks: JoinSet::new(),
            handles: BTreeMap::new(),
            failures: BTreeMap::new(),
        }
    }

    fn follow(&mut self, agenda: Agenda<C>, executor: &impl Executor<C>) {
        for key in &agenda.cancel {
            if let Some(task) = self.handles.remove(key) {
                task.abort();
            }
        }
        for (key, work) in agenda.start {
            let backoff = RETRY.delay(self.failures.get(&key).copied().unwrap_or(0));
            let executor = executor.clone();
            let task_key = key.clone();
            let task = self.tasks.spawn(async move {
                let result = Box::pin(executor.perform(work)).await;
                if let Err(status) = &result {
                    tracing::debug!("background work failed: {}", status.message());
                    // The work counts as running meanwhile, so no decision starts it early.
                    sleep(backoff).await;
                }
                (task_key, result.ok())
            });
            self.handles.insert(key, task);
        }
        self.failures
            .retain(|key, _| self.handles.contains_key(key));
    }

    fn finish(&mut self, ended: Result<(Id, Ended<C>), JoinError>, controller: &mut C) {
        // An error means that the work was cancelled, because a panic aborts a release build.
        let Ok((id, (key, answer))) = ended else {
            return;
        };
        // Work can also end just before it is cancelled.
        if self.handles.get(&key).is_none_or(|task| task.id() != id) {
            return;
        }
        self.handles.remove(&key);
        match answer {
            Some(answer) => {
                self.failures.remove(&key);
                controller.record(key, answer);
            }
            None => *self.failures.entry(key).or_default() += 1,
        }
    }
}

/// Waits until the state yields a value, for a request that follows the work of a controller.
pub(crate) async fn wait_for<T: Send + 'static>(
    state: &StateHandle,
    find: impl Fn(&State) -> Option<T> + Send + Sync + 'static,
) -> Result<T, Status> {
    let mut changes = subscribe(state).await?;
    let find = Arc::new(find);
    loop {
        changes.mark_unchanged();
        let find = find.clone();
        if let Some(value) = state.read(move |state| find(state)).await? {
            return Ok(value);
        }
        // Reads block the manager's main loop, so a burst of changes causes only one.
        sleep(WAIT_PAUSE).await;
        changes.changed().await.map_err(|_| stopped())?;
    }
}

/// Returns a channel that is marked after each change of the state.
pub(crate) async fn subscribe(state: &StateHandle) -> Result<watch::Receiver<()>, Status> {
    state.changes().await
}
