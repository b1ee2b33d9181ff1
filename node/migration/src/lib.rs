//! Moves an ensemble from ZooKeeper to Corral, and back.
//!
//! Each new member follows ZooKeeper's leader as an unlisted observer, and keeps a copy of the tree
//! on disk. When ZooKeeper is stopped in the right order, each member proves on its own that its
//! copy has the last acknowledged write. It then *takes over*: it turns the copy into the first
//! state of the new ensemble. Raft and the state machine therefore have no part in a migration.
//!
//! Throughout this crate, a *member* is a Corral process, and an *old server* is a ZooKeeper
//! server. A configuration named `old` is ZooKeeper's, and one named `new` is the member's.
//!
//! Two rules hold at all times: at most one ensemble accepts writes, and no acknowledged write is
//! lost. Three pure functions make the decisions, and `model` tests them together against these
//! rules:
//!
//! | function | decides |
//! |---|---|
//! | `follow::proof::Proof::decide` | whether this member takes over |
//! | `record::MigrationRecord::ensemble_to_join` | whether it joins the takeover of another one |
//! | `coordinator::plan` | what the operator's command does next |
//!
//! # A switch
//!
//! 1. [`prepare`] runs before each start of a member. Without data, the member follows (`follow`),
//!    and publishes a [`Report`] in `dataDir/migration` (`control`).
//! 2. The [`coordinator`] runs on any host. It reaches each member through a command that the
//!    operator supplies, such as ssh, which starts the [`agent`] there. So no port is opened, and
//!    only a user who may change a member's data can switch it.
//! 3. The coordinator *arms* the members, which tells them to take over when ZooKeeper stops. It
//!    stops ZooKeeper's followers, and then, once a member has the last commit, the leader.
//! 4. The members take over, and continue as ordinary members. A member whose proof has failed
//!    joins the others.
//! 5. While a member serves, [`Supervision`] raises an alarm if ZooKeeper serves again.
//!
//! # A rollback to ZooKeeper
//!
//! The command `corral migrate --back` uses the same parts. Messages call it "the way back".
//!
//! 1. The members *retire*: they stop serving (`retirement`), and [`export`] their state as a
//!    ZooKeeper snapshot.
//! 2. A majority promises not to serve again.
//! 3. The agents install the newest export on the old servers, and the members discard their data.
//! 4. The coordinator starts ZooKeeper.
//!
//! [`finish`] gives up the option to roll back, and frees the member from ZooKeeper's package.
//!
//! # Without following
//!
//! [`import`] converts the files of stopped servers instead of following a running ensemble. After
//! either kind of migration, `seen_data` keeps a member from starting if ZooKeeper has served from
//! its old files in the meantime.

pub mod agent;
mod control;
pub mod coordinator;
pub mod export;
pub mod finish;
mod follow;
pub mod import;
#[cfg(test)]
mod model;
mod old_servers;
mod process;
mod record;
mod report;
mod retirement;
mod review;
mod seen_data;
mod start;
mod supervision;

pub use process::Print;
pub use report::{Report, Request};
pub use seen_data::record_present_files;
pub use start::{Prepared, Source, prepare};
pub use supervision::Supervision;
