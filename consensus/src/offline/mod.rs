//! Inspects and repairs the data of stopped members.

mod compare;
mod data_dirs;
mod difference;
mod force_new_ensemble;
mod inspect;
mod new_member;
mod recover;
mod renumber;
mod replay;
mod restore;

pub use compare::{ComparedMember, Comparison, MemberData, StateAtPosition, compare};
pub use data_dirs::DataDirs;
pub use difference::Difference;
pub use force_new_ensemble::{NewEnsemble, Survivor, force_new_ensemble, inspect_survivor, last_state};
pub use inspect::{
    EntryDescription, LogDescription, LogPosition, StateDescription, inspect_log, inspect_state,
};
pub use new_member::NewMember;
pub use recover::{Recovered, recover};
pub(crate) use renumber::UnnumberedServer;
pub use replay::replay_log;
pub use restore::{BackupDescription, RestoreOptions, Restored, check_backup, restore};
