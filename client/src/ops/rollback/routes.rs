//! Keeps `orc up --wait --rollback` from reporting success while a closed port is about to cause a rollback.

use cluster::{History, StackName, Version};

use crate::Client;
use crate::failure::Outcome;
use crate::limits::CLOSED_PORT_PAUSE;
use crate::report::Report;

impl Client {
    /// Waits until the routed ports that the watched revision `own` has closed are open, or until its rollback has ended.
    pub(crate) async fn await_closed_ports(
        &mut self,
        stack: &StackName,
        own: u64,
        output: &dyn Report,
    ) -> Outcome<History> {
        let mut has_explained = false;
        loop {
            // The history comes last, so that it has the rollback that has opened one.
            let overview = self.routes_overview().await?;
            let nodes = overview.proxies.keys().copied();
            let proxies = self.proxy_statuses(nodes, Version::default()).await;
            let history = self.history(&stack.0).await?.unwrap_or_default();
            let mut routes = (overview.routes.iter())
                .filter(|(_, route)| route.owner.stack == *stack && !route.is_alias);
            let closed = routes.find_map(|(id, route)| {
                let mut targets = route.targets.iter().map(|view| &view.target);
                targets.find_map(|target| history.newly_closed_port(id, target, &proxies))
            });
            let is_watched =
                (history.revision(own)).is_some_and(|revision| history.is_watched(revision));
            let is_rolling_out = history.guard().is_some_and(|guard| guard.pause.is_none())
                && (history.newest())
                    .is_some_and(|last| last.number == own || last.note.failure.is_some());
            match closed {
                Some(reason) if is_watched && !has_explained => {
                    has_explained = true;
                    output.note(&format!("waiting for a route's port: {reason}"));
                }
                Some(_) if is_watched => {}
                _ if is_rolling_out => {}
                _ => return Ok(history),
            }
            // No watch carries the ports, so this polls.
            tokio::time::sleep(CLOSED_PORT_PAUSE).await;
        }
    }
}
