//! Drops what a background process has inherited from the command that started it.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_setaffinity};

/// Closes all descriptors except the standard streams. Otherwise the caller's locks and pipes would stay open.
///
/// Call this only at the beginning of the program, before it opens anything.
#[allow(unsafe_code)]
pub fn close_inherited() {
    // SAFETY: at the beginning of the program, nothing owns a descriptor above the standard streams.
    unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) };
}

/// Undoes `nice`, `ionice`, `chrt` and `taskset` for this thread, and for the threads and processes that it starts. An ordinary user
/// usually cannot undo `nice`, and keeps that priority.
#[allow(unsafe_code)]
pub fn reset_priority() {
    const IOPRIO_WHO_PROCESS: libc::c_int = 1;
    const IOPRIO_DEFAULT: libc::c_int = 0;
    let _ = rustix::process::setpriority_process(None, 0);
    let mut all = CpuSet::new();
    (0..CpuSet::MAX_CPU).for_each(|cpu| all.set(cpu));
    let _ = sched_setaffinity(None, &all);
    let priority: libc::c_int = 0;
    // SAFETY: the kernel's `sched_param` is one integer, which the call only reads.
    unsafe {
        libc::syscall(
            libc::SYS_sched_setscheduler,
            0,
            libc::SCHED_OTHER,
            &raw const priority,
        )
    };
    // SAFETY: all arguments are numbers, and the call changes no memory.
    unsafe { libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, IOPRIO_DEFAULT) };
}

/// Undoes `ulimit`, and sets the limits that a service gets from systemd. Only root can raise a hard limit.
pub fn reset_limits() {
    use Resource::*;
    const NONE: u64 = u64::MAX;
    let unlimited = [As, Cpu, Data, Fsize, Locks, Nproc, Rss, Rttime, Sigpending];
    let others = [
        (Core, 0, NONE),
        (Memlock, 8 << 20, 8 << 20),
        (Msgqueue, 819_200, 819_200),
        (Nice, 0, 0),
        (Nofile, 1024, 524_288),
        (Rtprio, 0, 0),
        (Stack, 8 << 20, NONE),
    ];
    for (resource, soft, hard) in unlimited
        .map(|own| (own, NONE, NONE))
        .into_iter()
        .chain(others)
    {
        let finite = |limit| Some(limit).filter(|limit| *limit != NONE);
        let set = |hard: u64| {
            let (current, maximum) = (finite(soft.min(hard)), finite(hard));
            setrlimit(resource, Rlimit { current, maximum })
        };
        let inherited = getrlimit(resource).maximum.unwrap_or(NONE);
        let _ = set(hard.max(inherited)).or_else(|_| set(inherited));
    }
}
