//! Chooses the seed of tests that make random choices.

use std::process::Command;

/// Returns `CORRAL_SEED`, or a seed that is derived from the commit, or 0 without git. So each
/// commit tries different choices, and a second run repeats them. The seed is printed, so that the
/// output of a failed test includes it.
///
/// # Panics
/// If `CORRAL_SEED` is not a number.
pub fn test_seed() -> u64 {
    let seed = match std::env::var("CORRAL_SEED") {
        Ok(seed) => seed.parse().expect("CORRAL_SEED is a number"),
        Err(_) => commit_prefix().unwrap_or(0),
    };
    eprintln!("CORRAL_SEED={seed}");
    seed
}

/// The first eight hexadecimal digits of the commit that is checked out.
fn commit_prefix() -> Option<u64> {
    let output =
        Command::new("git").args(["-C", env!("CARGO_MANIFEST_DIR"), "rev-parse", "HEAD"]).output().ok()?;
    let commit = String::from_utf8(output.stdout).ok()?;
    u64::from_str_radix(commit.get(..8)?, 16).ok()
}
