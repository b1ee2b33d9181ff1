//! Keeps work that grows with the state away from threads that must answer quickly.
//!
//! A *walk* is an iteration over all znodes, sessions or watches. With millions of them it takes
//! seconds, but in a test it takes no time at all. So a debug build panics at the first step of a
//! walk where none is allowed, however small the state is.

use std::cell::Cell;

thread_local! {
    static IS_FORBIDDEN: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, which must not walk the state.
pub fn without_walks<T>(work: impl FnOnce() -> T) -> T {
    if !cfg!(debug_assertions) {
        return work();
    }

    let outer = IS_FORBIDDEN.replace(true);
    let result = work();
    IS_FORBIDDEN.set(outer);
    result
}

/// Marks the start of a walk.
#[track_caller]
pub(crate) fn begin() {
    debug_assert!(!IS_FORBIDDEN.get(), "work that grows with the state runs on a thread of Raft");
}
