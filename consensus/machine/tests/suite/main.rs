//! Tests the state machine through its public interface.

mod bulk;
mod catch_up;
#[path = "../../benches/client/mod.rs"]
mod client;
mod determinism;
mod keeper_limits;
mod replay;
mod restore;
mod trace;
