//! Asks peers whether they have data, and of which ensemble, before this member has opened its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use machine::Machine;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::ensemble_client::EnsembleClient;
use proto::peer::recollection_client::RecollectionClient;
use proto::peer::{RecallRequest, StandingReply, StandingRequest};
use proto::{ClusterId, MemberId};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::PeerHandshake;
use super::identity::{CallIdentity, MemberIdentity, cluster_id_of};
use super::transport::{TcpTransport, Transport};
use crate::Config;
use crate::membership::cluster_id::KnownClusterId;
use crate::membership::feature_levels::FeatureLevels;
use crate::membership::incarnations::{IncarnationTable, Incarnations};
use crate::membership::processes::Processes;

/// Whether the peer at `address` has been part of an ensemble. `None` if it does not answer.
pub(crate) async fn has_data(
    config: &Config,
    network: &TcpTransport,
    peer: MemberId,
    address: &str,
) -> Option<bool> {
    match ask_standing(config, network, peer, address).await? {
        Ok(reply) => Some(reply.begun),
        // Members that know their cluster id refuse callers that do not.
        Err(status) => (status.code() == Code::PermissionDenied).then_some(true),
    }
}

/// Asks the other voters for their cluster ids, for a member that has not started.
#[derive(Debug)]
pub struct ClusterProbe {
    config: Config,
    network: TcpTransport,
}

impl ClusterProbe {
    /// Prepares the questions. `handshake` is the one with which the member would start.
    pub fn new(config: Config, handshake: Option<Arc<dyn PeerHandshake>>) -> Self {
        Self { config, network: TcpTransport::new(handshake) }
    }

    /// The cluster id of each voter that answers and has one.
    pub async fn ask(&self) -> BTreeMap<MemberId, ClusterId> {
        let others = self.config.members.iter().filter(|(id, _)| **id != self.config.member);
        let answers = others.map(|(id, address)| async {
            let refusal = ask_standing(&self.config, &self.network, *id, address).await?.err()?;
            Some((*id, cluster_id_of(refusal.metadata()).ok()??))
        });
        join_all(answers).await.into_iter().flatten().collect()
    }

    /// Whether a member is the only voter of its ensemble, as after a forced new one.
    pub async fn is_only_voter(&self, peer: MemberId) -> bool {
        let voters = async {
            let channel = self.network.connect(peer, self.config.members.get(&peer)?)?;
            let mut client = RecollectionClient::with_interceptor(channel, stranger(&self.config, peer));
            let reply =
                timeout(PEER_REPLY_TIMEOUT, client.recall(RecallRequest::default())).await.ok()?.ok()?;
            Some(reply.into_inner().membership?.membership?.voters)
        };
        matches!(voters.await.as_deref(), Some([only]) if only.members == [peer.get()])
    }
}

/// Calls as a member without a cluster id. `None` if the call does not end in time.
async fn ask_standing(
    config: &Config,
    network: &TcpTransport,
    peer: MemberId,
    address: &str,
) -> Option<Result<StandingReply, Status>> {
    let channel = network.connect(peer, address)?;
    let mut client = EnsembleClient::with_interceptor(channel, stranger(config, peer));
    let reply = timeout(PEER_REPLY_TIMEOUT, client.standing(StandingRequest {})).await.ok()?;
    Some(reply.map(tonic::Response::into_inner))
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
