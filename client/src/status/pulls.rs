//! The running image pulls. A service without a container usually waits for one of them.

use std::collections::BTreeMap;
use std::fmt;

use api::node::RunningPulls;
use cluster::Task;
use cluster::view::ServiceView;

use crate::step::{Step, Transfer};

/// The running pulls, by the image reference in the Compose file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pulls {
    by_reference: BTreeMap<String, Transfer>,
}

/// A running pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pull<'a> {
    reference: &'a str,
    transfer: Transfer,
}

impl From<RunningPulls> for Pulls {
    fn from(message: RunningPulls) -> Self {
        let mut by_reference = BTreeMap::<String, Transfer>::new();
        for pull in message.pulls {
            let transfer = Transfer {
                done_bytes: pull.done_bytes,
                total_bytes: pull.total_bytes,
            };
            // If two pulls have the same image, only one downloads it, and the other waits.
            let known = by_reference
                .entry(pull.reference.split('#').take(1).collect())
                .or_default();
            if transfer.total_bytes >= known.total_bytes {
                *known = transfer;
            }
        }
        Self { by_reference }
    }
}

impl Pulls {
    /// Returns the pull that a task waits for, if any.
    pub fn of(&self, task: &Task) -> Option<Pull<'_>> {
        let image = task.spec.compose.image.as_ref()?;
        let (reference, transfer) = self.by_reference.get_key_value(image)?;
        task.container().is_none().then_some(Pull {
            reference,
            transfer: *transfer,
        })
    }

    /// Adds the pull that a service waits for to its line of progress, if there is one.
    pub fn explain(&self, service: &ServiceView, step: &mut Step) {
        let pull = service.tasks.values().find_map(|view| self.of(&view.task));
        if let Some(pull) = pull {
            step.note = pull.action();
            step.transfer = pull.unfinished_transfer();
        }
    }
}

impl Pull<'_> {
    fn action(&self) -> String {
        // A digest would only make the line longer.
        let name = self.reference.split('@').next().unwrap_or_default();
        let Transfer {
            done_bytes,
            total_bytes,
        } = self.transfer;
        if total_bytes > 0 && done_bytes >= total_bytes {
            format!("unpacking {name}")
        } else {
            format!("pulling {name}")
        }
    }

    /// Returns the progress in bytes until the download is complete.
    fn unfinished_transfer(&self) -> Option<Transfer> {
        (self.transfer.done_bytes < self.transfer.total_bytes).then_some(self.transfer)
    }
}

/// `pulling nginx 31/97 MB`.
impl fmt::Display for Pull<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.action())?;
        match self.unfinished_transfer() {
            Some(transfer) => write!(f, " {transfer}"),
            None => Ok(()),
        }
    }
}

#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), allow(unused_imports, dead_code, clippy::unwrap_used))] // Front ends use a part of it in their tests.
pub mod tests {
    use std::sync::Arc;

    use api::node::RunningPull;
    use cluster::ContainerState;
    use cluster::view::TaskView;

    use super::*;
    use crate::status::task_text::tests::task;

    const MB: u64 = 1_000_000;

    /// Returns a pull of an image, with the received and the total megabytes.
    pub fn pull(reference: &str, done: u64, total: u64) -> Pulls {
        let pull = running(reference, done, total);
        RunningPulls { pulls: vec![pull] }.into()
    }

    fn running(reference: &str, done: u64, total: u64) -> RunningPull {
        RunningPull {
            reference: reference.into(),
            done_bytes: done * MB,
            total_bytes: total * MB,
        }
    }

    /// Returns a task with an image. Its container, if any, has this state.
    pub fn task_of(image: &str, state: Option<ContainerState>) -> TaskView {
        let mut view = task(1, state);
        let mut spec = (*view.task.spec).clone();
        spec.compose.image = Some(image.into());
        view.task.spec = Arc::new(spec);
        view
    }

    #[test]
    fn a_task_without_a_container_waits_for_the_pull_of_its_image() {
        let check = |image: &str, state, pulls: &Pulls, expect: Option<&str>| {
            let text = pulls.of(&task_of(image, state).task).map(|p| p.to_string());
            assert_eq!(text.as_deref(), expect);
        };
        let pulls = pull("nginx", 31, 97);
        check("nginx", None, &pulls, Some("pulling nginx 31/97 MB"));
        check("nginx", Some(ContainerState::Running), &pulls, None);
        check("redis", None, &pulls, None);
        check("redis", None, &pull("redis", 0, 0), Some("pulling redis"));
        check("redis", None, &pull("redis", 9, 9), Some("unpacking redis"));
        let pinned = "redis:7@sha256:0123";
        check(
            pinned,
            None,
            &pull(pinned, 0, 9),
            Some("pulling redis:7 0/9 MB"),
        );
    }

    #[test]
    fn of_two_pulls_of_an_image_the_one_that_downloads_is_shown() {
        let pulls = vec![running("nginx", 31, 97), running("nginx", 0, 0)];
        let pulls = Pulls::from(RunningPulls { pulls });
        assert_eq!(pulls, pull("nginx", 31, 97));
    }
}
