//! Forwards the writes, read index requests and heartbeats of this member's clients to the leader.
//!
//! A client may be connected to any member, and keeps its connection when the leader changes. So
//! this module keeps each request until it has had its effect, and repeats it with the next leader.
//! The leader's own clients take the same path, with a local call in place of the network.
//!
//! # One write
//!
//! 1. [`Consensus::propose`](crate::Consensus::propose) encodes the write and appends it to the
//!    [`pending`] proposals. The call never blocks.
//! 2. A task streams the pending proposals to the leader's [`Sequencer`] in their order
//!    ([`proposals`]). The leader sends no result back.
//! 3. The leader dies. This member cannot know whether the write is in the log. So it opens a
//!    stream to the next leader, and begins again with the oldest pending proposal. It does the
//!    same when a stream breaks, and after it has installed a snapshot.
//! 4. The write may now be in the log twice. The state machine applies only the next sequence
//!    number of the session's attachment, so the write takes effect once and in order.
//! 5. This member applies the write. That removes it from the pending proposals, and the
//!    [`ApplyListener`](crate::ApplyListener) receives the outcome for the client.
//!
//! # Requests that do not enter the log
//!
//! * [`read_index`] asks the leader for a read index, and waits until this member has applied
//!   that entry. All callers that wait when the question is sent share the answer.
//! * [`session_touches`] collects the sessions that were active, and reports them at least eight
//!   times a tick. A report that fails is kept for the next attempt. Clients get answers only while
//!   the last confirmed report is recent. The reports also ask for [`renewals`].

mod pending;
mod proposals;
pub(crate) mod read_index;
pub(crate) mod renewals;
pub(crate) mod session_touches;

use std::sync::Arc;

pub(crate) use pending::PendingProposals;

use crate::election::leadership::Leadership;
use crate::leader::Sequencer;
use crate::peer::Peers;
use runtime::tasks::Tasks;
use runtime::watch_channel;

/// Starts the task that forwards pending proposals to the current leader.
pub(crate) fn start(
    tasks: &Tasks,
    pending: Arc<PendingProposals>,
    leadership: watch_channel::Receiver<Leadership>,
    sequencer: Sequencer,
    peers: Peers,
) {
    let forwarder = proposals::Forwarder { pending, leadership, sequencer, peers };
    tasks.spawn("forward proposals", forwarder.run());
}
