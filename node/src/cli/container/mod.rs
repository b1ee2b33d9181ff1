//! Adapts the commands to a container: which user runs them, and how an operator calls them.
pub(super) mod advice;
mod ownership;
pub(super) mod user;
