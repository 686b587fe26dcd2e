//! The processes that the kernel has killed for lack of memory.

use std::collections::BTreeMap;

use super::{Kind, Problem, Subject, Survey};
use crate::limits::OOM_PROBLEM_MS;
use crate::{MemoryLimit, State};

impl Survey {
    /// Checks for recent kills. One that has hit only a child process leaves no other trace.
    pub(super) fn check_oom_kills(&mut self, state: &State) {
        let mut newest = BTreeMap::new();
        for (id, store) in &state.stores {
            let node = state.name_of_node(*id).unwrap_or_default();
            for kill in &store.oom_kills {
                let subject = match kill.task.map(|task| state.tasks.get(&task)) {
                    None => Subject::Node {
                        name: node.to_owned(),
                    },
                    Some(Some(task)) if task.node == *id => Subject::Service {
                        key: task.service.clone(),
                    },
                    // Its container was replaced or removed.
                    Some(_) => continue,
                };
                if !self.has_passed(kill.at.end_after(OOM_PROBLEM_MS, self.now)) {
                    newest.insert(subject, (node.to_owned(), kill));
                }
            }
        }
        for (subject, (node, kill)) in newest {
            let victim = match &subject {
                Subject::Service { key } => format!("a process of {key}"),
                _ => "a build step".to_owned(),
            };
            let set = match state.cluster {
                Some(_) => format!("orc node set {node}"),
                None => "orc node set".to_owned(),
            };
            let (cause, hint) = match kill.limit {
                MemoryLimit::Container => (
                    "its container reached its memory limit".to_owned(),
                    "raise its `mem_limit`, or the `--memory` of a build".to_owned(),
                ),
                MemoryLimit::Restricted => (
                    format!(
                        "the confined stacks and previews on {node} reached their memory ceiling"
                    ),
                    format!(
                        "see `orc stats`, or raise the ceiling with `{set} --restricted-memory SIZE`"
                    ),
                ),
                MemoryLimit::Reserve => (
                    format!("the containers on {node} used all memory except the host's reserve"),
                    format!(
                        "see `orc stats`, and set memory limits or lower `{set} --reserve-memory`"
                    ),
                ),
                MemoryLimit::Host => (
                    format!("{node} ran out of memory"),
                    format!(
                        "see `orc stats`, and set memory limits or `{set} --restricted-memory SIZE`"
                    ),
                ),
            };
            let message = format!("the kernel killed {victim}, because {cause}");
            let mut problem = Problem::new(Kind::OutOfMemory, subject, kill.at, message).hint(hint);
            problem.tasks.extend(kill.task);
            self.add(problem);
        }
    }
}
