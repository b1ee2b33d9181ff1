//! Checks that every session receives exactly the watch events it should, despite faults.
//!
//! Members are killed, frozen and isolated. Each znode has a single writer, which finds out the
//! outcome of each of its writes, so the history of changes is complete and ordered. Other sessions
//! set watches of all kinds and record the events they receive. The [check](check::check) is a pure
//! function of the changes and these records. [`round::run`] runs everything.

pub mod check;
mod client;
pub mod counts;
pub mod expected_events;
pub mod explain;
pub mod history;
pub mod injected_bugs;
pub mod paths;
pub mod recorder;
pub mod round;
mod watcher;
mod writer;

#[cfg(test)]
mod check_tests;
