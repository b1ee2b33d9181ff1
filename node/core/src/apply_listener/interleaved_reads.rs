//! Answers the reads that stand between two writes of a session, right after the first write.
use machine::{Identities, Machine};
use proto::{Id, SessionId};

use super::ApplyListener;
use crate::session::mailbox::{Delivery, Mailbox, WaitingReads};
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
        let zxid = machine.last_zxid();
        for read in &waiting.reads {
            let result = machine.read(read, session, Identities { address, authenticated });
            let is_admitted = watch_of(read, &result).is_none_or(|(path, kind)| {
                self.watches.set_in_apply(waiting.watcher, mailbox, path, kind, zxid)
            });
            mailbox.push(Delivery::InterleavedReply { zxid, result: is_admitted.then_some(result) });
        }
    }
}
