//! Explains why a step failed.

use api::size_text;
use dockerfile::{Command, Diagnostic, Run, Step};
use runtime::Exit;

use super::Build;
use crate::limits::{COMMAND_CHARS, FULL_DISK_BYTES};

/// The text of `ENOSPC`.
const NO_SPACE: &str = "No space left on device";

impl Build {
    /// Fails unless the command has succeeded. Must be called while its files still exist.
    pub(super) fn check_exit(&self, step: &Step, run: &Run, exit: &Exit) -> Result<(), Diagnostic> {
        if exit.code == 0 && exit.error.is_none() {
            return Ok(());
        }
        let command = command_text(&run.command);
        let problem = |message: String| Diagnostic::error(step.location, message);
        Err(match (&exit.error, exit.signal) {
            _ if self.builder.disk_space().free_bytes < FULL_DISK_BYTES => {
                problem(NO_SPACE.to_owned())
            }
            (Some(error), _) => problem(format!("cannot run `{command}`: {error}")),
            _ if exit.oom => problem(format!("`{command}` ran out of memory"))
                .hint(match self.request.memory_bytes {
                0 if *self.builder.runtime.ceilings().borrow() != Default::default() => {
                    "this node has a memory ceiling; `orc status` names the limit that was reached"
                        .to_owned()
                }
                0 => format!(
                    "the step shared the {} of this host",
                    size_text(crate::machine::memory_bytes())
                ),
                bytes => format!("the step had {}", size_text(bytes)),
            }),
            (_, Some(signal)) => problem(format!("`{command}` was killed by signal {signal}")),
            _ => problem(format!("`{command}` exited with code {}", exit.code)),
        })
    }

    /// Returns a better error if a step has used up the `free` bytes that the disk had before it.
    pub(super) fn explain_full_disk(&self, problem: Diagnostic, free: u64) -> Diagnostic {
        if !problem.message.contains(NO_SPACE) {
            return problem;
        }
        let message = format!(
            "the disk is full: the step needed more than {}",
            size_text(free)
        );
        let usage = tokio::task::block_in_place(|| self.builder.usage());
        Diagnostic::error(problem.location, message).hint(
            match usage.map_or(0, |usage| usage.bytes) {
                0 => "`orc image prune --all --cache` removes unused images".to_owned(),
                bytes => format!("`orc image prune --cache` frees {}", size_text(bytes)),
            },
        )
    }
}

/// Returns a better error if a command did not start because the image has no shell.
pub(super) fn explain_missing_shell(problem: Diagnostic, run: &Run, image: &str) -> Diagnostic {
    if let Command::Arguments(args) = &run.command
        && let [shell, _, ..] = &args[..]
        && shell.ends_with("sh")
        && problem
            .message
            .contains(&format!("`{shell}` is not in the image"))
    {
        return Diagnostic::error(
            problem.location,
            format!("image `{image}` has no `{shell}`"),
        )
        .hint("use `RUN [\"EXECUTABLE\"]`, or run the command in an earlier stage");
    }
    problem
}

/// Returns the beginning of a command, without the shell that runs it.
fn command_text(command: &Command) -> String {
    let text = match command {
        Command::Arguments(args) => match &args[..] {
            [.., flag, script] if flag == "-c" => script.clone(),
            _ => args.join(" "),
        },
        Command::Script(text) => text.clone(),
    };
    let text = text.trim();
    let start: String = text
        .chars()
        .take(COMMAND_CHARS)
        .take_while(|c| *c != '\n')
        .collect();
    if start == text { start } else { start + " ..." }
}
