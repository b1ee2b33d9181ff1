//! Gives each dependency the same features in all development builds. This crate has no code.
//!
//! Cargo enables only the features that the selected packages ask for. `cargo run`, `cargo test`
//! and `cargo test -p node_core` would each compile tokio, and everything above it, once more. So
//! the manifest of this crate asks for all features that differ, and the other crates have it as a
//! dev-dependency. `tests/suite/tidy` names the features that are missing here.
//!
//! A release selects only the package `corral`, and so gets none of these features.
