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
//! [`gap`]. Their events are inferred, and only from evidence: the zxids in the tree, and the
//! deletions that the replicated watches remember.
//!
//! The zxid in a client's list of watches may be wrong, so [`listed_watch`] checks it first.
//! A client may send its watches in several lists that overlap, so [`delivered`] records what the
//! earlier replays of its connection cover. [`recipient`] applies the ACLs, as for live events.
//!
//! A connected client that falls behind needs no search. It reads the [`recorded_events`].

mod delivered;
mod event_search;
mod gap;
mod listed_watch;
mod recipient;
mod recorded_events;
mod replay;
mod watched_paths;

pub use delivered::{DeliveredEvents, EventId};
pub use event_search::EventSearch;
pub use recipient::{ImportedDeletions, MissedEvent, Recipient};
pub use recorded_events::RecordedEvent;
pub use replay::Replay;
