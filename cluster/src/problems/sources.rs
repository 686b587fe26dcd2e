//! The problems of Git sources and their syncs.

use super::{Kind, Problem, Subject, Survey};
use crate::limits::SOURCE_OUTAGE_MS;
use crate::{FollowedView, SourceView, StackName, SyncState, Timestamp};

impl Survey {
    /// Checks for commits that wait for the end of a suspension, or that have put data at risk.
    pub(super) fn check_followed_stacks(&mut self, state: &crate::State) {
        for (name, source) in state
            .sources
            .iter()
            .filter(|(_, source)| source.preview.is_none())
        {
            for (stack, followed) in source.stacks.iter().filter(|(_, stack)| stack.is_owned) {
                self.check_commit_warnings(state, stack);
                let applied = followed.applied.as_ref();
                let has_newer_commit =
                    applied.is_some_and(|applied| applied.inputs != followed.definition.inputs);
                if has_newer_commit
                    && source
                        .suspension_of(followed)
                        .is_some_and(|suspension| suspension.until.is_none())
                    && let Some(command) = source.resume_command(name, stack)
                {
                    let message =
                        format!("stack {stack} is suspended, so its newest commit is not deployed");
                    let subject = Subject::Stack {
                        name: stack.clone(),
                    };
                    let problem = Problem::new(Kind::SyncSuspended, subject, self.now, message);
                    self.add(problem.hint(format!("run `{command}`")));
                }
            }
        }
    }

    fn check_slow_sync(&mut self, stack: &StackName, followed: &FollowedView) {
        if followed.state == SyncState::Applying
            && (followed.is_overdue || followed.look_again.is_some_and(|at| self.has_passed(at)))
        {
            let message = format!(
                "the images for the newest commit of stack {stack} take longer than its `timeout`"
            );
            let subject = Subject::Stack {
                name: stack.clone(),
            };
            let hint = format!("see `orc -p {stack} logs --build`; a new commit replaces this one");
            self.add(Problem::new(Kind::SyncSlow, subject, self.now, message).hint(hint));
        }
    }

    /// Checks that a source can be fetched, and that its stacks run its newest commit.
    pub fn check_source(&mut self, source: &SourceView) {
        let name = &source.name;
        let subject = Subject::Source {
            name: name.clone(),
            stacks: source.stacks.keys().cloned().collect(),
        };
        if !source.check.error.is_empty() {
            let since = Timestamp(source.check.failing_since_ms);
            let is_brief = !self.has_passed(since.plus_ms(SOURCE_OUTAGE_MS));
            let message = format!("source `{name}` cannot be fetched: {}", source.check.error);
            let problem = Problem::new(Kind::SourceUnreachable, subject.clone(), since, message);
            self.add(
                problem
                    .hint(format!("run `orc git sync {name}` to try again"))
                    .only_warn_if(is_brief || source.preview.is_some()),
            );
        }
        for (stack, followed) in &source.stacks {
            if source.preview.is_none() {
                self.check_slow_sync(stack, followed);
            }
            if !followed.skipped_previews.is_empty() {
                let message = format!("stack {stack} has {}", followed.skipped_previews.join("; "));
                let subject = Subject::Stack {
                    name: stack.clone(),
                };
                let hint =
                    "delete a branch, remove a preview with `orc git rm`, or remove the cause";
                self.add(Problem::new(Kind::PreviewSkipped, subject, self.now, message).hint(hint));
            }
        }
        let hint = format!("see `orc git ls {name}`");
        if let Some(error) = &source.mistake {
            let message = format!("the newest commit of source `{name}` is rejected: {error}");
            let problem = Problem::new(Kind::SyncFailed, subject, self.now, message).hint(hint);
            self.add(problem.only_warn_if(source.preview.is_some()));
            return;
        }
        for (stack, followed) in &source.stacks {
            // An unhealthy stack is not listed here, because its services are.
            let result = match followed.state {
                SyncState::Rejected => "was rejected",
                SyncState::RolledBack => "was rolled back",
                SyncState::Failed => "has failed",
                SyncState::Unconfirmed => "needs confirmation",
                // A paused rollout never times out, so nothing else would draw attention to it.
                SyncState::Updating
                    if followed.pause.is_some()
                        && followed.deadline.is_some_and(|at| self.has_passed(at)) =>
                {
                    "is still paused"
                }
                _ => continue,
            };
            let message = match &source.preview {
                Some(preview) => format!("the preview of branch `{}` {result}", preview.branch),
                None => format!("the sync of stack {stack} from source `{name}` {result}"),
            };
            let mut problem = Problem::new(
                Kind::SyncFailed,
                Subject::Stack {
                    name: stack.clone(),
                },
                self.now,
                message,
            );
            problem.detail.clone_from(&followed.detail);
            self.add(problem.hint(&hint).only_warn_if(matches!(
                followed.state,
                SyncState::Unconfirmed | SyncState::Updating
            )));
        }
    }
}
