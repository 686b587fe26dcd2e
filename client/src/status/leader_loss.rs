//! Explains why a waiting command makes no progress. A manager that has lost its leader keeps its watches open, but has
//! no changes to send.

use tokio::time::Instant;

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::limits::LEADERLESS_WAIT;
use crate::report::Report;
use crate::report::progress::{Renderer, Status, step};

/// Sorts after the lines of the services.
const LINE: &str = "9 leader";

/// When the command first found its manager without a leader.
#[derive(Default)]
pub(crate) struct LeaderLoss(Option<Instant>);

/// Returns why the manager behind a client has no leader. The watch itself reports a lost engine.
pub(crate) async fn missing_leader(mut client: Client) -> Option<String> {
    let group = client.cluster().await.ok()?.group;
    match group.check_quorum() {
        Err(refusal) => Some(refusal.to_string()),
        Ok(()) => group
            .reachable_leader()
            .is_none()
            .then(|| "the managers are electing a new one".to_owned()),
    }
}

impl LeaderLoss {
    /// Reports each change in the result of [`missing_leader`], for a command without a progress display.
    pub(crate) fn warn(&mut self, reason: Option<String>, output: &dyn Report) {
        match (reason, self.0) {
            (Some(reason), None) => {
                output.warning(&format!(
                    "this manager has no leader, so it sees no changes: {reason}"
                ));
                self.0 = Some(Instant::now());
            }
            (None, Some(_)) => {
                output.note("this manager has a leader again");
                self.0 = None;
            }
            _ => {}
        }
    }

    /// Shows the result of [`missing_leader`]. Fails once the leader has been missing for too long.
    pub(crate) fn update(
        &mut self,
        reason: Option<String>,
        renderer: &mut dyn Renderer,
    ) -> Outcome {
        let Some(reason) = reason else {
            if self.0.is_some() {
                renderer.update(LINE, step("leader", "is back", String::new(), Status::Done));
            }
            self.0 = None;
            return Ok(());
        };
        if self.0.get_or_insert_with(Instant::now).elapsed() < LEADERLESS_WAIT {
            renderer.update(LINE, step("leader", "lost", reason, Status::Working));
            return Ok(());
        }
        renderer.update(LINE, step("leader", "lost", String::new(), Status::Failed));
        Err(Failure::new(format!("this manager has no leader: {reason}"))
            .hint("the change was accepted, and continues wherever the managers have a quorum; run `orc status` on another manager"))
    }
}
