//! Progress for logs and programs: a line for each change.

use std::collections::BTreeMap;

use super::{Entry, Renderer, Status, Step, WIDTHS, Widths, line, symbol};
use crate::output::escape::escape;
use crate::output::raw;

/// Prints a line for each change.
pub(crate) struct Plain {
    entries: BTreeMap<String, Entry>,
    widths: Widths,
    color: bool,
    write: fn(&str),
}

impl Plain {
    pub(crate) fn new(color: bool, write: fn(&str)) -> Self {
        Self {
            entries: BTreeMap::new(),
            widths: WIDTHS,
            color,
            write,
        }
    }

    /// Returns the line for a step, or `None` if the last one of this object says the same.
    fn change(&mut self, key: &str, step: Step) -> Option<String> {
        let known = self.entries.get(key).map(|entry| &entry.step);
        if known.is_some_and(|known| is_same_line(known, &step)) {
            return None;
        }
        let entry = self
            .entries
            .entry(key.to_owned())
            .or_insert_with(|| Entry::new(step.clone()));
        entry.set(step);
        Some(match entry.step.status {
            // The time that it takes is only known at the end.
            Status::Working => line("…", &Entry::new(entry.step.clone()), self.widths),
            status => line(&symbol(status, 0, self.color), entry, self.widths),
        })
    }
}

/// Compares two steps. A transfer gets a line for each quarter only, or without a known size, each time it has doubled.
fn is_same_line(known: &Step, step: &Step) -> bool {
    let quarter = |step: &Step| {
        step.transfer.map_or(0, |bytes| {
            let doublings = (bytes.done_bytes >> 24)
                .checked_ilog2()
                .map_or(0, |power| power + 1);
            (bytes.done_bytes * 4)
                .checked_div(bytes.total_bytes)
                .unwrap_or(doublings.into())
        })
    };
    let text = |step: &Step| (step.status, step.text.clone(), step.note.clone());
    text(known) == text(step) && quarter(known) == quarter(step)
}

impl Renderer for Plain {
    fn output(&mut self, _: &str, step: Step, lines: Vec<String>) {
        let start = line(
            "…",
            &Entry::new(Step {
                note: "|".to_owned(),
                ..step
            }),
            self.widths,
        );
        let text: String = lines
            .iter()
            .map(|line| format!("{start} {}\n", escape(line)))
            .collect();
        (self.write)(&text);
    }

    fn shows_full_texts(&self) -> bool {
        true
    }

    fn reserve(&mut self, widths: Widths) {
        self.widths = self.widths.max(widths);
    }

    fn update(&mut self, key: &str, step: Step) {
        if let Some(line) = self.change(key, step) {
            (self.write)(&format!("{line}\n"));
        }
    }
}

/// Prints a JSON object for each change, with the field names of `docker compose --progress json`.
#[derive(Default)]
pub(crate) struct Json {
    last: BTreeMap<String, Step>,
}

impl Renderer for Json {
    fn output(&mut self, key: &str, step: Step, lines: Vec<String>) {
        for note in lines {
            self.last.remove(key);
            self.update(
                key,
                Step {
                    note,
                    ..step.clone()
                },
            );
        }
    }

    fn shows_full_texts(&self) -> bool {
        true
    }

    fn update(&mut self, key: &str, step: Step) {
        if self.last.get(key) == Some(&step) {
            return;
        }
        let status = match step.status {
            Status::Working => "Working",
            Status::Done => "Done",
            Status::Skipped => "Warning",
            Status::Failed => "Error",
        };
        let mut object = serde_json::json!({
            "id": step.label, "status": status, "text": step.text, "details": step.note,
        });
        if !step.nodes.is_empty() {
            object["nodes"] = step.nodes.as_str().into();
        }
        if let Some(transfer) = step.transfer {
            object["current"] = transfer.done_bytes.into();
            object["total"] = transfer.total_bytes.into();
        }
        raw::status(&format!("{}\n", escape(&object.to_string())));
        self.last.insert(key.to_owned(), step);
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{pulling, step};
    use super::*;

    #[test]
    fn a_download_gets_a_line_for_each_quarter() {
        let mut plain = Plain::new(false, raw::status);
        let mut start = pulling(0);
        start.transfer = None;
        let steps = [start, pulling(3), pulling(31), pulling(40), pulling(60)];
        let lines: Vec<String> = steps
            .into_iter()
            .filter_map(|step| plain.change("web", step))
            .collect();
        assert_eq!(
            lines,
            [
                " … web       0/1 starting    pulling nginx",
                " … web       0/1 starting    pulling nginx 31/97 MB",
                " … web       0/1 starting    pulling nginx 60/97 MB",
            ]
        );
    }

    #[test]
    fn lines_are_aligned_for_the_longest_announced_name() {
        let mut plain = Plain::new(false, raw::status);
        plain.reserve(Widths::of(
            ["web", "notifications"].into_iter(),
            ["observability_default"].into_iter(),
        ));
        let mut print = |label: &str, text: &str, note: &str| {
            plain.change(label, step(label, text, note, Status::Done))
        };
        assert_eq!(
            print("web", "1/1 running", "unchanged").as_deref(),
            Some(" ✔ web            1/1 running            unchanged")
        );
        assert_eq!(
            print("notifications", "1/1 running", "unchanged").as_deref(),
            Some(" ✔ notifications  1/1 running            unchanged")
        );
    }
}
