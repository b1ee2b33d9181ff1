//! Records what only the leader knows about an expiry.
//!
//! That is whether an operator asked for it, and how long the session's member had been
//! unresponsive.
use std::collections::{BTreeMap, BTreeSet};

use machine::Millis;
use proto::{MemberId, SessionId};

use super::Recorder;
use super::sessions::ExpiryDecision;

/// An operator's request to end a session is applied within this many milliseconds or not at all,
/// because the client may have moved in the meantime.
const OPERATOR_DELAY_MAX: Millis = 10_000;

/// What a member tracks while it leads.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The members that do not respond, each with the time at which it stopped.
    silent_since: BTreeMap<MemberId, Millis>,
    /// The sessions that operators have asked to end, each with the time and the operator.
    ended_by_operators: BTreeMap<SessionId, (Millis, String)>,
}

impl Recorder {
    /// Records which members do not respond to this leader. Pass `None` if this member does not
    /// lead.
    pub fn set_silent_members(&self, silent: Option<&BTreeSet<MemberId>>, now: Millis) {
        let mut leadership = self.leadership.lock();
        let Some(silent) = silent else {
            *leadership = None;
            return;
        };

        let since = &mut leadership.get_or_insert_default().silent_since;
        *since = silent.iter().map(|id| (*id, since.get(id).copied().unwrap_or(now))).collect();
    }

    /// Records that this leader is about to end a session for an operator.
    pub fn operator_ends(&self, session: SessionId, operator: &str, now: Millis) {
        if let Some(Leadership { ended_by_operators, .. }) = &mut *self.leadership.lock() {
            ended_by_operators.retain(|_, (asked, _)| now - *asked <= OPERATOR_DELAY_MAX);
            ended_by_operators.insert(session, (now, operator.to_owned()));
        }
    }

    /// The circumstances of an expiry that is being applied; `None` if this member does not lead.
    pub(super) fn decision(
        &self,
        session: SessionId,
        member: MemberId,
        now: Millis,
    ) -> Option<ExpiryDecision> {
        let mut leadership = self.leadership.lock();
        let Leadership { silent_since, ended_by_operators } = leadership.as_mut()?;
        let request =
            ended_by_operators.remove(&session).filter(|(asked, _)| now - asked <= OPERATOR_DELAY_MAX);
        Some(ExpiryDecision {
            operator: request.map(|(_, operator)| operator),
            member_silent_for: silent_since.get(&member).map_or(0, |since| now - since),
        })
    }

    /// The members that do not respond to this leader, each with the time at which it stopped.
    pub(super) fn silent_members(&self) -> Vec<(MemberId, Millis)> {
        self.leadership.lock().iter().flat_map(|leadership| leadership.silent_since.clone()).collect()
    }
}
