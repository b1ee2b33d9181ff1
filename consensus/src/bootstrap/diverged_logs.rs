//! Asks members with diverged logs to move their data aside, while this member leads.
//!
//! A log *diverges* when a disk is restored from a copy, so that two members have committed
//! different entries ([`lineage`](storage::lineage)). The majority's log wins. The leader first
//! proves that a majority follows it, and then *outvotes* the other member: that member moves its
//! data aside, restarts empty, and receives the leader's data.

use std::time::Duration;

use futures_util::future::join_all;
use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::SetAsideRequest;
use runtime::watch_channel;
use storage::lineage::HashedLogId;
use tokio::time::{sleep, timeout};

use crate::election::leadership::Leadership;
use crate::forward::read_index::ReadIndex;
use crate::peer::Peers;

/// Pause between two requests to a member whose log still diverges.
const PAUSE: Duration = Duration::from_millis(500);

/// Runs until this member stops.
pub(crate) async fn outvote(
    peers: Peers,
    read_index: ReadIndex,
    mut leadership: watch_channel::Receiver<Leadership>,
) {
    let check = peers.divergence_check();
    loop {
        check.differences.wait_for_peer().await;
        let Ok(leading) = leadership.wait_for(|now| now.is_self).await.map(|now| *now) else { return };
        let differing = check.differences.peers();

        // A read index proves that a majority has this leader's entries and still follows it.
        // Otherwise, one member restored from an old copy could make all others discard their data.
        if read_index.wait().await.is_ok() && *leadership.borrow() == leading {
            // `lacking` is an entry that the member has committed and this leader lacks. It is
            // `None` if the divergence was detected in another way.
            let still_differs = |lacking: &Option<HashedLogId>| {
                lacking.is_none_or(|hashed_log_id| check.lineage.lacks(hashed_log_id))
            };
            let members = differing.into_iter().filter(|(_, lacking)| still_differs(lacking));
            join_all(members.map(|(member, lacking)| ask(&peers, member, leading.term, lacking))).await;
        }

        sleep(PAUSE).await;
    }
}

async fn ask(peers: &Peers, member: MemberId, term: u64, lacking: Option<HashedLogId>) {
    let Some(mut peer) = peers.urgent_client(member) else { return };
    let followers = peers.election().quorum(term).members();
    let request = SetAsideRequest {
        term,
        followers: followers.into_iter().map(MemberId::get).collect(),
        lacking: lacking.map(HashedLogId::encode),
    };

    // The next heartbeat shows whether the request succeeded.
    let _ = timeout(PEER_REPLY_TIMEOUT, peer.set_aside(request)).await;
}
