//! Confirms that a session is alive before the attach of its new connection is applied.
//!
//! The *attach* is the log entry that moves a session to a new connection. A client waits only
//! `session timeout / number of servers` for its connect response. If a commit takes longer, the
//! client leaves each member before that one can answer, and never returns to its session.
//!
//! So the member asks the leader for a *renewal*: the promise not to expire the session within its
//! timeout, which needs no disk. It then responds within the same [`lease`] as for any reply.
//! [`attach_wait`](super::attach_wait) serves the client from then on.

use std::time::Duration;

use consensus::answer_time;
use proto::request::ConnectRequest;
use proto::{SessionId, lease};
use tokio::time::{Instant, sleep};

use super::handshake::{knows_password, negotiate_timeout, with_client_password};
use crate::context::ServerContext;
use crate::session::mailbox::ConnectResponse;

/// The most renewals that a waiting reconnect requests in one session timeout.
const REQUESTS_PER_TIMEOUT: u32 = 128;

/// A connect response that may be sent before the connection's own attach is applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlyResponse {
    /// Its attachment, the session's count of connections, is that of the first renewal.
    pub(super) response: ConnectResponse,
    /// Until when the renewal allows the member to send.
    pub(super) answers_until: Instant,
    /// When the connection must close, unless it has another renewal or its own attach.
    pub(super) valid_until: Instant,
}

/// Waits until the leader has renewed the session. Returns `None` for a new session, and never
/// returns for a request that may be rejected. `previous` is what the client has received.
pub(super) async fn revalidate(
    context: &ServerContext,
    request: &ConnectRequest,
    previous: Option<EarlyResponse>,
) -> Option<EarlyResponse> {
    if request.session == SessionId::NONE {
        return None;
    }
    let timeout_ms = negotiate_timeout(request.timeout_ms, &context.config.session);
    let timeout = Duration::from_millis(timeout_ms.into());

    loop {
        // Nearly all reconnects are complete by then.
        sleep(timeout / REQUESTS_PER_TIMEOUT).await;
        let Some(session) = acceptable_session(context, request) else { continue };
        let Some(renewal) = context.consensus.renew_session(request.session).await else { continue };

        // A new attachment shows that the log has moved on. If this member does not follow, its
        // client is better off elsewhere. If it does, the client must stay: the attach of each
        // further attempt would wait behind this one, and none would ever be answered in time.
        let attachment = previous.map_or(renewal.attachment, |previous| previous.response.attachment);
        let has_log_moved_on = attachment != renewal.attachment;
        let is_member_behind = session.attachment < renewal.attachment;
        if has_log_moved_on && is_member_behind {
            continue;
        }

        // Members can have different limits, and the leader counts the timeout that the log has.
        let answers_until = renewal.at + answer_time(timeout);
        if renewal.timeout >= timeout && Instant::now() < answers_until {
            let response = ConnectResponse { timeout_ms, attachment, ..session };
            return Some(EarlyResponse {
                response: with_client_password(context, response),
                answers_until,
                valid_until: Instant::now() + lease::CLIENT_TRUSTS.of(timeout),
            });
        }
    }
}

/// The session as this member has it, if the request has its password and a known zxid.
fn acceptable_session(context: &ServerContext, request: &ConnectRequest) -> Option<ConnectResponse> {
    let session = context.consensus.read(|machine| {
        let session = machine.session(request.session)?;
        (request.last_zxid <= machine.last_zxid()).then(|| ConnectResponse::for_session(session))
    })?;
    knows_password(context, request).then_some(session)
}
