//! Implements the `corral` command: the server and its operator tools.
//!
//! The binary only adds the version, so that a new commit compiles nearly nothing.

mod cli;
mod logging;

pub use cli::run;
