//! Holds the processes of a container still, with the freezer or else with signals.

use std::{fs, io};

use rustix::process::{Signal, kill_process};

use super::{Cgroup, signal_all};

impl Cgroup {
    fn has_freezer(&self) -> bool {
        self.controller("freezer").or(self.unified()).is_some()
    }

    /// Begins to stop all processes, or lets them continue. A user without cgroups has only signals for that.
    pub(crate) fn hold_still(&self, is_still: bool) -> io::Result<()> {
        match (self.has_freezer(), is_still) {
            (true, _) => self.freeze(is_still),
            (false, true) => signal_all(Signal::STOP, || Ok(self.family().unwrap_or_default())),
            (false, false) => {
                // A process that has exited needs no signal.
                self.family()
                    .into_iter()
                    .flatten()
                    .for_each(|pid| _ = kill_process(pid, Signal::CONT));
                Ok(())
            }
        }
    }

    /// Returns whether all processes have stopped. A process ends its call of the kernel first.
    pub(crate) fn is_still(&self) -> bool {
        let has = |file, line: &str| {
            fs::read_to_string(file).is_ok_and(|text: String| text.lines().any(|own| own == line))
        };
        match (self.controller("freezer"), self.unified()) {
            (Some(directory), _) => has(directory.join("freezer.state"), "FROZEN"),
            (None, Some(directory)) => has(directory.join("cgroup.events"), "frozen 1"),
            (None, None) => self.family().is_some_and(|family| {
                let processes = family.iter().filter_map(|pid| {
                    procfs::process::Process::new(pid.as_raw_nonzero().get()).ok()
                });
                let mut threads = processes
                    .filter_map(|own| own.tasks().ok())
                    .flatten()
                    .flatten();
                threads.all(|thread| {
                    thread
                        .stat()
                        .map_or(true, |stat| "TtZX".contains(stat.state))
                })
            }),
        }
    }
}
