//! Counts the problems that `orc status` lists.

use client::Site;
use cluster::problems::{Kind, Problem, Severity};

use super::{Metrics, Page};
use crate::limits::PROBLEMS_WAIT;

impl Metrics {
    pub(super) async fn add_problems(&self, page: &mut Page) {
        let list = async {
            let mut client = Site::local(self.dirs.clone()).running().await.ok()??;
            client.poll_problems().await.ok()
        };
        // Without a list, `orc_status_ok` is absent rather than wrong.
        let Ok(Some(problems)) = tokio::time::timeout(PROBLEMS_WAIT, list).await else {
            return;
        };
        let is_ok = problems
            .iter()
            .all(|problem| problem.severity != Severity::Error);
        let is_complete = problems
            .iter()
            .all(|problem| problem.kind != Kind::NoLeader);
        if is_complete || !is_ok {
            page.add(
                "status_ok",
                "Whether `orc status` lists no error",
                &[],
                is_ok.into(),
            );
        }
        // The list is sorted by these labels.
        let labels = |problem: &Problem| [problem.kind.to_string(), problem.severity.to_string()];
        for group in problems.chunk_by(|first, second| labels(first) == labels(second)) {
            let [kind, severity] = labels(&group[0]);
            page.add(
                "problems",
                "Current problems",
                &[("kind", &kind), ("severity", &severity)],
                group.len() as f64,
            );
        }
    }
}
