//! Waits for a time of day. The timers of tokio would not do: they ignore a clock that is set, and stand still in a suspend.

use std::io;

use cluster::Timestamp;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::net::unix::pipe::Receiver;

/// Returns at this time, or as soon as the clock is set. Never returns without a time.
pub(crate) async fn ring(at: Option<Timestamp>) {
    match at.map(set) {
        None => std::future::pending().await,
        Some(Ok(timer)) => drop(timer.readable().await),
        Some(Err(error)) => {
            tracing::error!("cannot set a timer: {error}");
            // The caller decides again, and tries another timer.
            tokio::time::sleep(crate::limits::RETRY.delay(0)).await;
        }
    }
}

fn set(at: Timestamp) -> io::Result<Receiver> {
    let timer = timerfd_create(
        TimerfdClockId::Realtime,
        TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK,
    )?;
    let time = |ms: u64| Timespec {
        tv_sec: (ms / 1_000).cast_signed(),
        tv_nsec: (ms % 1_000 * 1_000_000).cast_signed(),
    };
    let flags = TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET;
    timerfd_settime(
        &timer,
        flags,
        &Itimerspec {
            it_interval: time(0),
            it_value: time(at.0),
        },
    )?;
    // A timer becomes readable like a pipe.
    Receiver::from_owned_fd_unchecked(timer)
}
