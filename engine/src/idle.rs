//! Decides when an unused engine exits.

use std::time::Duration;

use tokio::sync::watch;

/// Returns once the engine has had no stacks and no clients for the time `limit`, unless it `is_needed` then.
pub(crate) async fn idle_for(
    mut idle: manager::Idle,
    mut clients: watch::Receiver<usize>,
    limit: Duration,
    is_needed: impl Fn() -> bool,
) {
    loop {
        idle.becomes(true).await;
        // Fails only if the server has stopped, which needs no special handling here.
        let _ = clients.wait_for(|count| *count == 0).await;
        if !idle.is() {
            continue;
        }
        tokio::select! {
            () = tokio::time::sleep(limit) => if !is_needed() { return },
            () = idle.becomes(false) => {}
            _ = clients.wait_for(|count| *count > 0) => {}
        }
    }
}
