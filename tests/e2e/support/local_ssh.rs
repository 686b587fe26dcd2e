//! Replaces `ssh` for scenarios about what happens after the login, so that they need no SSH server.

use super::{Machine, Outcome};

/// Runs the remote command here, without the data directory of the scenario. `FORCED` has the flags of a forced command.
const SSH: &str = r#"#!/bin/sh
while [ "$1" != server ]; do shift; done; shift
[ "$1" != -- ] || shift
exec env -u ORC_DATA_DIR sh -c "$* $FORCED"
"#;

impl Machine {
    /// Lets `ssh://server` lead to this machine, for commands that have `/run/ssh` in their `PATH`.
    pub(crate) fn install_local_ssh(&self) {
        self.file("ssh", SSH)
            .shell("install -D ssh /run/ssh/ssh")
            .ok();
    }

    /// Runs a command with the SSH key of a user.
    pub(crate) fn run_as(&self, user: &str, words: &str) -> Outcome {
        self.install_local_ssh();
        self.shell(&format!(
            "ln -sf {} /run/ssh/orc && PATH=/run/ssh:$PATH FORCED='--as {user}' orc -H ssh://server$ORC_DATA_DIR {words}",
            self.orc_path()
        ))
    }
}
