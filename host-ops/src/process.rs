//! Drops what a background process has inherited from the command that started it.

/// Closes all descriptors except the standard streams. Otherwise the caller's locks and pipes would stay open.
///
/// Call this only at the beginning of the program, before it opens anything.
#[allow(unsafe_code)]
pub fn close_inherited() {
    // SAFETY: at the beginning of the program, nothing owns a descriptor above the standard streams.
    unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) };
}

/// Undoes `nice` and `ionice` for this thread, and for the threads and processes that it starts. An ordinary user
/// usually cannot undo `nice`, and keeps that priority.
#[allow(unsafe_code)]
pub fn reset_priority() {
    const IOPRIO_WHO_PROCESS: libc::c_int = 1;
    const IOPRIO_DEFAULT: libc::c_int = 0;
    let _ = rustix::process::setpriority_process(None, 0);
    // SAFETY: all arguments are numbers, and the call changes no memory.
    unsafe { libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, IOPRIO_DEFAULT) };
}
