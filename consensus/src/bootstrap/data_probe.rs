//! Asks peers whether they have data, and of which ensemble, before this member has opened its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use machine::Machine;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::ensemble_client::EnsembleClient;
use proto::peer::recollection_client::RecollectionClient;
use proto::peer::{RecallRequest, StandingRequest};
use proto::{ClusterId, MemberId};
use tokio::time::timeout;

use super::log_state_query;
use crate::Config;
use crate::membership::cluster_id::KnownClusterId;
use crate::membership::feature_levels::FeatureLevels;
use crate::membership::incarnations::{IncarnationTable, Incarnations};
use crate::membership::processes::Processes;
use crate::peer::identity::{CallIdentity, MemberIdentity, cluster_id_of};
use crate::peer::{PeerHandshake, TcpTransport, Transport};
use crate::recovery::Disk;

/// The disks of the other voters that answer.
pub(crate) async fn ask_as_foreign_member(
    config: &Config,
    network: &TcpTransport,
) -> BTreeMap<MemberId, Disk> {
    let others = config.members.keys().filter(|id| **id != config.member);
    let answers = others.map(|id| async {
        let mut disk = ask_disk(config, network, *id).await?;
        // An older build names its ensemble only in a rejection.
        if disk.has_data() && disk.cluster.is_none() {
            disk.cluster = Some(ask_cluster_id(config, network, *id).await?);
        }
        Some((*id, disk))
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
    /// Prepares the questions. `handshake` is the one with which the member would start.
    pub fn new(config: Config, handshake: Option<Arc<dyn PeerHandshake>>) -> Self {
        Self { config, network: TcpTransport::new(handshake) }
    }

    /// The cluster id of each voter that answers and has one.
    pub async fn ask(&self) -> BTreeMap<MemberId, ClusterId> {
        let others = self.config.members.keys().filter(|id| **id != self.config.member);
        let answers =
            others.map(|id| async { Some((*id, ask_cluster_id(&self.config, &self.network, *id).await?)) });
        join_all(answers).await.into_iter().flatten().collect()
    }

    /// Whether a member is the only voter of its ensemble, as after a forced new one.
    pub async fn is_only_voter(&self, peer: MemberId) -> bool {
        let disk = ask_disk(&self.config, &self.network, peer).await;
        disk.is_some_and(|disk| disk.members_at.is_some() && disk.is_alone(peer))
    }
}

pub(super) async fn ask_disk(config: &Config, network: &TcpTransport, peer: MemberId) -> Option<Disk> {
    let channel = network.connect(peer, config.members.get(&peer)?)?;
    let client = RecollectionClient::with_interceptor(channel, stranger(config, peer));
    Some(
        log_state_query::decode(
            log_state_query::ask(client, RecallRequest::default(), PEER_REPLY_TIMEOUT).await?,
        )
        .0,
    )
}

/// Calls as a member without a cluster id, to which every build names its own in a rejection.
async fn ask_cluster_id(config: &Config, network: &TcpTransport, peer: MemberId) -> Option<ClusterId> {
    let channel = network.connect(peer, config.members.get(&peer)?)?;
    let mut client = EnsembleClient::with_interceptor(channel, stranger(config, peer));
    let rejection = timeout(PEER_REPLY_TIMEOUT, client.standing(StandingRequest {})).await.ok()?.err()?;
    cluster_id_of(rejection.metadata()).ok()?
}

/// The identity of a member without data.
fn stranger(config: &Config, to: MemberId) -> CallIdentity {
    let own = Arc::new(MemberIdentity {
        member: config.member,
        cluster_id: KnownClusterId::new(None),
        feature_levels: FeatureLevels::new(config.feature_levels, &Machine::new()),
        incarnations: Incarnations::new(IncarnationTable::new()),
        processes: Processes::new(config.boot),
    });
    CallIdentity { own, to }
}
