//! Replaces the C library's allocator with jemalloc, for RocksDB as well as for Rust code.
//!
//! The kernel accounts for memory in pages, not in bytes in use. glibc mixes objects of all sizes
//! in a page, so the few objects that survive the deletion of a tree pin most of its pages.
//!
//! jemalloc runs with these options:
//!
//! * `narenas:1` lets each thread reuse what another has freed. One thread builds the state from a
//!   snapshot, and a different one modifies it. Each thread still has a lock-free cache.
//! * `background_thread` returns free pages to the kernel even while the member is idle.
//! * `dirty_decay_ms` is how long free pages are kept for reuse.
//! * `thp:never` stops the kernel from refilling returned pages to form transparent huge pages.
//!
//! The environment variable `MALLOC_CONF` takes precedence.

use std::ffi::c_char;
use std::sync::atomic::AtomicPtr;

// This must stay in the same file as the options. Nothing refers to them, so the linker includes
// them only because they share an object file with the allocator.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

// SAFETY: jemalloc declares this symbol as a weak `const char *`, for programs to define, and only
// reads it. An `AtomicPtr` has the layout of a pointer.
#[expect(unsafe_code, reason = "jemalloc reads its options before `main`")]
#[unsafe(export_name = "malloc_conf")]
#[used]
static OPTIONS: AtomicPtr<c_char> =
    AtomicPtr::new(c"narenas:1,background_thread:true,dirty_decay_ms:2000,thp:never".as_ptr().cast_mut());
