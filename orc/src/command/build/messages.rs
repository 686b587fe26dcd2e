//! Keeps messages until the progress is complete. Otherwise a redraw would erase them.

use std::sync::{Mutex, PoisonError};

use client::report::Report;
use compose_spec::{Diagnostic, Loaded};

use crate::output::Output;

/// Messages in the order of their arrival.
#[derive(Default)]
pub(super) struct Messages(Mutex<Vec<Message>>);

enum Message {
    /// A line of the result.
    Line(String),
    Note(String),
    Warning(String),
    Diagnostics(Vec<Diagnostic>, Box<Loaded>),
}

impl Messages {
    /// Prints all messages, and removes them.
    pub(super) fn print(&self, output: &Output) {
        let messages = self.0.lock().map(|mut all| std::mem::take(&mut *all));
        for message in messages.unwrap_or_default() {
            match message {
                Message::Line(text) => output.line(&text),
                Message::Note(text) => output.note(&text),
                Message::Warning(text) => output.warning(&text),
                Message::Diagnostics(diagnostics, loaded) => {
                    output.diagnostics(&diagnostics, &loaded);
                }
            }
        }
    }

    pub(super) fn line(&self, text: String) {
        self.push(Message::Line(text));
    }

    fn push(&self, message: Message) {
        let mut messages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        messages.push(message);
    }
}

impl Report for Messages {
    fn note(&self, text: &str) {
        self.push(Message::Note(text.to_owned()));
    }

    fn warning(&self, text: &str) {
        self.push(Message::Warning(text.to_owned()));
    }

    fn diagnostics(&self, diagnostics: &[Diagnostic], loaded: &Loaded) {
        let loaded = Box::new(loaded.clone());
        self.push(Message::Diagnostics(diagnostics.to_vec(), loaded));
    }
}
