//! Adapts the commands to containers: which user they run as, and how an operator invokes them.
pub(super) mod advice;
mod ownership;
pub(super) mod user;
