//! Tests the state machine through its public interface.

mod bulk;
mod catch_up;
mod client;
mod determinism;
mod keeper_limits;
mod replay;
mod restore;
mod trace;
