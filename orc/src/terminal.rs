//! The terminal of the user, for processes in containers.

use std::io::{self, IsTerminal, Stdin};

use client::api::node::WindowSize;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

use client::exec_session::Console;
use client::failure::{Context, Outcome};
use tokio::io::AsyncRead;

use crate::output::escape::printable;
use crate::output::raw;

/// The terminal in raw mode, which passes on all keys. Dropping this value restores the old mode.
pub(crate) struct RawTerminal {
    stdin: Stdin,
    before: Termios,
}

impl RawTerminal {
    /// Switches the terminal to raw mode.
    pub(crate) fn enter() -> Outcome<Self> {
        let stdin = io::stdin();
        let before =
            tcgetattr(&stdin).doing(|| "cannot read the terminal's settings".to_owned())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(&stdin, OptionalActions::Now, &raw)
            .doing(|| "cannot change the terminal's settings".to_owned())?;
        Ok(Self { stdin, before })
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // This fails if the terminal was closed.
        let _ = tcsetattr(&self.stdin, OptionalActions::Drain, &self.before);
    }
}

/// Returns whether standard input and output are terminals.
pub(crate) fn interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Asks a question on the terminal. Anything but `y` or `yes` means no, and so does an error.
pub(crate) fn ask(question: &str) -> bool {
    raw::stderr(&format!("{} [y/N] ", printable(question)));
    let mut answer = String::new();
    let _ = io::stdin().read_line(&mut answer);
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// The standard streams of this program, for interactive sessions.
pub(crate) struct Terminal;

impl Console for Terminal {
    type Raw = RawTerminal;

    fn raw(&self) -> Outcome<RawTerminal> {
        RawTerminal::enter()
    }

    fn size(&self) -> Option<WindowSize> {
        size()
    }

    fn input(&self) -> impl AsyncRead + Send + Unpin + 'static {
        tokio::io::stdin()
    }

    fn stdout(&self, bytes: &[u8]) {
        raw::command_stdout(bytes);
    }

    fn stderr(&self, bytes: &[u8]) {
        raw::stderr_bytes(bytes);
    }
}

/// Returns the size of the terminal.
pub(crate) fn size() -> Option<WindowSize> {
    let size = tcgetwinsize(io::stdout())
        .or_else(|_| tcgetwinsize(io::stdin()))
        .ok()?;
    Some(WindowSize {
        rows: size.ws_row.into(),
        columns: size.ws_col.into(),
    })
}
