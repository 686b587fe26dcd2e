//! Collects the diagnostics of all phases.

use std::collections::BTreeMap;

use crate::diagnostic::source::Span;
use crate::diagnostic::{Code, Diagnostic};
use crate::limits;

/// The diagnostics so far. Their number is limited, because hostile files can contain any number of errors.
#[derive(Debug, Default)]
pub(crate) struct Report {
    findings: Vec<Diagnostic>,
    errors: usize,
    dropped: usize,
    /// The unquoted numbers and dates that YAML changes: the text as written, and as read. Only some attributes warn.
    pub(crate) changed: BTreeMap<Span, (String, String)>,
}

impl Report {
    /// Adds a diagnostic, unless it was added before.
    pub(crate) fn add(&mut self, finding: Diagnostic) {
        if self.findings.contains(&finding) {
            return;
        }
        self.errors += usize::from(finding.is_error());
        if self.findings.len() < limits::FINDINGS {
            self.findings.push(finding);
        } else {
            self.dropped += 1;
        }
    }

    /// Adds an error without a hint.
    pub(crate) fn error(
        &mut self,
        code: Code,
        span: impl Into<Option<Span>>,
        message: impl Into<String>,
    ) {
        self.add(Diagnostic::error(code, span, message));
    }

    /// Adds a warning without a hint.
    pub(crate) fn warning(&mut self, span: impl Into<Option<Span>>, message: impl Into<String>) {
        self.add(Diagnostic::warning(Code::Suspicious, span, message));
    }

    /// Returns whether further diagnostics are only counted, so that callers can skip expensive hints.
    pub(crate) fn is_full(&self) -> bool {
        self.findings.len() >= limits::FINDINGS
    }

    /// Returns the number of errors.
    pub(crate) fn errors(&self) -> usize {
        self.errors
    }

    /// Returns all diagnostics, sorted by location. Those without one come first.
    pub(crate) fn finish(mut self) -> Vec<Diagnostic> {
        self.findings.sort_by_key(|finding| finding.span);
        self.findings
            .dedup_by(|later, first| is_duplicate(first, later));
        if self.errors > 0 && !self.findings.iter().any(Diagnostic::is_error) {
            // All stored diagnostics are warnings, so the errors need an entry.
            self.findings.push(Diagnostic::error(
                Code::Limit,
                None,
                "there are more errors than can be shown",
            ));
        } else if self.dropped > 0 {
            let message = format!("{} more errors and warnings are not shown", self.dropped);
            self.findings
                .push(Diagnostic::warning(Code::Limit, None, message));
        }
        self.findings
    }
}

/// Returns whether two diagnostics are about the same text, which several services inherit through `extends` or an
/// alias.
fn is_duplicate(first: &Diagnostic, later: &Diagnostic) -> bool {
    first.span.is_some()
        && (first.span, first.severity, first.code) == (later.span, later.severity, later.code)
        && without_service(&first.message)
            .is_some_and(|text| Some(text) == without_service(&later.message))
}

/// Returns a message without the first service name in it.
fn without_service(message: &str) -> Option<(&str, &str)> {
    let (before, rest) = message.split_once("`services.")?;
    let (_, after) = rest.split_once('.')?;
    Some((before, after))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostic::source::Sources;

    #[test]
    fn an_error_that_several_services_inherit_is_shown_once() {
        let file = Sources::default().add(std::path::Path::new("a"), "a".to_owned(), String::new());
        let span = Span {
            file,
            line: 1,
            column: 1,
            length: 1,
        };
        let mut report = Report::default();
        for message in [
            "`services.a.image` is bad",
            "`services.b.image` is bad",
            "`services.b.user` is bad",
        ] {
            report.error(Code::Value, span, message);
        }
        let messages: Vec<_> = report
            .finish()
            .into_iter()
            .map(|finding| finding.message)
            .collect();
        assert_eq!(
            messages,
            ["`services.a.image` is bad", "`services.b.user` is bad"]
        );
    }
}
