//! Answers the reads that a session has sent between two writes, right after the first write.
//!
//! Answering these *interleaved* reads during apply lets the second write enter the log without
//! waiting for them. The connection's pipeline decides which reads qualify.

use std::ops::ControlFlow;

use machine::{Identities, Machine};
use proto::limits::MULTI_READ_BYTES_MAX;
use proto::request::Read;
use proto::{Code, Id, Reply, SessionId};

use super::ApplyListener;
use crate::session::mailbox::{CloseReason, Delivery, Interleaved, Mailbox, WaitingReads};
use crate::watch::watch_of;

impl ApplyListener {
    /// Answers reads and sets their watches. No login can come between them and the preceding
    /// write, so they use that write's `authenticated` identities.
    pub(super) fn answer_reads(
        &self,
        machine: &Machine,
        session: SessionId,
        authenticated: &[Id],
        waiting: &WaitingReads,
        mailbox: &Mailbox,
    ) {
        let Some(address) = machine.session(session).map(|session| &session.address) else { return };
        if !mailbox.is_open() {
            return;
        }

        let zxid = machine.last_zxid();
        let watcher = self.watches.in_apply(waiting, mailbox, zxid);
        let mut listed_bytes = 0;
        for request in &waiting.reads {
            let result = match request {
                Interleaved::Read(read) => {
                    let identities = Identities { address, authenticated };
                    let result =
                        match read_within_limit(machine, read, session, identities, &mut listed_bytes) {
                            ControlFlow::Continue(result) => result,
                            ControlFlow::Break(reason) => return mailbox.close(reason),
                        };
                    if let Some((path, kind)) = watch_of(read, &result, session, &self.recorder) {
                        watcher.set(path, kind);
                    }
                    result
                }
                Interleaved::AddWatch(path, kind) => {
                    watcher.set(path, *kind);
                    Ok(Reply::NoError)
                }
                Interleaved::FindWatches { path, kind, remove } => {
                    let is_found = watcher.find(path, *kind, *remove);
                    if is_found { Ok(Reply::Empty) } else { Err(Code::NoWatcher) }
                }
                Interleaved::Known(result) => result.clone(),
            };
            mailbox.push(Delivery::InterleavedReply { zxid, result });
        }
    }
}

/// Performs a read, or returns `Break` if its reply is too large. `listed_bytes` sums the estimated
/// replies of the reads that cover many znodes.
fn read_within_limit(
    machine: &Machine,
    read: &Read,
    session: SessionId,
    identities: Identities<'_>,
    listed_bytes: &mut usize,
) -> ControlFlow<CloseReason, Result<Reply, Code>> {
    // The reply was small when the connection handed the read over to apply, but writes may have
    // enlarged it since. The work grows with its size, and blocks all other clients.
    let covers_many_znodes = matches!(
        read,
        Read::MultiRead(_) | Read::KeeperMultiRead(_) | Read::List(_) | Read::GetEphemerals { .. }
    );
    if covers_many_znodes {
        *listed_bytes += machine.estimate_reply(read, session);
    }
    if *listed_bytes > MULTI_READ_BYTES_MAX {
        return ControlFlow::Break(CloseReason::ReplyTooLarge);
    }

    match (read, machine.read(read, session, identities)) {
        (Read::MultiRead(_), Err(Code::MarshallingError)) => ControlFlow::Break(CloseReason::ReplyTooLarge),
        (_, result) => ControlFlow::Continue(result),
    }
}
