//! Lets a process that will mostly wait give back the memory that its start has needed.

/// Returns free parts of the heap to the kernel.
#[allow(unsafe_code)]
pub fn release() {
    #[cfg(target_env = "gnu")]
    // SAFETY: only returns unused pages to the kernel.
    unsafe {
        libc::malloc_trim(0);
    }
}
