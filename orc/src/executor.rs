//! Runs the asynchronous part of a command.

use client::failure::{Context, Outcome};

/// Runs a command that uses the engine. One thread is enough, and starts fastest.
pub(crate) fn run_async(command: impl Future<Output = Outcome>) -> Outcome {
    // With its own type, each command would be compiled several times, together with the runtime's loop.
    let command: std::pin::Pin<Box<dyn Future<Output = Outcome>>> = Box::pin(command);
    let runtime = runtime()?;
    let result = runtime.block_on(command);
    // Do not wait for a thread that reads the terminal, because it may wait for a key forever.
    runtime.shutdown_background();
    result
}
/// Creates a runtime for a client.
pub(crate) fn runtime() -> Outcome<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.doing(|| "cannot start".to_owned())
}
