//! Stores a member's Raft log and its replicated state, and reads the formats of all releases.
//!
//! The log is the only thing that a write waits for. The state is kept in memory, and follows on
//! disk in the background, so that the log can be compacted. Nothing here sends a message.
//!
//! | subject | modules |
//! |---|---|
//! | the log | [`entry`] encodes transactions, and [`log`] makes them durable |
//! | the state | [`replica`] in memory, [`state`] in RocksDB |
//! | copies of the state | [`snapshot`], for another member or as a backup |
//! | whose data this is | [`cluster_id`], [`incarnations`], [`lineage`] |
//! | a full disk | [`disk_space`] |
//! | the files of a stopped member | [`offline`] |
//! | openraft's types | [`raft`] |

pub mod cluster_id;
pub mod disk_space;
pub mod entry;
pub mod incarnations;
pub mod lineage;
pub mod log;
pub mod offline;
pub mod raft;
pub mod replica;
pub mod snapshot;
pub mod state;
