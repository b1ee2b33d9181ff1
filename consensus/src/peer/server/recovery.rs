//! Serves the calls that are also open to members with an empty log.

use proto::peer::recollection_server::Recollection;
use proto::{MemberId, peer};
use tonic::{Request, Response, Status};
use tracing::info;

use super::{PeerService, raft_stopped};
use crate::election::voter_recovery::had_leader;
use crate::membership::announcements::AnnouncedFile;
use crate::membership::incarnations::Incarnation;
use crate::membership::server_list::ServerList;
use crate::peer::identity::{MemberIdentity, caller_id};
use crate::raft::convert;

#[tonic::async_trait]
impl Recollection for PeerService {
    async fn recall(
        &self,
        request: Request<peer::RecallRequest>,
    ) -> Result<Response<peer::RecallReply>, Status> {
        let (from, claim) = (caller_id(&request)?, request.into_inner());
        self.parts.election.recovering_peers.record_request(from);
        let MemberIdentity { cluster_id, feature_levels, incarnations, .. } = &*self.parts.identity;
        let is_for_this_ensemble = cluster_id.get().is_none_or(|own| own.get() == claim.cluster);
        if is_for_this_ensemble && incarnations.raise(MemberId::new(from), Incarnation(claim.incarnation)) {
            info!(peer = from, "a member has started with a new log: its earlier logs are rejected");
        }
        // Before term and log, which then include everything that the old machine has taken part
        // in. The caller asks again until its claim is durable here.
        let durable = incarnations.durable();
        let (vote, committed, membership) = self
            .parts
            .raft
            .with_raft_state(|state| {
                let membership = (**state.membership_state.effective()).clone();
                (*state.vote_ref(), state.cluster_committed().copied(), membership)
            })
            .await
            .map_err(raft_stopped)?;
        // Offline commands leave a log without entries, at a membership, with a vote for itself.
        let is_origin = self.parts.log.last().is_some_and(|last| *membership.log_id() == Some(last))
            && self.parts.log.has_no_entries()
            && !vote.committed
            && vote.leader_id.voted_for == self.parts.identity.member.get();
        Ok(Response::new(peer::RecallReply {
            term: vote.leader_id.term,
            is_origin,
            // The end of the log, because it holds everything that this member may have sent to
            // others.
            last: self.parts.log.last().as_ref().map(convert::encode_log_id),
            begun: had_leader(committed) || self.parts.election.voter_recovery.may_have_lost_votes(),
            lost_entries: self.parts.log.may_have_lost_votes(),
            new: self.parts.election.voter_recovery.is_recovering(),
            new_log: self.parts.election.voter_recovery.new_log(&self.parts.log).into(),
            membership: Some(convert::encode_stored_membership(&membership)),
            incarnations: durable.iter().map(|(member, newest)| (member.get(), newest.0)).collect(),
            // The first preview build neither sends nor checks incarnations.
            requires_incarnation: feature_levels.excludes_first_preview() || !durable.is_empty(),
        }))
    }

    async fn announce(
        &self,
        request: Request<peer::Announcement>,
    ) -> Result<Response<peer::AnnouncementNoted>, Status> {
        let (from, peer::Announcement { lines, term, edited }) = (caller_id(&request)?, request.into_inner());
        let file = AnnouncedFile { lines: ServerList::parse(&lines), edited: edited.into_iter().collect() };
        self.parts.announcements.record(from, term, file);
        Ok(Response::new(peer::AnnouncementNoted {}))
    }
}
