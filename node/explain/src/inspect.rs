//! Defines the questions that members ask each other for an explanation, and answers them.
//!
//! Questions and answers are JSON, which `consensus` carries as opaque bytes. A member that cannot
//! decode one assumes that the peer runs another version. New fields must therefore have a default.
use std::sync::{Arc, Weak};

use bytes::Bytes;
use consensus::{InspectError, SyncScope};
use futures_util::future::{BoxFuture, join_all};
use machine::Millis;
use node_core::context::ServerContext;
use proto::limits::INSPECTIONS_MAX;
use proto::{SessionId, ZnodePath, Zxid};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::{ensemble, event, session, top, tree};

/// A request from one member to another. Each variant describes what the receiver returns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// Its role, its health and its current metrics.
    State,
    /// Its metrics from `since` on, summarized in steps of `step` milliseconds.
    Series { since: Millis, step: Millis },
    /// The authors of these transactions, and the deletions and ACL changes at and around the path.
    Authors { zxids: Vec<Zxid>, path: Option<ZnodePath> },
    /// Its records of a session, with the watch requests that concern the path.
    Session { id: SessionId, path: Option<ZnodePath> },
    /// The last transaction up to a time.
    ZxidAt(Millis),
    /// The sessions that have recently set a watch at a path or above it.
    Watchers(ZnodePath),
    /// The most recently ended sessions that it remembers.
    EndedSessions(session::EndFilter),
    /// The clients that lost their watches in an expiry, and still have not set them again.
    StaleClients,
    /// Its starts and its changes of leader before a time, newest first.
    Elections { before: Millis, count: usize },
    /// Its open connections of these sessions, or else those of a user.
    Connections { sessions: Vec<SessionId>, user: Option<String> },
    /// The load of its clients since a time.
    Load { since: Millis, by: String, depth: usize },
    /// The reason why it considers some voter out of sync, if it does.
    InSync,
}

impl Question {
    pub(super) fn encode(&self) -> Bytes {
        encode(self)
    }
}

/// Answers a question. It blocks.
pub(super) fn respond(context: &ServerContext, question: &Question) -> Bytes {
    match question {
        Question::State => encode(&ensemble::MemberState::of(context)),
        Question::Series { since, step } => encode(&ensemble::MemberSeries::of(context, *since, *step)),
        Question::Authors { zxids, path } => {
            encode(&tree::KnownAuthors::of(&context.recorder, zxids, path.as_ref()))
        }
        Question::Session { id, path } => encode(&session::report_session(context, *id, path.as_ref())),
        Question::ZxidAt(time) => encode(&event::zxid_at(context, *time)),
        Question::Watchers(path) => encode(&event::recent_watchers(&context.recorder, path)),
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

/// Checks that the members in `scope` are in sync.
///
/// All voters must also be able to reach each other. A restarted pod has a new address, which some
/// members learn later than others. Restarting the next member too early would leave two followers
/// that cannot replace the leader.
///
/// # Errors
/// The reason why a rolling restart must wait.
pub async fn check_in_sync(context: &ServerContext, scope: SyncScope) -> Result<(), String> {
    context.consensus.check_in_sync(scope).await.map_err(|reason| reason.to_string())?;
    if scope != SyncScope::AllVoters {
        return Ok(());
    }

    let members = context.consensus.status().borrow().members.clone();
    let voters = members.into_iter().filter(|(id, (_, votes))| *votes && *id != context.config.member);
    let checks = voters.map(|(id, _)| async move {
        match context.consensus.inspect(id, Question::InSync.encode()).await {
            Ok(reply) => match serde_json::from_slice::<Option<String>>(&reply) {
                Ok(Some(reason)) => Err(format!("member {id} reports that {reason}")),
                _ => Ok(()),
            },
            Err(InspectError::OtherVersion) => Ok(()),
            Err(error) => Err(format!("member {id} has not confirmed that it reaches all voters: {error}")),
        }
    });
    join_all(checks).await.into_iter().collect()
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

/// The types here have no maps with complex keys, so this cannot fail.
fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}
