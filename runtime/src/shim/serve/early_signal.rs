//! Repeats a stop signal that has arrived before the program was ready for it. The kernel drops signals for which the first
//! process of a namespace has no handler, so a stop right after the start would wait for the whole grace period.

use std::time::{Duration, Instant};

use super::Running;
use crate::limits::{EARLY_SIGNAL_CHECK_MS, EARLY_SIGNAL_MS};
use crate::process::now_ms;

impl Running {
    /// Remembers a stop signal that was just sent, if the main process has dropped it.
    pub(super) fn note_early_signal(&mut self, signal: i32) {
        let is_stop = self.bundle.config.stop_signal == Some(signal.to_string());
        if is_stop && !self.takes_signal(signal) {
            self.look_for_handler(signal);
        }
    }

    pub(super) fn repeat_early_signal(&mut self) {
        match self.early_signal.take_if(|(_, at)| *at <= Instant::now()) {
            // This fails if the process has exited.
            Some((signal, _)) if self.takes_signal(signal) => drop(self.signal(signal)),
            Some((signal, _)) => self.look_for_handler(signal),
            None => {}
        }
    }

    fn look_for_handler(&mut self, signal: i32) {
        let is_young = now_ms() < self.started.started_at_ms + EARLY_SIGNAL_MS;
        let next = Instant::now() + Duration::from_millis(EARLY_SIGNAL_CHECK_MS);
        self.early_signal = is_young.then_some((signal, next));
    }

    /// Returns whether the main process has a handler for a signal, or has blocked it to read it later.
    fn takes_signal(&self, signal: i32) -> bool {
        let path = format!("/proc/{}/status", self.started.pid);
        let status = std::fs::read_to_string(path).unwrap_or_default();
        let masks = status.lines().filter_map(|line| {
            line.strip_prefix("SigCgt:")
                .or(line.strip_prefix("SigBlk:"))
        });
        let mut masks = masks.filter_map(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        masks.any(|mask| mask >> (signal - 1) & 1 == 1)
    }
}
