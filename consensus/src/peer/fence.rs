//! Aborts calls in flight when another machine takes over the peer's id.
//!
//! A member that starts with an empty disk claims a higher *incarnation*, the number that orders
//! its logs. Its old machine may still be running, and from then on no vote or acknowledgement may
//! be exchanged with it, not even in a call that began earlier.

use proto::MemberId;
use tonic::Status;

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::incarnations::{Incarnation, Incarnations};

/// The incarnation of the peer at the beginning of a call.
///
/// Votes and acknowledgements are checked when they are complete, not when they are requested. So
/// those that pass are part of the term and the log that this member reports to the new machine.
#[derive(Clone, Debug)]
pub(super) struct IncarnationFence {
    pub(super) peer: MemberId,
    pub(super) incarnation: Incarnation,
    pub(super) incarnations: Incarnations,
}

impl IncarnationFence {
    /// Fails if the peer has a higher incarnation by now.
    pub(super) fn check(&self) -> Result<(), Status> {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::ReplacedPeerKeepsCalls) {
            return Ok(());
        }
        if self.incarnations.of(self.peer) > self.incarnation {
            return Err(Status::aborted(format!("member {} has started with a new log", self.peer)));
        }
        Ok(())
    }
}
