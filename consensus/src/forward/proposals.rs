//! Streams pending proposals to the leader, and resends them after each change of leader.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream};
use proto::MemberId;
use proto::limits::{FORWARD_BYTES_MAX, FORWARD_TRANSACTIONS_MAX};
use proto::peer::Proposals;
use runtime::watch_channel;
use tokio::time::Instant;
use tracing::debug;

use crate::election::leadership::Leadership;
use crate::forward::pending::{PendingProposals, Position, ReadLimit};
use crate::leader::{GenerationEnded, ProposalSender, Sequencer};
use crate::peer::Peers;

/// Range of the pause after a failed attempt. It starts short, because a new leader is ready within
/// one round trip, and doubles with each failure.
const PAUSE_MIN: Duration = Duration::from_millis(3);
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// After a stream has lasted this long, the pause starts again at its minimum.
const STABLE_STREAM: Duration = Duration::from_secs(1);

/// The most that one message to the leader carries.
const BATCH_LIMIT: ReadLimit = ReadLimit { transactions: FORWARD_TRANSACTIONS_MAX, bytes: FORWARD_BYTES_MAX };

/// The task that forwards pending proposals.
pub(super) struct Forwarder {
    pub(super) pending: Arc<PendingProposals>,
    pub(super) leadership: watch_channel::Receiver<Leadership>,
    pub(super) sequencer: Sequencer,
    pub(super) peers: Peers,
}

impl Forwarder {
    pub(super) async fn run(mut self) {
        let mut pause = PAUSE_MIN;
        loop {
            let leadership = match self.leadership.wait_for(|now| now.leader.is_some()).await {
                Ok(leadership) => *leadership,
                Err(_) => return,
            };
            let Some(leader) = leadership.leader else { continue };
            let started_at = Instant::now();

            // Each stream starts at the oldest pending proposal. Whether the previous stream
            // delivered it is unknown, and the state machine ignores duplicates.
            let mut leadership_change = self.leadership.clone();
            let reason = tokio::select! {
                biased;
                _ = leadership_change.wait_for(|now| *now != leadership) => "leader changed".to_owned(),
                () = self.pending.wait_for_resend() => "state replaced".to_owned(),
                reason = self.forward_to(leader, leadership.is_self) => reason,
            };
            debug!(
                %leader, term = leadership.term, reason, pending = self.pending.len(),
                "proposal stream to the leader ended"
            );

            // Backs off from the same leader, but tries a new leader at once.
            pause = if started_at.elapsed() > STABLE_STREAM { PAUSE_MIN } else { PAUSE_MAX.min(pause * 2) };
            tokio::select! {
                biased;
                _ = leadership_change.wait_for(|now| *now != leadership) => pause = PAUSE_MIN,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Forwards proposals until the stream to the leader ends, and returns the reason.
    async fn forward_to(&self, leader: MemberId, is_self: bool) -> String {
        if is_self {
            return self.propose_locally().await;
        }

        let Some((mut peer, keep_alive)) = self.peers.proposal_client(leader) else {
            return format!("member {leader} has no usable address");
        };
        tokio::select! {
            biased;
            ended = peer.forward(self.pending.clone().stream()) => match ended {
                Ok(_) => "the leader closed the stream".to_owned(),
                Err(status) => status.to_string(),
            },
            () = keep_alive.wait_for_silence() => "the leader does not answer".to_owned(),
        }
    }

    /// Proposes directly, because this member is the leader.
    async fn propose_locally(&self) -> String {
        let Ok(sender) = self.sequencer.sender().await else { return "stopping".to_owned() };
        tokio::select! {
            biased;
            () = sender.ended() => "generation ended".to_owned(),
            ended = self.push_pending(&sender) => ended.to_string(),
        }
    }

    /// Queues all pending proposals and then each new one, until the sequencer refuses one.
    async fn push_pending(&self, sender: &ProposalSender) -> GenerationEnded {
        let mut position = Position::default();
        loop {
            let (transactions, next) = self.pending.next(position, BATCH_LIMIT).await;
            for transaction in transactions {
                if let Err(ended) = sender.push(transaction).await {
                    return ended;
                }
            }
            position = next;
        }
    }
}

impl PendingProposals {
    /// Yields all pending proposals from the oldest on, and then new ones as they arrive.
    fn stream(self: Arc<Self>) -> impl Stream<Item = Proposals> + Send + 'static {
        stream::unfold((self, Position::default()), |(pending, position)| async move {
            let (transactions, next) = pending.next(position, BATCH_LIMIT).await;
            Some((Proposals { transactions }, (pending, next)))
        })
    }
}
