//! The result of a command, and checks of it.

use std::process::Output;

/// Each node of a test cluster has this problem, because no service manager starts its engine.
pub(super) const NO_START_AT_BOOT: &str = "would not return after a reboot";

/// A finished command.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The command line, for messages.
    pub(crate) command: String,
    /// The exit code, or 128 + signal if the command was killed.
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Outcome {
    pub(crate) fn new(command: String, output: &Output) -> Self {
        use std::os::unix::process::ExitStatusExt;
        let signal = output.status.signal().unwrap_or_default();
        Self {
            command,
            code: output.status.code().unwrap_or(128 + signal),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Checks that the command succeeded. Returns its standard output without the final line break.
    #[track_caller]
    pub(crate) fn ok(&self) -> &str {
        self.exits(0).stdout.trim_end()
    }

    /// Checks the exit code.
    #[track_caller]
    pub(crate) fn exits(&self, code: i32) -> &Self {
        assert_eq!(self.code, code, "exit code of {self}");
        self
    }

    /// Checks that the output or the messages contain the text.
    #[track_caller]
    pub(crate) fn says(&self, text: &str) -> &Self {
        assert!(
            self.stdout.contains(text) || self.stderr.contains(text),
            "no `{text}` in {self}"
        );
        self
    }

    /// Checks that neither the output nor the messages contain the text.
    #[track_caller]
    pub(crate) fn never_says(&self, text: &str) -> &Self {
        assert!(
            !self.stdout.contains(text) && !self.stderr.contains(text),
            "`{text}` in {self}"
        );
        self
    }

    /// Checks that there is no warning, except that the nodes do not start at boot.
    #[track_caller]
    pub(crate) fn never_warns(&self) -> &Self {
        let mut lines = self.stdout.lines().chain(self.stderr.lines());
        assert!(
            !lines.any(|line| line.contains("warning") && !line.contains(NO_START_AT_BOOT)),
            "a warning in {self}"
        );
        self
    }

    /// Returns the first command that a successful one suggests, without `orc`.
    pub(crate) fn suggestion(&self) -> String {
        let rest = self.exits(0).stderr.split("`orc ").nth(1);
        let command = rest.and_then(|rest| rest.split('`').next());
        command
            .unwrap_or_else(|| panic!("no command in: {self}"))
            .to_owned()
    }

    /// Parses the standard output as JSON: one value, or one per line.
    #[track_caller]
    pub(crate) fn json(&self) -> Vec<serde_json::Value> {
        let values: Result<Vec<_>, _> = serde_json::Deserializer::from_str(&self.stdout)
            .into_iter()
            .collect();
        let values: Vec<serde_json::Value> =
            values.unwrap_or_else(|error| panic!("{error} in {self}"));
        match values.as_slice() {
            [serde_json::Value::Array(items)] => items.clone(),
            _ => values,
        }
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "`{}` (exit code {})", self.command, self.code)?;
        writeln!(f, "--- stdout\n{}", self.stdout.trim_end())?;
        write!(f, "--- stderr\n{}", self.stderr.trim_end())
    }
}
