//! Adapts openraft: its type configuration, conversions to protobuf, and the followers' progress.

pub(crate) mod convert;
pub(crate) mod progress;
pub(crate) mod quorum;
pub(crate) mod types;
