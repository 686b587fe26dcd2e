//! Recognizes the stack traces of common languages, so that a page shows each as one entry. Pure.

use std::collections::BTreeMap;

use api::node::LogLine;

use crate::limits::{TRACE_LINES, TRACE_PAUSE_MS};
use crate::line;

const PYTHON_START: &str = "Traceback (most recent call last):";
/// The lines that join two exceptions in Python.
const PYTHON_LINKS: [&str; 2] = ["During handling of the above", "The above exception was"];
/// The lines with which Java and .NET report a crash.
const CRASH_STARTS: [&str; 2] = ["Exception in thread ", "Unhandled exception"];
/// The lines of .NET, PHP and Rust that belong to a trace although they are not indented.
const FRAME_STARTS: [&str; 4] = ["--- End of", "Stack trace:", "stack backtrace:", "note: "];

/// The role of a line in its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The first line, and usually the only one.
    Head,
    /// A line that names an exception.
    Exception,
    /// Any other line of a stack trace.
    Frame,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Placement {
    pub(crate) role: Role,
    /// The number of the entry.
    pub(crate) entry: u64,
    /// The level of the whole entry.
    pub(crate) level: &'static str,
}

/// What an entry expects next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A log message, which an exception may follow.
    Message,
    /// The frames after an exception.
    Frames,
    /// In Python, the frames come first, and the first line that is not indented names the exception.
    PythonFrames,
    PythonEnd,
    GoFrames,
    /// Rust prints the message of a panic on its second line.
    RustMessage,
}

/// The last entry of a stream.
struct Entry {
    number: u64,
    level: &'static str,
    stage: Stage,
    lines: usize,
    last_ms: u64,
}

/// Groups lines into entries.
#[derive(Default)]
pub(crate) struct Traces {
    /// By task, and by whether the stream is standard error.
    entries: BTreeMap<(String, bool), Entry>,
    count: u64,
}

impl Traces {
    /// Takes the next line of a complete log.
    pub(crate) fn place(&mut self, line: &LogLine) -> Placement {
        let text = line::plain(&line.line);
        if let Some(entry) = self.entries.get_mut(&(line.task.clone(), line.stderr))
            && entry.lines < TRACE_LINES
            && line.at_ms.saturating_sub(entry.last_ms) <= TRACE_PAUSE_MS
            && let Some((role, stage)) = entry.continued_by(&text)
        {
            (entry.stage, entry.last_ms) = (stage, line.at_ms);
            entry.lines += 1;
            return entry.placement(role);
        }
        self.begin(line, &text)
    }

    /// Takes a line that a search has found, without the lines before it.
    pub(crate) fn place_alone(&mut self, line: &LogLine) -> Placement {
        self.begin(line, &line::plain(&line.line))
    }

    /// Makes a placed line an entry of its own, which keeps its level.
    pub(crate) fn set_apart(&mut self, placement: Placement) -> Placement {
        self.count += 1;
        Placement {
            role: Role::Head,
            entry: self.count,
            ..placement
        }
    }

    fn begin(&mut self, line: &LogLine, text: &str) -> Placement {
        self.count += 1;
        let stage = first_stage(text);
        let entry = Entry {
            number: self.count,
            level: match stage {
                Stage::Message => line::level(&line.line),
                _ => "error",
            },
            stage,
            lines: 1,
            last_ms: line.at_ms,
        };
        let placement = entry.placement(Role::Head);
        self.entries.insert((line.task.clone(), line.stderr), entry);
        placement
    }
}

impl Entry {
    fn placement(&self, role: Role) -> Placement {
        Placement {
            role,
            entry: self.number,
            level: self.level,
        }
    }

    /// Returns the role of a line that continues this entry, and the stage after it.
    fn continued_by(&self, text: &str) -> Option<(Role, Stage)> {
        let is_indented = text.starts_with([' ', '\t']);
        // Only an error takes the next exception in. Otherwise, a crash after a warning would count as a warning.
        if self.level != "error" {
            return (self.level == "warn" && is_indented).then_some((Role::Frame, self.stage));
        }
        Some(match self.stage {
            Stage::PythonFrames if is_indented => (Role::Frame, self.stage),
            Stage::PythonFrames => (Role::Exception, Stage::PythonEnd),
            Stage::PythonEnd if text.is_empty() => (Role::Frame, self.stage),
            Stage::PythonEnd if starts_with_any(text, &PYTHON_LINKS) => (Role::Frame, self.stage),
            Stage::Message | Stage::PythonEnd if text == PYTHON_START => {
                (Role::Frame, Stage::PythonFrames)
            }
            Stage::Message if names_exception(text) => (Role::Exception, Stage::Frames),
            Stage::RustMessage => (Role::Exception, Stage::Frames),
            Stage::GoFrames if is_go_frame(text) => (Role::Frame, self.stage),
            _ if is_indented && names_exception(text.trim_start()) => {
                (Role::Exception, Stage::Frames)
            }
            _ if text.starts_with("Caused by: ") => (Role::Exception, Stage::Frames),
            _ if is_indented || starts_with_any(text, &FRAME_STARTS) || is_php_frame(text) => {
                (Role::Frame, self.stage)
            }
            _ => return None,
        })
    }
}

/// Recognizes the first line of a stack trace.
fn first_stage(text: &str) -> Stage {
    let is_ruby_error = text.contains(":in ") && text.ends_with("Error)");
    if text == PYTHON_START {
        Stage::PythonFrames
    } else if starts_with_any(text, &["panic: ", "fatal error: "])
        || text.contains("http: panic serving")
    {
        Stage::GoFrames
    } else if text.starts_with("thread '") && text.contains(" panicked at ") {
        Stage::RustMessage
    } else if is_ruby_error || names_exception(text) || starts_with_any(text, &CRASH_STARTS) {
        Stage::Frames
    } else {
        Stage::Message
    }
}

fn starts_with_any(text: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| text.starts_with(start))
}

/// Returns whether a line begins like `TypeError: text`, `Error [CODE]: text` or `java.io.IOException`.
fn names_exception(text: &str) -> bool {
    let name = text
        .split([':', '[', '('])
        .next()
        .unwrap_or_default()
        .trim_end();
    let is_name = name
        .chars()
        .all(|letter| letter.is_alphanumeric() || "._$".contains(letter));
    is_name && (name.ends_with("Error") || name.ends_with("Exception"))
}

fn is_php_frame(text: &str) -> bool {
    let number = text
        .strip_prefix('#')
        .and_then(|rest| rest.split(' ').next());
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

fn is_go_frame(text: &str) -> bool {
    let is_call = text.ends_with(')')
        && text
            .split('(')
            .next()
            .is_some_and(|name| !name.contains(' '));
    is_call || text.is_empty() || starts_with_any(text, &["goroutine ", "created by ", "[signal "])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line begins with its expected role: `E` for the head of an error, `-` for another head, `!` for an
    /// exception, and `|` for a frame.
    fn check(lines: &[&str]) {
        let mut traces = Traces::default();
        for marked in lines {
            let (expect, text) = marked.split_at(1);
            let placement = traces.place(&line(0, text));
            let found = match placement.role {
                Role::Head if placement.level == "error" => "E",
                Role::Head => "-",
                Role::Exception => "!",
                Role::Frame => "|",
            };
            assert_eq!(found, expect, "{text}");
        }
    }

    fn line(at_ms: u64, text: &str) -> LogLine {
        LogLine {
            at_ms,
            line: format!("{text}\n").into(),
            ..LogLine::default()
        }
    }

    #[test]
    fn a_python_traceback_ends_with_its_last_exception() {
        check(&[
            "-listening",
            "ETraceback (most recent call last):",
            "|  File \"app.py\", line 3, in <module>",
            "!ZeroDivisionError: division by zero",
            "|",
            "|During handling of the above exception, another exception occurred:",
            "|",
            "|Traceback (most recent call last):",
            "|    raise Refused()",
            "!shop.Refused",
            "EERROR:root:cannot pay",
            "|Traceback (most recent call last):",
            "!KeyboardInterrupt",
            "-WARNING:root:slow",
            "ETraceback (most recent call last):",
            "!SystemExit: 1",
            "-listening",
        ]);
    }

    #[test]
    fn frames_follow_their_exception() {
        check(&[
            "E12:00:01 ERROR cannot pay",
            "!java.lang.IllegalStateException: closed",
            "|\tat shop.Cart.pay(Cart.java:9)",
            "!Caused by: java.io.IOException",
            "|\t... 7 more",
            "ETypeError: cart is undefined",
            "|    at pay (/app/cart.js:9:3)",
            "EPHP Fatal error:  Uncaught Exception in cart.php:9",
            "|Stack trace:",
            "|#0 {main}",
            "Epanic: closed",
            "|",
            "|goroutine 1 [running]:",
            "|main.(*Cart).pay(0x0, {0x1, 0x2})",
            "|\t/app/cart.go:9 +0x1d",
            "-listening (again)",
            "-  with an indented banner",
            "-#1 is not a frame",
        ]);
    }

    #[test]
    fn a_crash_is_an_error_even_without_a_level() {
        check(&[
            "Ethread 'main' panicked at src/main.rs:9:5:",
            "!the cart is closed",
            "|stack backtrace:",
            "|   0: shop::pay",
            "Eapp.rb:2:in 'pay': no money (RuntimeError)",
            "|\tfrom app.rb:9:in '<main>'",
            "EError [ERR_CLOSED]: the cart is closed",
            "|  code: 'ERR_CLOSED'",
            "Efail: Shop.Cart[1]",
            "!      System.InvalidOperationException: closed",
            "|--- End of stack trace from previous location ---",
            "EException in thread \"main\" shop.Refused",
            "E2026/01/02 03:04:05 http: panic serving 192.0.2.1:1: closed",
            "|goroutine 7 [running]:",
        ]);
    }

    #[test]
    fn a_pause_or_the_limit_ends_an_entry() {
        let mut traces = Traces::default();
        let mut role = |at_ms, text| traces.place(&line(at_ms, text)).role;
        role(0, "ERROR");
        assert_eq!(role(TRACE_PAUSE_MS + 1, "  at pay"), Role::Head);
        role(0, "ERROR");
        assert!((1..TRACE_LINES).all(|_| role(0, "  at pay") == Role::Frame));
        assert_eq!(role(0, "  at pay"), Role::Head);
    }
}
