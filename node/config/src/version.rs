//! Defines the version that clients and operators see.
//!
//! The binary sets the version at startup, so that a new commit does not rebuild this library.

use std::sync::OnceLock;

/// The ZooKeeper version whose protocol and commands are implemented.
pub const ZOOKEEPER: &str = "3.9.5";

static BUILD: OnceLock<&str> = OnceLock::new();

/// Sets the version of this process to a line of `deploy/build/version.sh`, such as
/// `0.1.0, built on 2027-01-31 09:00 UTC`. Only the first call has an effect.
pub fn set(build: &'static str) {
    BUILD.get_or_init(|| build);
}

/// The version of Corral: `0.1.0` for a release, or else `0.1.0-dev.20270130120000.g1a2b3c4d`.
pub fn corral() -> &'static str {
    number_and_date().0
}

/// `3.9.5-corral-0.1.0`. Tools parse the number at the beginning.
pub fn short() -> String {
    format!("{ZOOKEEPER}-corral-{}", corral())
}

/// Like [`short`], followed by the time of the commit.
pub fn long() -> String {
    format!("{}, built on {}", short(), number_and_date().1)
}

fn number_and_date() -> (&'static str, &'static str) {
    let build = BUILD.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"));
    // Monitors parse the date, so a build without one names the epoch.
    build.split_once(", built on ").unwrap_or((build, "1970-01-01 00:00 UTC"))
}
