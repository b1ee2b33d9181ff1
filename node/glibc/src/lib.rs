//! Wraps the parts of the C library that have no safe interface.

mod allocator;
pub mod process;
pub mod resolver;
