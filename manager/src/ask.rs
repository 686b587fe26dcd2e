//! Requests of the services to the main loop.

use cluster::{ChangeKind, State};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use crate::control::failure_status;
use crate::run::{Event, Loop};

/// Sends an event to the main loop and waits for the answer.
pub(crate) async fn ask<T>(
    events: &mpsc::Sender<Event>,
    event: impl FnOnce(oneshot::Sender<T>) -> Event,
) -> Result<T, Status> {
    let stopping = || Status::unavailable("the manager is stopping");
    let (answer, answered) = oneshot::channel();
    let sent = events.send(event(answer)).await;
    sent.map_err(|_| stopping())?;
    answered.await.map_err(|_| stopping())
}

/// Runs a query in the main loop, and returns its result.
pub(crate) async fn query<T: Send + 'static>(
    events: &mpsc::Sender<Event>,
    query: impl FnOnce(&mut Loop) -> T + Send + 'static,
) -> Result<T, Status> {
    ask(events, |answer| {
        // Sending fails only if the client has stopped waiting.
        Event::Query(Box::new(move |main| drop(answer.send(query(main)))))
    })
    .await
}

/// Returns a part of the state.
pub(crate) async fn read<T: Send + 'static>(
    events: &mpsc::Sender<Event>,
    read: impl FnOnce(&State) -> T + Send + 'static,
) -> Result<T, Status> {
    query(events, move |main| read(main.core.state())).await
}

/// Changes the state through the leader.
pub(crate) async fn submit(events: &mpsc::Sender<Event>, kind: ChangeKind) -> Result<(), Status> {
    let kind = Box::new(kind);
    let result = ask(events, |answer| Event::Request { kind, answer }).await?;
    result.map(drop).map_err(|failure| failure_status(&failure))
}
