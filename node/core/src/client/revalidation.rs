//! Finds out that a session lives before the attach of its new connection is applied.
//!
//! A client waits only `session timeout / number of servers` for its connect response. If a commit
//! takes longer, the client leaves each member before that one can answer, and never returns to its
//! session. But the attach of the attempt that it has given up is committed during the next one, or
//! shortly before it.
//!
//! A committed attach renews the session for a whole timeout, because it voids the expiries behind
//! it in the log. So the member may send the response if it knows that the commit is recent. The
//! client's requests still wait for their own attach, which fences the older connections.
//!
//! ```text
//! not committed yet    1/3                     5/6         the session timeout
//! ├──── may answer ─────┼──────── waits ────────┼─ closed ──┼─ the session may expire ─▶
//! ```
//!
//! A client leaves a silent member after two thirds of its timeout. So it learns of the danger in
//! time even if this member freezes right after its response.

use std::time::Duration;

use proto::request::ConnectRequest;
use proto::{Attachment, SessionId};
use tokio::time::{Instant, sleep};

use super::handshake::{knows_password, negotiate_timeout, with_client_password};
use super::read_index::read_index;
use crate::context::ServerContext;
use crate::session::mailbox::ConnectResponse;

/// How often a waiting reconnect looks at its session, in each session timeout.
const CHECKS_PER_TIMEOUT: u32 = 128;

/// A connect response that may be sent before the connection's own attach is applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlyResponse {
    /// Has the attachment that has renewed the session.
    pub(super) response: ConnectResponse,
    /// From then on, the client waits for replies.
    pub(super) sent_at: Instant,
    /// When the connection must close, unless its own attach is applied.
    pub(super) valid_until: Instant,
}

impl EarlyResponse {
    /// Whether another attach lies between this response and the connection's `own` attach. The
    /// client may then have gone on elsewhere, so its requests here must not start.
    pub(super) fn is_overtaken(&self, own: Attachment) -> bool {
        own > self.response.attachment.next()
    }
}

/// Waits until the log has renewed the session. Returns `None` if that takes too long, and for a
/// request that may be rejected or asks for a new session.
pub(super) async fn revalidate(context: &ServerContext, request: &ConnectRequest) -> Option<EarlyResponse> {
    if request.session == SessionId::NONE {
        return None;
    }
    let arrived = Instant::now();
    let timeout_ms = negotiate_timeout(request.timeout_ms, &context.config.session);
    let timeout = Duration::from_millis(timeout_ms.into());
    // Nearly all reconnects are complete by then, and so cost no read index.
    sleep(timeout / CHECKS_PER_TIMEOUT).await;
    // A member that lags would take an old attach for a new one.
    read_index(&context.consensus).await;
    let current = || {
        context.consensus.read(|machine| {
            let session = machine.session(request.session)?;
            (request.last_zxid <= machine.last_zxid()).then(|| ConnectResponse::for_session(session))
        })
    };
    let before = current().filter(|_| knows_password(context, request))?;
    loop {
        sleep(timeout / CHECKS_PER_TIMEOUT).await;
        let session = current().filter(|_| arrived.elapsed() < timeout / 3)?;
        let renewed_at = match session.attachment == before.attachment {
            true => context.consensus.attached_after(session.session, session.attachment),
            // It follows the read index, so it was committed after the request arrived.
            false => Some(arrived),
        };
        // Members can have different limits, and the leader counts the timeout that the log has.
        if let Some(renewed_at) = renewed_at.filter(|at| at.elapsed() < timeout / 3)
            && session.timeout_ms >= timeout_ms
        {
            let response = with_client_password(context, ConnectResponse { timeout_ms, ..session });
            let valid_until = renewed_at + timeout * 5 / 6;
            return Some(EarlyResponse { response, sent_at: Instant::now(), valid_until });
        }
    }
}
