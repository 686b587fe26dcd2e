//! Shows one line for each host, while blocking calls of `ssh` do the work.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::failure::Outcome;

use super::host::Host;
use crate::output::Output;
use crate::output::progress::{Renderer, Status, Step, Widths};

/// Dropping it ends the output.
pub(super) struct Progress(Arc<Mutex<Option<Box<dyn Renderer>>>>);

impl Progress {
    pub(super) fn new(hosts: &[Host], output: &Output) -> Self {
        let mut renderer = output.progress();
        renderer.reserve(Widths::of(hosts.iter().map(Host::name), std::iter::empty()));
        let interval = renderer.interval();
        let progress = Self(Arc::new(Mutex::new(Some(renderer))));
        if let Some(interval) = interval {
            let shared = Arc::clone(&progress.0);
            std::thread::spawn(move || {
                while lock(&shared)
                    .as_mut()
                    .map(|renderer| renderer.tick())
                    .is_some()
                {
                    std::thread::sleep(interval);
                }
            });
        }
        progress
    }

    pub(super) fn working(&self, host: &Host, text: &str) {
        self.show(host, text, "", Status::Working);
    }

    pub(super) fn done(&self, host: &Host, text: &str, note: &str) {
        self.show(host, text, note, Status::Done);
    }

    /// Marks a host as failed if a result is an error, and says in the error what was being done.
    pub(super) fn check<T>(&self, host: &Host, doing: &str, result: Outcome<T>) -> Outcome<T> {
        result.map_err(|failure| {
            self.show(host, "failed", "", Status::Failed);
            failure.while_doing(&format!("{doing} {}", host.name()))
        })
    }

    pub(super) fn skipped(&self, host: &Host, text: &str) {
        self.show(host, text, "", Status::Skipped);
    }

    fn show(&self, host: &Host, text: &str, note: &str, status: Status) {
        if let Some(renderer) = lock(&self.0).as_mut() {
            renderer.update(
                host.name(),
                Step {
                    status,
                    ..Step::done(host.name(), text, note.to_owned())
                },
            );
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(mut renderer) = lock(&self.0).take() {
            renderer.finish();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
