//! Measures the figures of one run, with a module for each kind of row.

pub(crate) mod departing_watchers;
pub(crate) mod four_letter;
pub(crate) mod large_tree;
pub(crate) mod leader_kills;
pub(crate) mod load;
mod probe;
pub(crate) mod single_writes;
pub(crate) mod stale_reads;
