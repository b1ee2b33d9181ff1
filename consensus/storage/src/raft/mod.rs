//! Defines openraft's types, their encoding, and the guarantees that are checked before a write.

pub mod convert;
pub mod invariants;
pub mod types;
