//! Runs the background tasks that feed this member's recorder, and keep it across restarts.

pub(crate) mod archiver;
pub(crate) mod sampler;
