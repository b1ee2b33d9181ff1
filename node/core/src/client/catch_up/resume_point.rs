//! Decides after which zxid the missed events of a reconnected client begin.
//!
//! Two parties know something about that. The client *names* the last zxid that it has seen, in its
//! connect request and again in each list of watches. But many clients take no zxid from events or
//! pings, so the session also has a replicated zxid up to which its events have evidently been
//! *received*. The later of the two counts, with one exception: a client lists a one-shot watch
//! only if its event has not arrived, whatever the member has inferred.

use machine::{Machine, WatchKind};
use proto::request::SetWatches;
use proto::{SessionId, ZnodePath, Zxid};

use super::watch_list::WatchList;

/// What a connection knows about the events that its client has.
#[derive(Clone, Copy, Debug)]
pub(in crate::client) struct ResumePoint {
    pub(in crate::client) session: SessionId,
    /// The last zxid that the client named in its connect request.
    pub(in crate::client) named: Zxid,
    /// The zxid at which this connection has opened the session; `None` after a reconnect.
    pub(in crate::client) opened_at: Option<Zxid>,
    /// `corral.inferDelivery`: whether the session's `received` zxid counts.
    pub(in crate::client) infers_delivery: bool,
}

impl ResumePoint {
    /// The zxid after which a replicated watch has missed its events; `None` if the client's `list`
    /// holds the watch back.
    pub(super) fn of_replicated(
        self,
        machine: &Machine,
        list: Option<&WatchList>,
    ) -> impl Fn(&ZnodePath, WatchKind) -> Option<Zxid> {
        let received = self.received(machine);
        move |path, kind| match list {
            Some(list) if list.holds_back(path, kind) => None,
            Some(list) if list.proves_waiting(path, kind) => Some(self.named),
            _ => Some(received.max(self.named)),
        }
    }

    /// The zxid after which the persistent watches of a list have missed their events.
    pub(super) fn of_list(self, machine: &Machine, list: &SetWatches) -> Zxid {
        // A list that names 0 must not receive the whole history, from before its session.
        let first_watch = || {
            let persistent =
                machine.watches_of(self.session, None).filter(|(_, watch)| !watch.kind.is_one_shot());
            persistent.map(|(_, watch)| watch.set_at).min().unwrap_or(machine.last_zxid())
        };
        let candidates = [list.relative_zxid, self.opened_at.unwrap_or(self.named)];
        let named = candidates.into_iter().find(|zxid| *zxid != Zxid::ZERO).unwrap_or_else(first_watch);
        named.max(self.received(machine))
    }

    /// A list with a lower zxid is stale: it names 0, or less than its client is known to have
    /// seen.
    pub(super) fn lists_current_from(self) -> Zxid {
        self.opened_at.unwrap_or(self.named).max(Zxid::ZERO.next())
    }

    /// It is read as late as possible, because the previous member may still be replicating it.
    fn received(self, machine: &Machine) -> Zxid {
        let session = machine.session(self.session).filter(|_| self.infers_delivery);
        session.map_or(Zxid::ZERO, |session| session.received)
    }
}
