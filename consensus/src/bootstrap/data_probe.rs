//! Asks the peers whether they have data, and from which ensemble.
//!
//! These requests are sent before this member opens its own data, so they carry no cluster id, and
//! the peers treat the sender as a foreign member.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use machine::Machine;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::LogStateRequest;
use proto::peer::recollection_client::RecollectionClient;
use proto::{ClusterId, MemberId};
use runtime::Config;
use storage::cluster_id::KnownClusterId;
use storage::incarnations::{IncarnationTable, Incarnations};

use super::log_state_query;
use crate::membership::feature_levels::FeatureLevels;
use crate::membership::processes::Processes;
use crate::peer::identity::{CallIdentity, MemberIdentity};
use crate::peer::{PeerHandshake, TcpTransport, Transport};
use crate::recovery::Disk;

/// Returns the disk state of each other voter that responds.
pub(crate) async fn ask_as_foreign_member(
    config: &Config,
    network: &TcpTransport,
) -> BTreeMap<MemberId, Disk> {
    let others = config.voters().into_iter().filter(|id| *id != config.member);
    let answers = others.map(|id| async move {
        // A first leader may not have assigned the cluster id yet.
        let disk = ask_disk(config, network, id).await?;
        (disk.cluster.is_some() || !disk.has_data()).then_some((id, disk))
    });

    join_all(answers).await.into_iter().flatten().collect()
}

/// Asks the other voters for their cluster ids, for a member that has not started.
#[derive(Debug)]
pub struct ClusterProbe {
    pub(super) config: Config,
    pub(super) network: TcpTransport,
}

impl ClusterProbe {
    /// Creates the probe. `handshake` is the one that the member would use if it started.
    pub fn new(config: Config, handshake: Option<Arc<dyn PeerHandshake>>) -> Self {
        Self { config, network: TcpTransport::new(handshake) }
    }

    /// The cluster id of each voter that answers and has one.
    pub async fn ask(&self) -> BTreeMap<MemberId, ClusterId> {
        let others = self.config.voters().into_iter().filter(|id| *id != self.config.member);
        let answers = others
            .map(|id| async move { Some((id, ask_disk(&self.config, &self.network, id).await?.cluster?)) });
        join_all(answers).await.into_iter().flatten().collect()
    }

    /// Whether a member is the only voter of its ensemble, as it is after a forced new ensemble.
    pub async fn is_only_voter(&self, peer: MemberId) -> bool {
        let disk = ask_disk(&self.config, &self.network, peer).await;
        disk.is_some_and(|disk| {
            // `members_at` is the log id of the peer's newest membership entry. Without one, its
            // voters come from its configuration, or are unknown.
            let has_membership_in_log = disk.members_at.is_some();
            has_membership_in_log && disk.is_alone(peer)
        })
    }
}

pub(super) async fn ask_disk(config: &Config, network: &TcpTransport, peer: MemberId) -> Option<Disk> {
    let channel = network.connect(peer, &config.servers.listed_address(peer)?)?;
    let client = RecollectionClient::with_interceptor(channel, foreign_identity(config, peer));

    let reply = log_state_query::ask(client, LogStateRequest::default(), PEER_REPLY_TIMEOUT).await?;
    let (disk, _) = log_state_query::decode(reply);
    Some(disk)
}

/// The identity of a member without data.
fn foreign_identity(config: &Config, to: MemberId) -> CallIdentity {
    let own = Arc::new(MemberIdentity {
        member: config.member,
        cluster_id: KnownClusterId::new(None),
        feature_levels: FeatureLevels::new(config.feature_levels, &Machine::new()),
        incarnations: Incarnations::new(IncarnationTable::new()),
        processes: Processes::new(config.boot),
    });
    CallIdentity { own, to }
}
