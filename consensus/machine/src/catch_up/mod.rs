//! Computes the events that the watches of a session have missed since a zxid.
//!
//! A client may have missed a million events, and a thousand clients may reconnect at once. So the
//! work has two parts:
//!
//! 1. An [`EventSearch`] collects the watches, under one lock. It finds the event of each one-shot
//!    watch (`one_shot`), and tells the caller which watches still wait. Its time and memory are
//!    proportional to the number of watches.
//! 2. The search yields a [`Replay`], which is a cursor into the history. Each step of the cursor
//!    does a bounded amount of work, and the state may change between two steps.
//!
//! The history contains every change back to its oldest transaction. Older changes are in the
//! [`gap`], which yields only the last event of each znode: from the zxids in the tree, and from
//! the [`logged_deletions`]. If a log has forgotten a deletion that the client provably lacks, the
//! replay fails, and the caller ends the session.
//!
//! The zxid in a client's list of watches may be wrong, so [`listed_watch`] checks it first.
//! A client may send its watches in several lists that overlap, so [`delivered`] records what the
//! earlier replays of its connection cover. [`recipient`] applies the ACLs, as for live events.

mod delivered;
mod event_search;
mod gap;
mod listed_watch;
mod logged_deletions;
mod noted_deletion;
mod recipient;
mod replay;
mod watched_paths;

pub use delivered::DeliveredEvents;
pub use event_search::EventSearch;
pub use logged_deletions::DeletionForgotten;
pub use recipient::{MissedEvent, Recipient};
pub use replay::Replay;
