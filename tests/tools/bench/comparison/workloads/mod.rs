//! The scenarios that need more than one run of `corral bench`, with a module for each.

pub(crate) mod large_tree;
pub(crate) mod leader_kills;
pub(crate) mod many_sessions;
pub(crate) mod many_watches;
pub(crate) mod member_join;
pub(crate) mod single_writes;
pub(crate) mod slow_disk;
pub(crate) mod stale_reads;
pub(crate) mod tls;
