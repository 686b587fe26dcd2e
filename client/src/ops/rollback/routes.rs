//! Keeps `orc up --wait --rollback` from reporting success while a closed port is about to cause a rollback.

use cluster::{ApplyStack, Rollout, Version};

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::limits::CLOSED_PORT_PAUSE;

impl Client {
    /// Waits until the routed ports that a watched revision has closed are open, or until its rollback has ended.
    pub async fn confirm_routes(&mut self, put: &ApplyStack) -> Outcome {
        if !put.spec.services.values().any(|spec| spec.has_routes()) {
            return Ok(());
        }
        let stack = &put.spec.name;
        let mut deployed = None;
        loop {
            // No watch carries the ports. The history comes last, so that it has the rollback that has opened one.
            let overview = self.routes_overview().await?;
            let nodes = overview.proxies.keys().copied();
            let proxies = self.proxy_statuses(nodes, Version::default()).await;
            let history = self.history(&stack.0).await?.unwrap_or_default();
            deployed = deployed.or(history.newest().map(|newest| newest.number));
            let Some(revision) = deployed.and_then(|number| history.revision(number)) else {
                return Ok(());
            };
            let mut routes = (overview.routes.iter())
                .filter(|(_, route)| route.owner.stack == *stack && !route.is_alias);
            let has_closed_port = routes.any(|(id, route)| {
                let mut targets = route.targets.iter().map(|view| &view.target);
                targets.any(|target| history.newly_closed_port(id, target, &proxies).is_some())
            });
            let is_rolling_out = history.guard().is_some_and(|guard| guard.pause.is_none());
            if is_rolling_out || has_closed_port && history.is_watched(revision) {
                tokio::time::sleep(CLOSED_PORT_PAUSE).await;
                continue;
            }
            if revision.rollout == Rollout::Succeeded {
                return Ok(());
            }
            let (result, reason) = crate::history::result_parts(&revision.rollout);
            let number = revision.number;
            return Err(Failure::new(format!("cannot serve all routes: {reason}"))
                .hint(format!("`orc history` lists r{number} as \"{result}\"")));
        }
    }
}
