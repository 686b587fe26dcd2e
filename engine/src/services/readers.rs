//! Decides what the clients of the socket for readers may ask.

use api::Router;
use tonic::Code;

/// The requests that change nothing, and return no file of a container, an image, a volume or the host.
const READING: [(&str, &[&str]); 5] = [
    (
        "orc.control.v1.Control",
        &[
            "Version",
            "List",
            "Watch",
            "GetHistory",
            "Resources",
            "GetCluster",
            "PlanMoves",
        ],
    ),
    (
        "orc.node.v1.Node",
        &[
            "Logs",
            "Inspect",
            "Top",
            "Stats",
            "WatchStats",
            "WatchPulls",
            "ImageList",
            "BuildLog",
            "BuildCache",
            "CheckPaths",
            "DiskUsage",
        ],
    ),
    ("orc.control.v1.Monitor", &["Findings", "Outlook"]),
    ("orc.membership.v1.Membership", &["Describe"]),
    ("orc.sources.v1.Sources", &["List"]),
];

/// Returns a router that refuses all other requests.
pub(super) fn only_reading(router: Router) -> Router {
    router.behind(async |request: api::relay::Request, router: Router| {
        let (service, method) = request
            .uri()
            .path()
            .trim_start_matches('/')
            .split_once('/')
            .unwrap_or_default();
        if READING
            .iter()
            .any(|(name, methods)| *name == service && methods.contains(&method))
        {
            return Ok(router.answer(request).await);
        }
        let hint = "its line in `authorized_keys` has `--read-only`; use another key";
        Err(api::refusal::status(
            Code::PermissionDenied,
            "this key can only read",
            Some(hint),
        ))
    })
}
