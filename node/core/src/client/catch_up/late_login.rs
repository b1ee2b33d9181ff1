//! Keeps a client's list of watches, in case its login follows the list.
//!
//! A reconnected client lists its watches in `setWatches` requests. The events that they have
//! missed are sent before the reply, but only if the client may read their znodes. A library that
//! logs in only after the list must not lose the others, so the search of the history runs again
//! with its new identities.
//!
//! Most libraries log in first. So if memory is short, the list is not kept, and only a client that
//! does log in late is disconnected.

use std::sync::Arc;

use machine::{DeliveredEvents, EventSearch, Machine, Recipient, Replay, WatchKind};
use proto::limits::FULL_WATCH_LIST_BYTES;
use proto::request::SetWatches;
use proto::{Id, Text, Zxid};

use crate::session::mailbox::CloseReason;
use crate::watch::Watcher;

/// The next request of a list takes at most this many times its kept size, with its watches.
const REQUEST_COST_FACTOR: usize = 5;

/// The requests of a list, until the client sends something other than lists and logins.
#[derive(Debug)]
pub(super) struct LateLogin {
    /// The requests, each with the zxid up to which its persistent watches had their events.
    /// `None` if there was no memory for them.
    requests: Option<Vec<(SetWatches, Zxid)>>,
    /// The identities for which their events were sent.
    identities: Arc<[Id]>,
    /// The estimated memory of the requests.
    pub(super) bytes: usize,
}

impl LateLogin {
    pub(super) const fn new(identities: Arc<[Id]>) -> Self {
        Self { requests: Some(Vec::new()), identities, bytes: 0 }
    }

    /// Keeps a request, whose persistent watches had their events up to the zxid `received`.
    pub(super) fn keep(&mut self, request: &SetWatches, received: Zxid, watcher: &Watcher) {
        let paths = WatchKind::lists(request).into_iter().flat_map(|(_, paths)| paths);
        let bytes = size_of::<SetWatches>() + paths.map(|path| size_of::<Text>() + path.len()).sum::<usize>();

        match &mut self.requests {
            Some(requests)
                if watcher.has_room(bytes + REQUEST_COST_FACTOR * bytes.max(FULL_WATCH_LIST_BYTES)) =>
            {
                requests.push((request.clone(), received));
                self.bytes += bytes;
            }
            _ => (self.requests, self.bytes) = (None, 0),
        }
    }

    /// Returns the events, missed or live, that only the client's new identities may see; `None` if
    /// the login has added no identity. A list with a zxid below `current_from` is stale.
    pub(super) fn replay(
        &mut self,
        machine: &Machine,
        mut recipient: Recipient,
        current_from: Zxid,
    ) -> Result<Option<Replay>, CloseReason> {
        if recipient.identities == self.identities {
            return Ok(None);
        }
        let requests = self.requests.as_ref().ok_or(CloseReason::WatchLimit)?;
        recipient.identities_before =
            Some(std::mem::replace(&mut self.identities, recipient.identities.clone()));

        let mut delivered = DeliveredEvents::default();
        let mut search = EventSearch::new(machine, recipient, &mut delivered).for_client_lists(current_from);
        for (request, received) in requests {
            search.add_listed(request, *received);
        }
        Ok(Some(search.finish()))
    }
}
