//! The [`Warnings`] of a task as one text: `DATA; log forwarding: LOG; PRE_STOP`.
//!
//! The report of the `pre_stop` hooks comes last, because it is a summary line followed by any output.

use crate::task::HookProblem;
use crate::{PreStopReport, Warnings};

const SEPARATOR: &str = "; ";
const LOG: &str = "log forwarding: ";
const PRE_STOP: &str = "`pre_stop` hook ";
const SUCCEEDED: &str = "succeeded";
const TIMED_OUT: &str = " did not finish within the stop grace period";

impl From<Warnings> for Option<String> {
    fn from(warnings: Warnings) -> Self {
        let log = warnings.log.map(|reason| format!("{LOG}{reason}"));
        let pre_stop = warnings.pre_stop.map(write_report);
        let parts = Vec::from_iter([warnings.data, log, pre_stop].into_iter().flatten());
        (!parts.is_empty()).then(|| parts.join(SEPARATOR))
    }
}

impl From<Option<String>> for Warnings {
    fn from(text: Option<String>) -> Self {
        let (rest, pre_stop) = split_off(text.as_deref(), PRE_STOP);
        let (data, log) = split_off(rest, LOG);
        Self {
            data: data.map(str::to_owned),
            log: log.map(str::to_owned),
            pre_stop: pre_stop.map(read_report),
        }
    }
}

/// Returns the parts before the one with this prefix, and what follows the prefix.
fn split_off<'a>(text: Option<&'a str>, prefix: &str) -> (Option<&'a str>, Option<&'a str>) {
    let Some(text) = text else {
        return (None, None);
    };
    if let Some(part) = text.strip_prefix(prefix) {
        return (None, Some(part));
    }
    match text.split_once(&format!("{SEPARATOR}{prefix}")) {
        Some((before, part)) => (Some(before), Some(part)),
        None => (Some(text), None),
    }
}

fn write_report(report: PreStopReport) -> String {
    let summary = match report.problem {
        None => SUCCEEDED.to_owned(),
        Some(HookProblem::Timeout { number }) => format!("{number}{TIMED_OUT}"),
        Some(HookProblem::Failure { text }) => text,
    };
    match report.output {
        Some(output) => format!("{PRE_STOP}{summary}\n{output}"),
        None => format!("{PRE_STOP}{summary}"),
    }
}

fn read_report(text: &str) -> PreStopReport {
    let lines = text.split_once('\n');
    let summary = lines.map_or(text, |(summary, _)| summary);
    let timed_out = summary.strip_suffix(TIMED_OUT).and_then(|digits| {
        let number: usize = digits.parse().ok()?;
        (number.to_string() == digits).then_some(number)
    });
    let problem = match timed_out {
        Some(number) => Some(HookProblem::Timeout { number }),
        None if summary == SUCCEEDED => None,
        None => Some(HookProblem::Failure {
            text: summary.to_owned(),
        }),
    };
    PreStopReport {
        problem,
        output: lines.map(|(_, output)| output.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = "a file was replaced; log forwarding: connection refused; \
        `pre_stop` hook 2 did not finish within the stop grace period\nfirst; log forwarding: second\n";

    #[test]
    fn stored_warnings_become_fields() {
        let mut report = PreStopReport::default();
        report.add_timeout(2);
        report.add_output("first; log forwarding: second");
        let expected = Warnings {
            data: Some("a file was replaced".to_owned()),
            log: Some("connection refused".to_owned()),
            pre_stop: Some(report),
        };
        assert_eq!(Warnings::from(Some(STORED.to_owned())), expected);
    }

    #[test]
    fn each_combination_is_read_as_it_was_written() {
        let (mut failed, mut succeeded) = <(PreStopReport, PreStopReport)>::default();
        failed.add_failure(1, "exit code 3\nand more");
        succeeded.add_output("done");
        for data in [None, Some("a file was replaced".to_owned())] {
            for log in [None, Some("connection refused".to_owned())] {
                for pre_stop in [None, Some(failed.clone()), Some(succeeded.clone())] {
                    let warnings = Warnings {
                        data: data.clone(),
                        log: log.clone(),
                        pre_stop,
                    };
                    let text = Option::<String>::from(warnings.clone());
                    assert_eq!(Warnings::from(text), warnings);
                }
            }
        }
    }

    #[test]
    fn any_part_of_a_text_is_written_as_it_was_read() {
        for end in 0..=STORED.len() {
            for start in 0..=end {
                let text = Some(STORED[start..end].to_owned());
                assert_eq!(Option::<String>::from(Warnings::from(text.clone())), text);
            }
        }
    }
}
