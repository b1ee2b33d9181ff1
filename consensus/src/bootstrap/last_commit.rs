//! Asks the peers for their last commits, for the [commit probe](crate::recovery::commit_probe).
//!
//! A member that has just started may run on an old copy of its disk. So until it has caught up
//! with a leader, it supports no candidate that lacks an entry which a voter has committed.

use std::time::Duration;

use futures_util::future::join_all;
use proto::MemberId;
use proto::peer::LastCommitRequest;
use runtime::watch_channel;
use storage::raft::convert;
use tokio::time::{sleep, timeout};

use crate::Status;
use crate::peer::Peers;

/// Pause after an unanswered request. It is shorter than an election timeout.
const PAUSE: Duration = Duration::from_millis(100);

/// Polls each peer, until this member has caught up with a leader.
pub(crate) async fn probe(peers: Peers, mut status: watch_channel::Receiver<Status>) {
    let keep_asking = async |peer| {
        loop {
            // An answer is valid for `syncLimit`, so refresh it after half of that time.
            let has_answered = ask(&peers, peer).await.is_some();
            let pause = if has_answered { peers.timeouts().sync_limit() / 2 } else { PAUSE };
            sleep(pause).await;
        }
    };

    let mut address_changes = peers.addresses().changes();
    let probe = peers.election().commit_probe();
    while probe.is_open() {
        let others = peers.addresses().other_members();
        tokio::select! {
            biased;
            _ = status.wait_for(|now| now.recovered) => probe.end(),
            Ok(()) = address_changes.changed() => {}
            _ = join_all(others.iter().copied().map(keep_asking)), if !others.is_empty() => {}
        }
    }
}

/// Asks one peer and records its answer. Returns `None` if it does not answer.
pub(crate) async fn ask(peers: &Peers, peer: MemberId) -> Option<()> {
    let mut client = peers.recovery_client(peer)?;
    let request = LastCommitRequest { committed: peers.divergence_check().committed() };
    let reply = timeout(peers.timeouts().sync_limit(), client.last_commit(request)).await.ok()?.ok()?;

    peers.election().commit_probe().record(peer, reply.into_inner().committed.map(convert::decode_log_id));
    Some(())
}
