//! Configures glibc's allocator for a process that frees large blocks often.
//!
//! glibc maps large blocks separately and returns them to the kernel when they are freed. But each
//! freed block raises the size from which glibc does so, up to 32 MiB. A server that holds a few
//! megabytes now and then, for a database write or a snapshot chunk, therefore gets a fragmented
//! heap with holes of that size.
//!
//! With a fixed threshold a member takes up to a fifth less memory, and no less with jemalloc or
//! mimalloc.

/// Blocks of at least this size are returned to the kernel when they are freed.
const MMAP_THRESHOLD: i32 = 1 << 20;

/// Free bytes at the end of a heap that are kept, so that it does not shrink and grow all the time.
const TRIM_THRESHOLD: i32 = 16 << 20;

/// Maximum size of the heap of a thread. glibc defines it.
const HEAP_BYTES_MAX: i32 = 64 << 20;

/// Bytes by which heaps grow beyond the request. This is glibc's default.
const DEFAULT_TOP_PAD: i32 = 128 << 10;

/// Fixes the size from which blocks count as large. Call it before other threads start.
///
/// The environment variables `MALLOC_MMAP_THRESHOLD_` and `MALLOC_TRIM_THRESHOLD_` take precedence.
/// With another C library this does nothing.
pub fn limit_free_memory() {
    set_thresholds(MMAP_THRESHOLD, TRIM_THRESHOLD);
}

/// Keeps large blocks for reuse, until [`limit_free_memory`]. Each block that comes from the kernel
/// costs a page fault for every 4 KiB, which takes longer than filling it.
pub fn reuse_large_blocks() {
    set_thresholds(HEAP_BYTES_MAX / 2, HEAP_BYTES_MAX);
}

fn set_thresholds(mmap: i32, trim: i32) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    for (option, value, name) in [
        (libc::M_MMAP_THRESHOLD, mmap, "MALLOC_MMAP_THRESHOLD_"),
        (libc::M_TRIM_THRESHOLD, trim, "MALLOC_TRIM_THRESHOLD_"),
    ] {
        set_option(option, value, name);
    }
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let _ = (mmap, trim);
}

/// A period in which much long-lived data is allocated, such as the start of a member.
///
/// The heaps of all threads except the first grow page by page. Each step is a system call, and the
/// kernel handles only one of them at a time for a process. While this value exists, a new heap
/// becomes usable as a whole at once. That takes no additional memory, but no memory is returned
/// either. The environment variable `MALLOC_TOP_PAD_` takes precedence.
#[derive(Debug)]
#[must_use = "the period ends when this is dropped"]
pub struct BulkAllocation(());

impl BulkAllocation {
    /// Begins the period.
    pub fn begin() -> Self {
        set_top_pad(HEAP_BYTES_MAX);
        Self(())
    }
}

impl Drop for BulkAllocation {
    fn drop(&mut self) {
        set_top_pad(DEFAULT_TOP_PAD);
    }
}

fn set_top_pad(padding: i32) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    set_option(libc::M_TOP_PAD, padding, "MALLOC_TOP_PAD_");
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let _ = padding;
}

/// Sets an option, unless the environment does.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "mallopt has no safe interface")]
fn set_option(option: i32, value: i32, name: &str) {
    if std::env::var_os(name).is_some() {
        return;
    }
    // SAFETY: `mallopt` takes two numbers and keeps no pointer. It rejects unknown options.
    let is_set = unsafe { libc::mallopt(option, value) } == 1;
    debug_assert!(is_set, "mallopt({option}, {value})");
}
