//! Tests the image, the compose file, the packages and the chart. Needs Docker.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod docker;
mod installation;

/// The name of an image or directory that `tests/external/downloads/containers.sh` has built.
#[track_caller]
fn prepared(variable: &str) -> String {
    std::env::var(variable).unwrap_or_else(|_| panic!("{variable} is not set: run `make test-all`"))
}
