//! Simulates the operator who changes the members.
//!
//! | file | what the operator does | when |
//! |---|---|---|
//! | [`membership_changes`] | sends `reconfig` requests | during random faults |
//! | [`rolling_edit`] | edits each `zoo.cfg` correctly, and restarts | during random faults |
//! | [`slips`] | makes mistakes in the files, reloads or restarts, and corrects them | on its own |
//!
//! [`files`] has the server lines of each machine.

pub(super) mod files;
pub(super) mod membership_changes;
pub(super) mod rolling_edit;
pub(super) mod slips;
