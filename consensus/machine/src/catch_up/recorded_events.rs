//! Lists the events in the history, for a connected client that has fallen behind.

use proto::{Acl, ArcSlice};

use super::EventId;
use crate::Machine;
use crate::history::FILTERED_ROOTS_MAX;

/// An event of a change in the history.
#[derive(Clone, Copy, Debug)]
pub struct RecordedEvent<'a> {
    /// Its place in the order of all events.
    pub id: EventId,
    /// The znode.
    pub path: &'a str,
    /// The ACL at the time of the change; `None` if everybody may receive the event.
    pub acl: Option<&'a ArcSlice<Acl>>,
}

impl Machine {
    /// The events from `first` on, in order; `None` if the history begins later. Events outside
    /// the subtrees at `roots` may be left out.
    pub fn events_from<'a>(
        &'a self,
        first: EventId,
        roots: &mut dyn Iterator<Item = &str>,
    ) -> Option<impl Iterator<Item = RecordedEvent<'a>> + use<'a>> {
        let history = &self.history;
        if first.zxid <= history.pruned_to() {
            return None;
        }

        // One root beyond the maximum is enough to turn the filter off, so take no more.
        let roots: Vec<_> = roots.take(FILTERED_ROOTS_MAX + 1).collect();
        let filter = history.filter(roots.into_iter());

        // Read the changes in order, and skip the chunks of the history that the filter rules out.
        let mut position = history.position_of(first.zxid) + u64::from(first.ordinal);
        let mut previous = None;
        let changes = std::iter::from_fn(move || {
            while history.get(position).is_some()
                && let Some(next_chunk) = history.skip_chunk(position, &filter)
            {
                position = next_chunk;
                previous = None;
            }

            let change = history.get(position)?;
            let id = EventId::of_change(history, position, change, previous);
            previous = Some(id);
            position += 1;
            Some((position - 1, id, change))
        });

        // A change has an event for its znode, and possibly one for its parent.
        let events = changes.flat_map(move |(position, id, change)| {
            change.events().map(move |(kind, path)| RecordedEvent {
                id: EventId { kind, ..id },
                path,
                acl: history.acl_of_event(position, kind),
            })
        });
        Some(events.skip_while(move |event| event.id < first))
    }
}
