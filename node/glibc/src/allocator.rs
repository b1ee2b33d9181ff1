//! Replaces the allocator of the C library by jemalloc, also for RocksDB.
//!
//! The kernel counts pages, and not the bytes that are in use. glibc mixes objects of all sizes in
//! a page, so the few survivors of a deleted tree keep most of its pages.
//!
//! * `narenas:1` lets each thread reuse what another has freed. One thread builds the state of a
//!   snapshot, and another one changes it. Each thread still has a cache that needs no lock.
//! * `background_thread` returns free pages even while the member is idle.
//! * `dirty_decay_ms` is the time for which free pages wait for reuse.
//! * `thp:never` keeps the kernel from filling returned pages up to huge pages again.
//!
//! The environment variable `MALLOC_CONF` takes precedence.

use std::ffi::c_char;
use std::sync::atomic::AtomicPtr;

// It must stay beside the options. Nothing refers to those, so the linker takes them only as a part
// of the same object file.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

// SAFETY: jemalloc declares this symbol as a weak `const char *`, for programs to define, and only
// reads it. An `AtomicPtr` has the layout of a pointer.
#[expect(unsafe_code, reason = "jemalloc reads its options before `main`")]
#[unsafe(export_name = "malloc_conf")]
#[used]
static OPTIONS: AtomicPtr<c_char> =
    AtomicPtr::new(c"narenas:1,background_thread:true,dirty_decay_ms:2000,thp:never".as_ptr().cast_mut());
