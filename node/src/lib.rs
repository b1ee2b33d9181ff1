//! Implements the `corral` command: the server and its operator tools.
//!
//! The binary adds only the version, so that a new commit recompiles almost nothing.

mod cli;
mod logging;

pub use cli::run;
