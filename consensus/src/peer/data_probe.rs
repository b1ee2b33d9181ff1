//! Asks a peer whether it has data, before this member has opened its own.

use std::sync::Arc;

use machine::Machine;
use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::StandingRequest;
use proto::peer::ensemble_client::EnsembleClient;
use tokio::time::timeout;
use tonic::Code;

use super::identity::{CallIdentity, MemberIdentity};
use super::transport::{KEEP_ALIVE, TcpTransport, Transport};
use crate::Config;
use crate::membership::cluster_id::KnownClusterId;
use crate::membership::feature_levels::FeatureLevels;
use crate::membership::incarnations::{IncarnationTable, Incarnations};

/// Whether the peer at `address` has been part of an ensemble. `None` if it does not answer.
pub(crate) async fn has_data(
    config: &Config,
    network: &TcpTransport,
    peer: MemberId,
    address: &str,
) -> Option<bool> {
    let own = Arc::new(MemberIdentity {
        member: config.member,
        cluster_id: KnownClusterId::new(None),
        feature_levels: FeatureLevels::new(config.feature_levels, &Machine::new()),
        incarnations: Incarnations::new(IncarnationTable::new()),
    });
    let channel = network.connect(peer, address, KEEP_ALIVE)?;
    let mut client = EnsembleClient::with_interceptor(channel, CallIdentity { own, to: peer });
    match timeout(PEER_REPLY_TIMEOUT, client.standing(StandingRequest {})).await.ok()? {
        Ok(reply) => Some(reply.into_inner().begun),
        // Members that know their cluster id refuse callers that do not.
        Err(status) => (status.code() == Code::PermissionDenied).then_some(true),
    }
}
