//! Wraps the parts of the C library that have no safe interface.

pub mod heap;
pub mod process;
pub mod resolver;
