//! Asks the other members what a starting member must know, and acts on their answers.
//!
//! The rules are in [`recovery`](crate::recovery), which sends no messages. This module has the
//! tasks that collect the facts for those rules. The peers answer in `peer::server::recovery`.
//!
//! | when | task | question |
//! |---|---|---|
//! | before a member opens its data | [`data_probe`] | Do you have data, and of which ensemble? |
//! | while it waits to import | [`import_probe`] | Where do your ZooKeeper files end? |
//! | with a new log, or without a leader | [`join`], [`log_state_query`] | What is on your disk? |
//! | from a start until it has caught up | [`last_commit`] | What have you committed? |
//! | as the leader, if a log has diverged | [`diverged_logs`] | Will you move your data aside? |
//!
//! # The first start of an ensemble
//!
//! 1. Each member asks the voters in its configuration for their disk state, 20 times a second.
//! 2. When all have answered, none has data, and all list the same voters, each writes the same
//!    first entry. A majority is not enough, because the missing voter may have the only data.
//! 3. Each waits until all have that entry on disk, because a file may have been edited meanwhile.
//! 4. Raft elects a leader, whose first entry assigns the cluster id. The rounds end, and resume
//!    only if the member loses its leader.

pub(crate) mod data_probe;
pub(crate) mod diverged_logs;
pub(crate) mod import_probe;
pub(crate) mod join;
pub(crate) mod last_commit;
mod log_state_query;
