//! Tests the state machine through its public interface.

mod bulk;
mod catch_up;
mod client;
mod determinism;
mod keeper_limits;
mod replay;
mod restore;
mod trace;

/// Returns `full` in the later gates, and a fifth of it in `make test`. It scales a number of
/// seeds, and what they must cover.
fn scaled(full: u64) -> u64 {
    if std::env::var_os("CORRAL_FULL_SIZE").is_some() { full } else { full / 5 }
}
