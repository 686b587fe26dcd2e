//! Requests of the services to the main loop.

use cluster::State;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use crate::run::Event;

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

/// Returns a part of the state.
pub(crate) async fn read<T: Send + 'static>(
    events: &mpsc::Sender<Event>,
    read: impl FnOnce(&State) -> T + Send + 'static,
) -> Result<T, Status> {
    ask(events, |answer| {
        // Sending fails only if the client has stopped waiting.
        Event::Read(Box::new(move |core| drop(answer.send(read(core.state())))))
    })
    .await
}
