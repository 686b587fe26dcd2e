//! Formats failures: the message, its causes and details, and a hint.

use anstyle::AnsiColor;

use super::escape::escape;
use super::paint;
use super::table::wrap_lines;
use client::failure::{Failure, Problem};

/// Returns the text of a failure; empty if the reason was already printed.
pub(crate) fn render(failure: &Failure) -> String {
    render_within(failure, false, None)
}

/// Like [`render`], but can add colors, and breaks lines between words after at most `width` characters.
pub(crate) fn render_within(failure: &Failure, color: bool, width: Option<usize>) -> String {
    match failure {
        Failure::Exit(_) => String::new(),
        Failure::Problem(problem) => problem_text(problem, color, width),
    }
}

/// Returns the text that follows `warning: `, with its lines broken between words.
pub(super) fn wrap_warning(text: &str, width: Option<usize>) -> String {
    let text = escape(&super::hints::adapt(text)).to_string();
    match width {
        Some(width) => {
            wrap_lines(&text, width.saturating_sub("warning: ".len()).max(20)).join("\n    ")
        }
        None => text,
    }
}

fn problem_text(problem: &Problem, color: bool, width: Option<usize>) -> String {
    // The first line starts after `used` characters; the others are indented.
    let fold = |text: &str, used: usize| {
        let text = super::hints::adapt(text);
        let Some(width) = width else {
            return escape(text.trim_end()).replace('\n', "\n    ");
        };
        let room = width.saturating_sub(used).max(20);
        wrap_lines(&escape(text.trim_end()), room).join("\n    ")
    };
    let mut text = format!(
        "{}: {}\n",
        paint("error", AnsiColor::Red, color),
        fold(&problem.message, "error: ".len())
    );
    for cause in &problem.causes {
        // A cause may have several lines.
        text.push_str(&format!(
            "  caused by: {}\n",
            fold(cause, "  caused by: ".len())
        ));
    }
    for detail in &problem.details {
        text.push_str(&format!("  {}\n", fold(detail, 4)));
    }
    if let Some(hint) = &problem.hint {
        text.push_str(&format!(
            "{}: {}\n",
            paint("hint", AnsiColor::Cyan, color),
            fold(hint, "hint: ".len())
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_and_hint_follow_the_message() {
        let inner = std::io::Error::from_raw_os_error(13);
        let failure = Failure::new("cannot open the lock `/x`")
            .because(&inner)
            .hint("run `orc` as root");
        let expect = "error: cannot open the lock `/x`\n  caused by: Permission denied (os error 13)\nhint: run `orc` as root\n";
        assert_eq!(render(&failure), expect);
        assert!(
            render_within(&failure, true, None).starts_with("\u{1b}["),
            "colours on request"
        );
        assert_eq!(render(&Failure::Exit(3)), "");
        let long = Failure::new("cannot pull the image of service `web`").causes(["a".to_owned()]);
        let expect = "error: cannot pull the image\n    of service `web`\n  a\n";
        assert_eq!(render_within(&long, false, Some(30)), expect);
        let foreign = Failure::new("\u{1b}c")
            .causes(["\u{1b}c".to_owned()])
            .hint("\u{1b}c");
        assert!(!render(&foreign).contains('\u{1b}'));
    }

    #[test]
    fn a_warning_breaks_between_words_only_on_a_terminal() {
        let text = "this service has a problem; run `orc -p shop why web` to see it";
        assert_eq!(wrap_warning(text, None), text);
        assert_eq!(
            wrap_warning(text, Some(36)),
            "this service has a problem;\n    run `orc -p shop why web`\n    to see it"
        );
    }
}
