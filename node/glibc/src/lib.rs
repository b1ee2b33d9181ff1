//! Wraps the parts of the C library that have no safe interface.

#[cfg(feature = "jemalloc")]
mod allocator;
pub mod process;
pub mod resolver;
