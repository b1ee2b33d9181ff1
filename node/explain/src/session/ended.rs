//! Finds ended sessions in the records of all members.
//!
//! All members are asked, because any one of them may have lost its records in a restart.
use node_telemetry::recorder::sessions::SessionEvent;

use crate::inquiry::Inquiry;
use crate::question::{EndFilter, Question};

/// The matching session ends that any member remembers, newest first.
pub(crate) fn gather(inquiry: &mut Inquiry<'_>, filter: &EndFilter) -> Vec<SessionEvent> {
    let answers = inquiry.gather::<Vec<SessionEvent>>(&Question::EndedSessions(filter.clone()));
    filter.newest(answers.into_values().flatten().collect())
}
