//! Reads and writes the data of ZooKeeper 3.4 to 3.9: its files, and the stream from its leader.
//!
//! Both sources begin with a snapshot and continue with transactions, and both fill a [`Mirror`].
//! [`convert`] turns that into Corral's records, and [`export`] goes the other way.
//! [`later_writes`] finds out whether a server has accepted writes since its data was converted.

mod compression;
mod config_znode;
pub mod convert;
pub mod directory;
pub mod export;
mod input;
pub mod later_writes;
pub mod learner;
pub mod log;
mod mirror;
pub mod snapshot;
mod txn;

pub use input::InvalidPath;
pub use mirror::{Mirror, Verification};
pub use txn::Txn;
