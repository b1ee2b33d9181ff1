//! Inspects and repairs the data of stopped members.
//!
//! These tools open the files directly, without Raft or a network. Some only read: [`inspect_log`]
//! and [`inspect_state`] describe the files, [`replay_log`] finds the zxid of each command, and
//! [`compare()`] finds the first difference between members.
//!
//! The others give a member new data:
//!
//! | situation | tool | result |
//! |---|---|---|
//! | its data is damaged | [`recover()`] | an empty log, which the leader fills |
//! | its log has diverged from the majority's | [`set_aside()`] | the same |
//! | the majority is lost | [`force_new_ensemble()`] | an ensemble of this member alone |
//! | there is a backup | [`restore()`] | a member of a new ensemble |
//! | its directories belong to a package | [`relocate()`] | the same member elsewhere |
//! | the data comes from ZooKeeper | [`NewMember`] | a member of a new ensemble |
//!
//! Each of them writes to staging directories beside the final ones ([`DataDirs`]), and
//! [`installation`] moves them into place. Those that replace data first take the member's locks,
//! so it cannot run meanwhile. Old data is renamed, never deleted. Files created by root get the
//! owner of the member's other directories.

mod compare;
mod data_dirs;
mod difference;
mod files;
mod force_new_ensemble;
mod inspect;
mod installation;
pub mod log_link;
mod new_member;
mod recover;
mod relocate;
mod renumber;
mod replay;
mod restore;
mod staging_lock;

pub use compare::{ComparedMember, Comparison, MemberData, StateAtPosition, compare};
pub use data_dirs::DataDirs;
pub use difference::Difference;
pub use force_new_ensemble::{NewEnsemble, Survivor, force_new_ensemble, inspect_survivor, last_state};
pub use inspect::{
    EntryContent, EntryDescription, LogDescription, LogPosition, StateDescription, inspect_log, inspect_state,
};
pub use new_member::NewMember;
pub use recover::{Recovered, Restart, recover, set_aside};
pub use relocate::relocate;
pub use renumber::UnnumberedServer;
pub use replay::{purged_position, read_commands, replay_log};
pub use restore::{BackupDescription, Restored, check_backup, ensemble_of_backup, read_backup, restore};
