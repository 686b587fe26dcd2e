//! Waits until a container on an empty directory has initialized, so that nothing overwrites a dump that it loads.
//!
//! The entrypoint scripts of database images run a temporary server, which can pass a health check. They end by replacing
//! themselves with the real server. So a container is initializing while it runs a script that it did not run when its
//! dump was made.

use std::collections::BTreeSet;
use std::time::Instant;

use cluster::TaskId;
use cluster::jobs::Initialization;
use runtime::ProcessStatus;

use super::{Done, Work, failed};
use crate::backend::ExecEvent;
use crate::limits::{INITIALIZATION, INITIALIZATION_POLL, SERVER_START};

const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "ksh", "zsh"];

impl Work {
    /// Returns the names of the scripts that a container's main process runs.
    pub(super) async fn main_scripts(&self, task: TaskId) -> BTreeSet<String> {
        let processes = self.node.runtime.processes(&task.to_string()).await;
        // The next command says why a container does not run.
        main_scripts(processes.unwrap_or_default())
    }

    pub(super) async fn await_initialization(&self, order: Initialization) -> Done<()> {
        let began = Instant::now();
        let mut is_server_starting = order.is_database;
        let mut initialized_at = began;
        let mut has_responded = false;
        loop {
            let scripts = self.main_scripts(order.task).await;
            if let Some(script) = scripts.difference(&order.lasting_scripts).next() {
                if began.elapsed() > INITIALIZATION {
                    return Err(failed(format!(
                        "`{script}` has not finished initializing after {}; if it is meant to keep running, restore with the image that made the backup, or load the output of `orc backup dump` yourself",
                        cluster::age(INITIALIZATION.as_secs())
                    )));
                }
                self.show(format!("waiting for `{script}` to finish"));
                (is_server_starting, has_responded) = (true, false);
                initialized_at = Instant::now();
            } else if !is_server_starting
                || has_responded
                || initialized_at.elapsed() > SERVER_START
            {
                return Ok(());
            } else {
                self.show("waiting for the server".to_owned());
                let probe = tokio::time::timeout(SERVER_START, self.succeeds(&order));
                has_responded = probe
                    .await
                    .is_ok_and(|result| result.is_ok_and(|succeeds| succeeds));
            }
            // Nothing announces the end of a script.
            tokio::time::sleep(INITIALIZATION_POLL).await;
        }
    }

    /// Runs the probe, and discards its output.
    async fn succeeds(&self, order: &Initialization) -> Done<bool> {
        let mut command = self
            .start_command(order.task, order.probe.clone(), false)
            .await?;
        loop {
            if let ExecEvent::Ended(code) = command.next().await? {
                return Ok(code == 0);
            }
        }
    }
}

fn main_scripts(mut processes: Vec<ProcessStatus>) -> BTreeSet<String> {
    processes.sort_by_key(|process| (process.started_at_ms, process.pid));
    // The first process may be an init, or a shell that has started the entrypoint.
    let oldest = processes.iter().take(2);
    oldest
        .filter_map(|process| script_in(&process.command))
        .map(str::to_owned)
        .collect()
}

/// Returns the file name of the script in the command line of a shell.
fn script_in(command: &str) -> Option<&str> {
    fn name(path: &str) -> &str {
        path.rsplit('/').next().unwrap_or(path)
    }
    let mut words = command.split(' ');
    words
        .next()
        .filter(|program| SHELLS.contains(&name(program)))?;
    // The option `-c` is followed by commands instead of a file.
    let word = words
        .find(|word| !word.starts_with('-') || !word.starts_with("--") && word.contains('c'))?;
    (!word.starts_with('-')).then(|| name(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shell_with_a_file_runs_a_script() {
        for (command, script) in [
            (
                "bash /usr/local/bin/docker-entrypoint.sh postgres",
                Some("docker-entrypoint.sh"),
            ),
            ("/bin/sh -e /entry mysqld", Some("entry")),
            ("bash --norc start.sh", Some("start.sh")),
            ("sh -ec exec app", None),
            ("postgres -c config_file=/etc/pg.conf", None),
            ("/sbin/tini -- docker-entrypoint.sh", None),
            ("sh", None),
        ] {
            assert_eq!(script_in(command), script, "{command}");
        }
    }
}
