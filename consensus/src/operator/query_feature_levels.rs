//! Queries the members' feature levels at the leader, which can also raise the ensemble's level.

use proto::limits::FEATURE_LEVEL_RAISE_TIMEOUT;
use proto::peer::{FeatureLevelsReply, FeatureLevelsRequest};
use tokio::time::timeout;
use tonic::Response;

use crate::LeaderRequestError;
use crate::election::leadership::Leadership;
use crate::leader::FeatureLevelRaise;
use crate::peer::Peers;

/// Asks the leader which feature level each member supports. On the leader, it is answered locally.
#[derive(Clone)]
pub(crate) struct FeatureLevelQuery {
    pub(crate) peers: Peers,
    /// This member's own task that reports and raises the level. It is used only while it leads.
    pub(crate) raise: FeatureLevelRaise,
}

impl FeatureLevelQuery {
    /// The newest level that all members support; `None` if this member does not lead.
    pub(crate) fn supported_by_all(&self) -> Option<u32> {
        if !self.raise.node.leadership.borrow().is_self {
            return None;
        }
        self.raise.report().members.iter().map(|member| member.supported).min()
    }

    /// Returns the levels of all members. With `should_raise`, the leader first raises the
    /// ensemble's level if it can.
    ///
    /// # Errors
    /// [`LeaderRequestError`] if no leader answers.
    pub(crate) async fn run(&self, should_raise: bool) -> Result<FeatureLevelsReply, LeaderRequestError> {
        let Leadership { leader, is_self, .. } = *self.raise.node.leadership.borrow();
        if is_self {
            return Ok(if should_raise { self.raise.request().await } else { self.raise.report() });
        }

        let leader = leader.ok_or(LeaderRequestError::NoLeader)?;
        let mut peer = self.peers.ensemble_client(leader).ok_or(LeaderRequestError::NoAddress)?;
        let answer = peer.feature_levels(FeatureLevelsRequest { raise: should_raise });
        // The leader itself waits up to `FEATURE_LEVEL_RAISE_TIMEOUT`. Wait twice as long, so that
        // its reply, which says why a raise has failed, arrives before this timeout.
        let answer = timeout(2 * FEATURE_LEVEL_RAISE_TIMEOUT, answer).await;
        let answer = answer.map_err(|_| LeaderRequestError::Timeout)?;
        answer
            .map(Response::into_inner)
            .map_err(|status| LeaderRequestError::Refused(status.message().to_owned()))
    }
}
