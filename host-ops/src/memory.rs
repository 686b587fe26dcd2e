//! Lets a process that will mostly wait give back the memory that its start has needed.

/// Makes the threads that start from now on share one heap. By default, each gets its own, with a free end that
/// [`release`] cannot return. Threads still cache small allocations, so they rarely wait for each other.
#[allow(unsafe_code)]
pub fn share_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: only changes a setting of the allocator, which takes its own lock for that.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

/// Returns free parts of the heap to the kernel.
#[allow(unsafe_code)]
pub fn release() {
    #[cfg(target_env = "gnu")]
    // SAFETY: only returns unused pages to the kernel.
    unsafe {
        libc::malloc_trim(0);
    }
}
