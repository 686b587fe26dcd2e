//! The requests that the proxy answers with an error of its own, and the records that explain them.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::rc::Rc;

use http::StatusCode;
use tokio::time::Instant;

use crate::RecentFailures;
use crate::limits::{ERROR_LOG_PAUSE, ERROR_MEMORY};
use crate::pool::Pool;

/// A response of the proxy itself. Its text is constant, so it reflects nothing and reveals no name or address.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Refusal(pub(crate) StatusCode, pub(crate) &'static str);

/// A refusal with the details that only operators see.
pub(crate) struct Failure {
    pub(crate) refusal: Refusal,
    pub(crate) backend: Option<Rc<Pool>>,
    detail: Option<String>,
    is_of_login: bool,
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self {
            refusal,
            backend: None,
            detail: None,
            is_of_login: false,
        }
    }
}

impl Refusal {
    pub(crate) fn because(self, detail: impl Into<String>) -> Failure {
        Failure {
            detail: Some(detail.into()),
            ..self.into()
        }
    }
}

impl Failure {
    pub(crate) fn at(self, backend: Option<Rc<Pool>>) -> Self {
        Self { backend, ..self }
    }

    /// Notes that the route's login service has failed, and not its own.
    pub(crate) fn of_login(self) -> Self {
        Self {
            is_of_login: true,
            ..self
        }
    }

    pub(crate) fn cause(&self) -> String {
        let summary = self.refusal.1.trim_end();
        let step = self.is_of_login.then_some("`auth.forward` failed");
        let parts = step
            .into_iter()
            .chain([summary])
            .chain(self.detail.as_deref());
        Vec::from_iter(parts).join(": ")
    }
}

/// Returns an error with all its causes.
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    let all = std::iter::successors(Some(error), |error| (*error).source());
    Vec::from_iter(all.map(ToString::to_string)).join(": ")
}

/// Limits how often a kind of error is logged.
#[derive(Default)]
pub(crate) struct Throttle {
    logged_at: Cell<Option<Instant>>,
    skipped: Cell<u64>,
}

impl Throttle {
    /// Counts an error. If it may be logged, returns the number of errors since the last one that was.
    pub(crate) fn admit(&self, now: Instant) -> Option<u64> {
        let last = self.logged_at.get();
        if last.is_some_and(|at| now < at + ERROR_LOG_PAUSE) {
            self.skipped.update(|count| count + 1);
            return None;
        }
        self.logged_at.set(Some(now));
        Some(self.skipped.take())
    }
}

/// The errors that the backends of a route have caused without a long pause.
#[derive(Default)]
pub(crate) struct Series(RefCell<Option<(Instant, Rc<Pool>, RecentFailures)>>);

impl Series {
    pub(crate) fn add(&self, failure: &Failure, now: Instant) {
        // A service without ready replicas is a problem of its own.
        let Some(backend) = &failure.backend else {
            return;
        };
        let recent = RecentFailures {
            count: self.recent(now).map_or(0, |earlier| earlier.count) + 1,
            status: failure.refusal.0.as_u16(),
            replica: backend.name(),
            cause: failure.cause(),
        };
        self.0.replace(Some((now, backend.clone(), recent)));
    }

    /// Returns the series, unless it is old or its last backend has been replaced.
    pub(crate) fn recent(&self, now: Instant) -> Option<RecentFailures> {
        let series = self.0.borrow();
        let (at, backend, recent) = series.as_ref()?;
        (now < *at + ERROR_MEMORY && backend.left_at.get().is_none()).then(|| recent.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_errors_are_counted_in_the_next_line() {
        let (throttle, start) = (Throttle::default(), Instant::now());
        let times = [0, 1, 2, 10, 25].map(|tenths| start + ERROR_LOG_PAUSE * tenths / 10);
        let admitted = times.map(|now| throttle.admit(now));
        assert_eq!(admitted, [Some(0), None, None, Some(2), Some(0)]);
    }
}
