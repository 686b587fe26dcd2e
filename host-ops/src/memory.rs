//! Lets a process that will mostly wait give back the memory that its start has needed.

/// Returns free parts of the heap to the kernel, and unmaps the pages of the program. These stay in the page cache, from
/// where the few that are still needed come back. The kernel reclaims the others first.
#[allow(unsafe_code)]
pub fn release() {
    // All linkers define these. Only code and constants are between them.
    unsafe extern "C" {
        static __executable_start: u8;
        static etext: u8;
    }
    #[cfg(target_env = "gnu")]
    // SAFETY: only returns unused pages to the kernel.
    unsafe {
        libc::malloc_trim(0);
    }
    let start = &raw const __executable_start;
    let bytes = (&raw const etext).addr() - start.addr();
    let whole_pages = bytes - bytes % rustix::param::page_size();
    // SAFETY: the pages are never written, so they come back from the file with the same content.
    unsafe { libc::madvise(start.cast_mut().cast(), whole_pages, libc::MADV_DONTNEED) };
}
