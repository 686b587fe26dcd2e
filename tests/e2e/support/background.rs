//! Commands that run until the scenario ends them.

use super::{Machine, eventually, eventually_some};

/// A running `orc`, which is killed when this is dropped.
pub(crate) struct Background<'a> {
    machine: &'a Machine,
    line: String,
}

impl Machine {
    /// Starts `orc` with arguments that the shell leaves as they are.
    pub(crate) fn start(&self, line: &str) -> Background<'_> {
        self.shell(&format!(
            "exec >'../{}' 2>&1; {} {line} &",
            output_file(line),
            self.orc_path()
        ))
        .ok();
        Background {
            machine: self,
            line: line.to_owned(),
        }
    }
}

fn output_file(line: &str) -> String {
    format!("{}.out", line.replace('/', "_"))
}

impl Background<'_> {
    /// Returns its output and its messages so far.
    pub(crate) fn text(&self) -> String {
        std::fs::read_to_string(self.machine.path(&output_file(&self.line))).expect("its output")
    }

    /// Waits for a line with the text, and returns it.
    pub(crate) fn says(&self, text: &str) -> String {
        eventually_some(&format!("`orc {}` says `{text}`", self.line), || {
            self.text()
                .lines()
                .find(|line| line.contains(text))
                .map(str::to_owned)
        })
    }
}

impl Drop for Background<'_> {
    #[expect(
        clippy::print_stderr,
        reason = "the test runner shows it after a failure"
    )]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("`orc {}` has printed:\n{}", self.line, self.text());
        }
        eventually("the command ends", || {
            let pids = self.machine.pids_of(&format!("orc {}", self.line));
            pids.iter()
                .for_each(|pid| _ = self.machine.shell(&format!("kill -KILL {pid}")));
            pids.is_empty()
        });
    }
}
