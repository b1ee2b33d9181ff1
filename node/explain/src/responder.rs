//! Answers the [questions](crate::question) that members ask each other, from this member's
//! records.
use std::sync::{Arc, Weak};

use bytes::Bytes;
use consensus::{InspectError, SyncScope};
use futures_util::future::BoxFuture;
use node_core::context::ServerContext;
use node_telemetry::recorder::watchers::Candidates;
use proto::limits::INSPECTIONS_MAX;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::history::KnownAuthors;
use crate::question::{Question, encode};
use crate::{ensemble, event, session, top};

/// Answers a question. It blocks.
pub(super) fn respond(context: &ServerContext, question: &Question) -> Bytes {
    match question {
        Question::State => encode(&ensemble::MemberState::of(context)),
        Question::Series { since, step, wants_copies } => {
            encode(&ensemble::MemberSeries::of(context, *since, *step, *wants_copies))
        }
        Question::Authors { zxids, path } => {
            encode(&KnownAuthors::of(&context.recorder, zxids, path.as_ref()))
        }
        Question::Sessions(request) => encode(&session::report_sessions(context, request)),
        Question::ZxidAt(time) => encode(&event::zxid_at(context, *time)),
        Question::Watchers(path) => encode(&Candidates::recorded(&context.recorder, path)),
        Question::EndedSessions(filter) => encode(&filter.search(&context.recorder)),
        Question::StaleClients => encode(&session::still_stale(context)),
        Question::Elections { before, count } => encode(&ensemble::own_elections(context, *before, *count)),
        Question::Connections { sessions, user } => {
            encode(&session::OpenConnections::of(context, sessions, user.as_deref()))
        }
        Question::Load { since, by, depth } => encode(&top::MemberLoad::of(context, *since, by, *depth)),
        Question::InSync => {
            let checked = Handle::current().block_on(context.consensus.check_in_sync(SyncScope::AllVoters));
            encode(&checked.err().map(|reason| reason.to_string()))
        }
    }
}

/// Answers questions from other members, on the blocking threads of the client runtime.
pub struct Inspector {
    /// Weak to avoid a cycle: the context owns `consensus`, which owns this inspector.
    context: Weak<ServerContext>,
    runtime: Handle,
    permits: Arc<Semaphore>,
}

impl Inspector {
    /// Creates the inspector on the current runtime.
    pub fn new(context: &Arc<ServerContext>) -> Self {
        let permits = Arc::new(Semaphore::new(INSPECTIONS_MAX));
        Self { context: Arc::downgrade(context), runtime: Handle::current(), permits }
    }
}

impl consensus::Inspector for Inspector {
    fn inspect(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, InspectError>> {
        Box::pin(async move {
            let stopping = || InspectError::Failed("it is stopping".to_owned());
            let permit = self.permits.clone().acquire_owned().await.map_err(|_| stopping())?;
            let context = self.context.upgrade().ok_or_else(stopping)?;

            let answer = self.runtime.spawn_blocking(move || {
                let _permit = permit;
                let question = serde_json::from_slice(&request).or(Err(InspectError::OtherVersion))?;
                Ok(respond(&context, &question))
            });
            answer.await.map_err(|_| stopping())?
        })
    }
}
