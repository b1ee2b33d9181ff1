//! Gives each dependency the same features in all development builds. This crate has no code.
//!
//! Cargo enables only the features that the selected packages ask for. `cargo run`, `cargo test`
//! and `cargo test -p node_core` would each compile tokio, and everything above it, once more. So
//! the manifest of this crate asks for all features that differ. `make workspace-hack` generates it
//! with [cargo-hakari](https://docs.rs/cargo-hakari), and a test reports when it is out of date.
//!
//! The other crates have this one only as a dev-dependency, so that a release gets none of the
//! features that the tests need.
