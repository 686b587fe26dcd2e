//! Decides who checks a host. A running engine checks itself, because its privileges, mounts and `PATH` can differ from the
//! command's. Otherwise the command runs the checks, and neither starts an engine nor creates a file.

use client::Site;
use client::failure::{Context, Failure, Outcome};
use client::status::host_check::{Check, Scope};

use crate::local::{check_here, looks_healthy};

/// Runs all checks on the host of a site.
pub(crate) async fn check(site: &Site) -> Outcome<Vec<Check>> {
    ask(site, Scope::All).await
}

/// Lets the engine run the checks, or else this process.
async fn ask(site: &Site, scope: Scope) -> Outcome<Vec<Check>> {
    let reply = match site.running().await {
        Ok(Some(mut client)) => client.diagnose(client::api::convert::to_json(&scope)).await,
        Ok(None) => Err(Failure::new("the engine is not running")),
        Err(failure) => Err(failure),
    };
    match (reply, site.dirs()) {
        (Ok(json), _) => {
            serde_json::from_slice(&json).doing(|| "cannot read the engine's host check".to_owned())
        }
        // This also covers an idle engine that has just exited, and a data directory of another user.
        (Err(_), Some(dirs)) => Ok(check_here(dirs, scope).await),
        (Err(failure), None) => Err(failure),
    }
}

/// Returns the failed checks that keep a stack from running at a site.
pub(crate) async fn blockers(site: &Site, scope: Scope) -> Outcome<Vec<Check>> {
    // In a cluster, the stack can run on the other nodes.
    if site.is_node() || !site.is_known() {
        return Ok(Vec::new());
    }
    // This saves a healthy `up` the request to the engine.
    if scope == Scope::Quick && site.dirs().is_some_and(looks_healthy) {
        return Ok(Vec::new());
    }
    let mut checks = ask(site, scope).await?;
    checks.retain(Check::is_error);
    Ok(checks)
}
