//! Answers the reads that stand between two writes of a session, right after the first write.
use machine::{Identities, Machine};
use proto::limits::MULTI_READ_BYTES_MAX;
use proto::request::Read;
use proto::{Code, Id, Reply, SessionId};

use super::ApplyListener;
use crate::session::mailbox::{CloseReason, Delivery, Interleaved, Mailbox, WaitingReads};
use crate::watch::watch_of;

impl ApplyListener {
    /// Answers reads and sets their watches. No login lies between them and their write, so they
    /// have the identities that it had `authenticated`.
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
                    // These replies were small before the writes. Their work grows with their size.
                    if matches!(
                        read,
                        Read::MultiRead(_)
                            | Read::KeeperMultiRead(_)
                            | Read::List(_)
                            | Read::GetEphemerals { .. }
                    ) {
                        listed_bytes += machine.estimate_reply(read, session);
                    }
                    let identities = Identities { address, authenticated };
                    let result = (listed_bytes <= MULTI_READ_BYTES_MAX)
                        .then(|| machine.read(read, session, identities));
                    let is_too_large =
                        |it: &_| matches!((read, it), (Read::MultiRead(_), &Err(Code::MarshallingError)));
                    let Some(result) = result.filter(|result| !is_too_large(result)) else {
                        return mailbox.close(CloseReason::ReplyTooLarge);
                    };
                    watch_of(read, &result)
                        .is_none_or(|(path, kind)| watcher.set(path, kind))
                        .then_some(result)
                }
                Interleaved::AddWatch(path, kind) => watcher.set(path, *kind).then_some(Ok(Reply::NoError)),
                Interleaved::FindWatches { path, kind, remove } => {
                    Some(if watcher.find(path, *kind, *remove) {
                        Ok(Reply::Empty)
                    } else {
                        Err(Code::NoWatcher)
                    })
                }
                Interleaved::Known(result) => Some(result.clone()),
            };
            mailbox.push(Delivery::InterleavedReply { zxid, result });
        }
    }
}
