//! Checks that applications on real client libraries miss no change when members or links fail.
//!
//! Each [`Library`] runs twice, as a program of `tests/external/clients/audit`: without credentials
//! on an open tree, and with credentials on a private one. All connect through a relay in front of
//! each member. Their callbacks are slow on purpose: they pause for 0.7 s after each connect, and
//! for 0.1 s on every 500th event.
//!
//! A round injects one [`Fault`] while writers change both trees. The writers stop during the
//! fault or soon after it, so that no later change hides a lost event. Then every application's
//! cache must converge to the tree. The Java listener, which has a persistent recursive watch,
//! never reads, so its events are compared with the changes one by one. `application.rs` has the
//! checks, and [`Report`] has the result.
//!
//! # The programs
//!
//! A program's arguments are the connect string, the session timeout in milliseconds, the
//! credentials (or an empty string), the root, the number of directories, and the number of leaves
//! in each. A leaf's path is `ROOT/DIRECTORY/LEAF`. The program prints these lines:
//!
//! ```text
//! ready                     its watches are set, or about to be
//! notified                  a watcher or a listener was called
//! leaf PATH MZXID           its cache has this version of a leaf; 0 if there is none
//! folder PATH NAME...       its cache has these children of a directory
//! event PATH TYPE ZXID      the Java listener has received this event
//! disconnected              the Java listener has lost its connection
//! failed REASON             its session has ended
//! ```

mod application;
mod fault;
mod library;
mod report;
mod run;
mod writer;

pub use fault::Fault;
pub use library::Library;
pub use report::Report;
pub use run::Audit;
