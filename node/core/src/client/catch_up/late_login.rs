//! Keeps a client's list of watches, in case its login follows the list.
//!
//! A reconnected client lists its watches in `setWatches` requests. The events that they have
//! missed are sent before the reply, but only if the client may read their znodes. A library that
//! logs in only after the list must not lose the others, so the search of the history runs again
//! with its new identities.

use std::sync::Arc;

use machine::{DeliveredEvents, EventSearch, Machine, Recipient, Replay, WatchKind};
use proto::request::SetWatches;
use proto::{Id, Text, Zxid};

/// The requests of a list, until the client sends something other than lists and logins.
#[derive(Debug)]
pub(super) struct LateLogin {
    /// The requests, each with the zxid up to which its persistent watches had their events.
    requests: Vec<(SetWatches, Zxid)>,
    /// The identities for which their events were sent.
    identities: Arc<[Id]>,
    /// The estimated memory of the requests.
    pub(super) bytes: usize,
}

impl LateLogin {
    pub(super) const fn new(identities: Arc<[Id]>) -> Self {
        Self { requests: Vec::new(), identities, bytes: 0 }
    }

    /// Keeps a request, whose persistent watches had their events up to the zxid `received`.
    pub(super) fn keep(&mut self, request: &SetWatches, received: Zxid) {
        let paths = WatchKind::lists(request).into_iter().flat_map(|(_, paths)| paths);
        self.bytes +=
            size_of::<SetWatches>() + paths.map(|path| size_of::<Text>() + path.len()).sum::<usize>();
        self.requests.push((request.clone(), received));
    }

    /// Returns the events, missed or live, that only the client's new identities may see; `None` if
    /// the login has added no identity. A list with a zxid below `current_from` is stale.
    pub(super) fn replay(
        &mut self,
        machine: &Machine,
        mut recipient: Recipient,
        current_from: Zxid,
    ) -> Option<Replay> {
        if recipient.identities == self.identities {
            return None;
        }
        recipient.identities_before =
            Some(std::mem::replace(&mut self.identities, recipient.identities.clone()));

        let mut delivered = DeliveredEvents::default();
        let mut search = EventSearch::new(machine, recipient, &mut delivered).for_client_lists(current_from);
        for (request, received) in &self.requests {
            search.add_listed(request, *received);
        }
        Some(search.finish())
    }
}
