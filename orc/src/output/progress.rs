//! Shows the progress of a command: live in a terminal, line by line, or as JSON.

mod lines;
mod live;

use std::time::{Duration, Instant};

use anstyle::AnsiColor;
pub(crate) use client::report::progress::{Quiet, Renderer, Status, Step, Widths};

use super::escape::printable;
use super::paint;

pub(crate) use lines::{Json, Plain};
pub(crate) use live::Live;

/// The minimum widths of the first two columns.
const WIDTHS: Widths = Widths { label: 8, text: 14 };

/// The last step of an object, and the time that it took.
struct Entry {
    step: Step,
    since: Instant,
    took: Option<Duration>,
}

impl Entry {
    fn new(step: Step) -> Self {
        let took = (step.status != Status::Working).then_some(Duration::ZERO);
        Self {
            step,
            since: Instant::now(),
            took,
        }
    }

    fn set(&mut self, step: Step) {
        let is_done = step.status != Status::Working;
        if self.took.is_some() && !is_done {
            // The object was done before: this is a new change with its own time.
            self.since = Instant::now();
        }
        // A container that has started may become healthy later. That time counts, too.
        let kept = self.took.filter(|_| step.text == self.step.text);
        self.took = is_done.then(|| kept.unwrap_or_else(|| self.since.elapsed()));
        self.step = step;
    }

    /// Returns a copy whose note begins with the elapsed time.
    fn with_time(&self) -> Entry {
        let time = self.took.unwrap_or_else(|| self.since.elapsed());
        let time = format!("{:.1}s", time.as_secs_f64());
        let note = format!("{time:<6} {}", self.step.note);
        Entry::new(Step {
            note,
            ..self.step.clone()
        })
    }

    /// Returns the note with its bytes, or the elapsed time if there is no note.
    fn note(&self) -> String {
        let time = self.took.unwrap_or_else(|| self.since.elapsed());
        match (&self.step.transfer, self.step.note.is_empty()) {
            (Some(transfer), true) => transfer.to_string(),
            (Some(transfer), false) => format!("{} {transfer}", self.step.note),
            (None, true) if time >= Duration::from_millis(50) => {
                format!("{:.1}s", time.as_secs_f64())
            }
            (None, _) => self.step.note.clone(),
        }
    }
}

fn line(symbol: &str, entry: &Entry, widths: Widths) -> String {
    let (label, text, note) = (&entry.step.label, &entry.step.text, entry.note());
    let note = super::hints::adapt(&note);
    let (label, text, note) = (printable(label), printable(text), printable(&note));
    let (first, second) = (widths.label, widths.text);
    let nodes = printable(&entry.step.nodes);
    format!(" {symbol} {label:<first$}  {text:<second$}  {note:<5}  {nodes}")
        .trim_end()
        .to_owned()
}

fn symbol(status: Status, turn: usize, color: bool) -> String {
    const TURNS: [&str; 8] = ["⠋", "⠙", "⠸", "⠴", "⠦", "⠇", "⠏", "⠋"];
    match status {
        Status::Working => paint(TURNS[turn % TURNS.len()], AnsiColor::Blue, color),
        Status::Done => paint("✔", AnsiColor::Green, color),
        Status::Skipped => paint("!", AnsiColor::Yellow, color),
        Status::Failed => paint("✘", AnsiColor::Red, color),
    }
}

#[cfg(test)]
mod tests {
    use client::step::Transfer;

    use super::*;

    pub(super) fn step(label: &str, text: &str, note: &str, status: Status) -> Step {
        Step {
            label: label.into(),
            text: text.into(),
            note: note.into(),
            transfer: None,
            nodes: String::new(),
            status,
        }
    }

    pub(super) fn pulling(done: u64) -> Step {
        Step {
            transfer: Some(Transfer {
                done_bytes: done * 1_000_000,
                total_bytes: 97_000_000,
            }),
            ..step("web", "0/1 starting", "pulling nginx", Status::Working)
        }
    }

    #[test]
    fn a_line_has_three_columns_and_no_trailing_blanks() {
        let check = |step: Step, expect: &str| {
            assert_eq!(line("✔", &Entry::new(step), WIDTHS), expect);
        };
        let done = |label: &str, text: &str, note: &str| step(label, text, note, Status::Done);
        check(
            done("network", "shop_default", "10.201.3.0/24"),
            " ✔ network   shop_default    10.201.3.0/24",
        );
        check(done("volume", "shop_data", ""), " ✔ volume    shop_data");
        check(
            done("web", "unhealthy", "no\nroute\u{1b}[2J"),
            " ✔ web       unhealthy       no route\\u001b[2J",
        );
        check(
            done("a-very-long-name", "1/1 running", ""),
            " ✔ a-very-long-name  1/1 running",
        );
        let on_nodes = Step {
            nodes: "n1 n2".into(),
            ..done("web", "2/2 healthy", "0.9s")
        };
        check(on_nodes, " ✔ web       2/2 healthy     0.9s   n1 n2");
        check(
            pulling(31),
            " ✔ web       0/1 starting    pulling nginx 31/97 MB",
        );
    }

    #[test]
    fn a_finished_step_keeps_its_time_until_its_text_changes() {
        let mut entry = Entry::new(step("db", "starting", "", Status::Working));
        assert_eq!(entry.took, None);
        entry.set(step("db", "started", "", Status::Done));
        let started = entry.took;
        entry.set(step("db", "started", "", Status::Done));
        assert_eq!(entry.took, started);
        // The elapsed time counts in milliseconds, so a later start must differ by at least one.
        std::thread::sleep(Duration::from_millis(1));
        entry.set(step("db", "healthy", "", Status::Done));
        assert!(entry.took > started, "the time until it was healthy");
        entry.set(step("db", "starting", "", Status::Working));
        assert_eq!(entry.took, None, "it started again");
    }
}
