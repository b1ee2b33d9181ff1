//! Tracks this member's ensemble, and the addresses, incarnations and builds of its members.
//!
//! Raft's log decides who votes. This module holds the other facts about members, and sends no
//! messages. [`peer`](crate::peer) uses them to connect to members and to admit callers, and
//! [`leader`](crate::leader) uses them to change the membership.
//!
//! | question | file | source of the answer |
//! |---|---|---|
//! | Is the caller in this ensemble? | [`storage::cluster_id`] | an entry of the first leader |
//! | Is it the newest machine with its id? | [`storage::incarnations`] | claims of new logs |
//! | Is it the original, not a copy? | [`processes`] | the process that answers at its address |
//! | Is its build new enough? | [`feature_levels`] | the metadata of its requests |
//! | Where is a member? | [`addresses`] | the log ([`logged_nodes`]), and [`file_edits`] |
//! | Which members do the files list? | [`announcements`] | each member's file |
//! | Why do they have no effect? | [`change_obstacle`] | the leader's plan |

pub(crate) mod addresses;
pub(crate) mod announcements;
pub(crate) mod change_obstacle;
pub(crate) mod feature_levels;
pub(crate) mod file_edits;
pub(crate) mod logged_nodes;
pub(crate) mod processes;
