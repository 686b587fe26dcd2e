//! Decides who checks a host. A running engine checks itself, because its privileges, mounts and `PATH` can differ from the
//! command's. Otherwise the command runs the checks, and neither starts an engine nor creates a file.

use client::Site;
use client::failure::{Context, Failure, Outcome};
use client::host_check::{Check, Scope};

use crate::local::{check_here, looks_healthy};

/// Runs all checks on the host of a site.
pub(crate) async fn check(site: &Site) -> Outcome<Vec<Check>> {
    if let Some(checks) = ask(site, Scope::All).await? {
        return Ok(checks);
    }
    let outdated = Check::warning(
        "engine",
        "the running engine is older than 0.4, and cannot check its own environment",
        "upgrade orc on that host, and run `orc engine restart` there; containers keep running",
    );
    let dirs = site.dirs().ok_or_else(|| outdated.to_failure())?;
    let mut checks = check_here(dirs, Scope::All).await;
    checks.push(outdated);
    Ok(checks)
}

/// Lets the engine run the checks, or else this process. Returns `None` if the engine is too old for that.
async fn ask(site: &Site, scope: Scope) -> Outcome<Option<Vec<Check>>> {
    let reply = match site.running().await {
        Ok(Some(mut client)) => client.diagnose(client::api::convert::to_json(&scope)).await,
        Ok(None) => Err(Failure::new("the engine is not running")),
        Err(failure) => Err(failure),
    };
    match (reply, site.dirs()) {
        (Ok(json), _) => {
            let checks = json.map(|json| serde_json::from_slice(&json));
            checks
                .transpose()
                .doing(|| "cannot read the engine's host check".to_owned())
        }
        // This also covers an idle engine that has just exited, and a data directory of another user.
        (Err(_), Some(dirs)) => Ok(Some(check_here(dirs, scope).await)),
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
    let mut checks = ask(site, scope).await?.unwrap_or_default();
    checks.retain(Check::is_error);
    Ok(checks)
}
