//! Sends and handles the requests between members that maintenance commands need.
//!
//! The requests are encoded as JSON, and share the `inspect` RPC with the questions of
//! `node_explain`. Every new field needs a default, because the previous release does not send it.
use std::sync::{Arc, Weak};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use consensus::{InspectError, Inspector};
use futures_util::future::BoxFuture;
use node_core::context::ServerContext;
use node_telemetry::recorder::connections::NoticeKind;
use proto::{MemberId, SessionId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::{drain, leader};

/// A request from one member to another. The variant names must differ from those of the questions,
/// which use the same RPC.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// Asks whether the receiver could lead now. The reply is the reason why not, if any.
    CanLead,
    /// Asks the leader to transfer its leadership. The reply is the reason if it refuses.
    TransferLeadership { successor: MemberId, operator: String },
    /// Asks whether the receiver can accept the clients of a draining member.
    AcceptsSessions,
    /// Starts draining the receiver at this rate, or stops if it is `None`. The reply is the
    /// progress.
    SetDrain { rate: Option<u32>, operator: String },
    /// Asks for the progress of the receiver's drain.
    DrainProgress,
    /// Asks the leader to end a session. The reply is whether it proposed the expiry.
    EndSession { id: SessionId, operator: String },
}

impl Call {
    /// Sends the call to a member, which may be this one.
    pub(super) async fn send<T: DeserializeOwned>(
        self,
        context: &ServerContext,
        member: MemberId,
    ) -> Result<T, InspectError> {
        let reply = if member == context.config.member {
            self.answer(context).await
        } else {
            context.consensus.inspect(member, encode(&self)).await?
        };
        serde_json::from_slice(&reply).or(Err(InspectError::OtherVersion))
    }

    async fn answer(self, context: &ServerContext) -> Bytes {
        match self {
            Self::CanLead => encode(&leader::own_obstacle(context).await),
            Self::TransferLeadership { successor, operator } => {
                encode(&leader::transfer(context, successor, &operator).await)
            }
            Self::AcceptsSessions => encode(&drain::accepts_sessions(context).await),
            Self::SetDrain { rate, operator } => encode(&drain::set_own(context, rate, &operator)),
            Self::DrainProgress => encode(&drain::own_progress(context)),
            Self::EndSession { id, operator } => encode(&propose_end(context, id, operator).await),
        }
    }
}

/// Handles [`Call::EndSession`] on the leader.
async fn propose_end(context: &ServerContext, id: SessionId, operator: String) -> bool {
    context.recorder.operator_ends(id, &operator, runtime::wall());
    let is_proposed = context.consensus.expire_session(id).await;
    if is_proposed {
        context.recorder.notice(id, NoticeKind::EndedByOperator { operator });
    }
    is_proposed
}

/// Checks that an operator has named a member of the ensemble.
pub(super) fn check_member(context: &ServerContext, member: MemberId) -> anyhow::Result<()> {
    let members = Vec::from_iter(context.consensus.status().borrow().members.keys().copied());
    let known = Vec::from_iter(members.iter().map(MemberId::to_string)).join(", ");
    ensure!(members.contains(&member), "there is no member {member}; the members are {known}");
    Ok(())
}

/// Waits until this member knows everything that is committed, and returns its leader.
pub(super) async fn catch_up(context: &ServerContext) -> anyhow::Result<MemberId> {
    let confirmed = context.consensus.wait_for_read_index().await;
    let leader = context.consensus.status().borrow().leader.filter(|_| confirmed.is_ok());
    leader.with_context(|| {
        format!("the queried member, {}, has no leader: see `corral status`", context.config.member)
    })
}

/// Handles the calls of other members on the client runtime, and delegates all other requests to
/// `questions`.
pub(crate) struct CallHandler<Q> {
    /// Weak, because the context owns `consensus`, which owns this.
    context: Weak<ServerContext>,
    runtime: Handle,
    questions: Q,
}

impl<Q> CallHandler<Q> {
    /// Creates a handler that runs calls on the current runtime.
    pub(crate) fn new(context: &Arc<ServerContext>, questions: Q) -> Self {
        Self { context: Arc::downgrade(context), runtime: Handle::current(), questions }
    }
}

impl<Q: Inspector> Inspector for CallHandler<Q> {
    fn inspect(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, InspectError>> {
        let Ok(call) = serde_json::from_slice::<Call>(&request) else {
            return self.questions.inspect(request);
        };

        Box::pin(async move {
            let stopping = || InspectError::Failed("it is stopping".to_owned());
            let context = self.context.upgrade().ok_or_else(stopping)?;
            self.runtime.spawn(async move { call.answer(&context).await }).await.map_err(|_| stopping())
        })
    }
}

/// Encodes a value as JSON. This cannot fail, because none of the types contains a map.
fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}
