//! Messages to the user while a function of this crate runs.

pub mod event;
pub mod progress;

use std::sync::{Mutex, PoisonError};

use compose_spec::{Diagnostic, Loaded};

use crate::report::event::Event;
use crate::report::progress::{Quiet, Renderer};

/// Receives messages for the user.
pub trait Report: Sync {
    /// Reports information.
    fn note(&self, text: &str);

    /// Reports a probable mistake.
    fn warning(&self, text: &str);

    /// Reports problems in the files of a project. `loaded.sources` contains their text.
    fn diagnostics(&self, diagnostics: &[Diagnostic], loaded: &Loaded);
    /// Reports a line of a result, such as a step of a dry run.
    fn line(&self, text: &str) {
        self.note(text);
    }
    /// Returns the receiver for the progress of one phase of an operation.
    fn progress(&self) -> Box<dyn Renderer> {
        Box::new(Quiet)
    }

    /// Like [`Report::progress`], for a phase that events or [`crate::Site::observe`] describe as well.
    fn progress_or_events(&self) -> Box<dyn Renderer> {
        self.progress()
    }

    /// Reports a fact that the progress shows as text.
    fn event(&self, _event: Event) {}

    /// Reports a fact that has no progress, either as an event or as a note.
    fn event_or_note(&self, _event: Event, text: &str) {
        self.note(text);
    }

    /// Reports a part of a dry run, either as events or as lines.
    fn planned(&self, _events: &[Event], text: &str) {
        text.lines().for_each(|line| self.line(line));
    }
}

/// Keeps messages for later, in the order of their arrival.
#[derive(Default)]
pub struct Messages(Mutex<Vec<Message>>);

/// A kept message.
pub enum Message {
    /// A line of the result.
    Line(String),
    Note(String),
    Warning(String),
    Diagnostics(Vec<Diagnostic>, Box<Loaded>),
}

impl Messages {
    /// Returns the notes and warnings.
    pub fn into_texts(self) -> Vec<String> {
        let texts = self.take().into_iter().filter_map(|message| match message {
            Message::Note(text) | Message::Warning(text) => Some(text),
            _ => None,
        });
        texts.collect()
    }

    /// Passes all messages on, and removes them.
    pub(crate) fn replay(&self, output: &dyn Report, with_notes: bool) {
        for message in self.take() {
            match message {
                Message::Line(text) => output.line(&text),
                Message::Note(_) if !with_notes => {}
                Message::Note(text) => output.note(&text),
                Message::Warning(text) => output.warning(&text),
                Message::Diagnostics(diagnostics, loaded) => {
                    output.diagnostics(&diagnostics, &loaded);
                }
            }
        }
    }

    /// Returns all messages, and removes them.
    pub fn take(&self) -> Vec<Message> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn push(&self, message: Message) {
        let mut messages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        messages.push(message);
    }
}

impl Report for Messages {
    fn line(&self, text: &str) {
        self.push(Message::Line(text.to_owned()));
    }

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
