//! The progress of an operation: one line for each object, which a front end shows in its own way.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use cluster::step::{Status, Step};

/// Shows progress.
pub trait Renderer: Send {
    /// Shows the progress of one object. Its key identifies the object, and orders it among the others.
    fn update(&mut self, key: &str, step: Step);

    /// Shows lines of output as notes of a step. Logs get every line, even a repeated one.
    fn output(&mut self, _key: &str, _step: Step, _lines: Vec<String>) {}

    /// Requests the elapsed time also beside notes.
    fn show_times(&mut self) {}

    /// Announces how wide the first two columns will be, so that early lines are aligned with later ones.
    fn reserve(&mut self, _: Widths) {}

    /// Returns whether every text is shown in full.
    fn shows_full_texts(&self) -> bool {
        false
    }

    /// Returns how often [`Renderer::tick`] must be called; `None` means never.
    fn interval(&self) -> Option<Duration> {
        None
    }

    /// Redraws what changes with time.
    fn tick(&mut self) {}

    /// Ends the output. Its final state stays on the screen.
    fn finish(&mut self) {}
}

/// The widths of the first two columns, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Widths {
    pub label: usize,
    pub text: usize,
}

impl Widths {
    /// Returns the larger width of each column.
    pub fn max(self, other: Widths) -> Widths {
        Widths {
            label: self.label.max(other.label),
            text: self.text.max(other.text),
        }
    }

    /// Returns widths for these labels and texts.
    pub fn of<'a>(
        labels: impl Iterator<Item = &'a str>,
        texts: impl Iterator<Item = &'a str>,
    ) -> Widths {
        let widest = |width: usize, text: &str| width.max(text.chars().count());
        Widths {
            label: labels.fold(0, widest),
            text: texts.fold(0, widest),
        }
    }
}

/// Shows nothing.
pub struct Quiet;

impl Renderer for Quiet {
    fn update(&mut self, _: &str, _: Step) {}
}

/// A renderer that concurrent jobs write to directly. A slow reader slows them down, so no queue grows.
pub(crate) struct Board(Mutex<Box<dyn Renderer>>);

impl Board {
    pub(crate) fn new<'a>(
        mut renderer: Box<dyn Renderer>,
        labels: impl Iterator<Item = &'a str>,
    ) -> Self {
        renderer.reserve(Widths::of(labels, std::iter::empty()));
        Self(Mutex::new(renderer))
    }

    pub(crate) fn renderer(&self) -> MutexGuard<'_, Box<dyn Renderer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn show(&self, label: &str, text: &str, note: String, status: Status) {
        self.renderer()
            .update(label, step(label, text, note, status));
    }

    /// Redraws the lines until the jobs are done, and then ends the output.
    pub(crate) async fn during<T>(&self, jobs: impl Future<Output = T>) -> T {
        let interval = self.renderer().interval();
        let result = ticking(jobs, interval, || self.renderer().tick()).await;
        self.renderer().finish();
        result
    }
}

/// Waits for a future, and calls `tick` regularly meanwhile.
pub(crate) async fn ticking<T>(
    future: impl Future<Output = T>,
    interval: Option<Duration>,
    mut tick: impl FnMut(),
) -> T {
    let mut future = std::pin::pin!(future);
    loop {
        match tokio::time::timeout(interval.unwrap_or(Duration::MAX), &mut future).await {
            Ok(result) => return result,
            Err(_) => tick(),
        }
    }
}

pub(crate) fn step(label: &str, text: &str, note: String, status: Status) -> Step {
    Step {
        status,
        ..Step::done(label, text, note)
    }
}
