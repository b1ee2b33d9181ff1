//! Names the znodes of a mixed workload, and checks the events that one client receives for them.
//!
//! One client writes the *burst*: a series of multis that each change the same znodes below
//! `/changed`, followed by the creation of the znodes below `/awaited`. Most other clients have a
//! recursive watch on the former, and some have one-shot watches on the latter.

use std::collections::BTreeSet;

/// Each write of the burst changes this many znodes, in the order of their numbers.
pub(super) const CHANGES_PER_WRITE: usize = 50;

pub(super) fn changed_path(index: usize) -> String {
    format!("/changed/{index:020}")
}

pub(super) fn awaited_path(index: usize) -> String {
    format!("/awaited/{index}")
}

pub(super) fn value_path(client: usize) -> String {
    format!("/values/{client}")
}

/// The events of one session.
#[derive(Debug, Default)]
pub(super) struct ReceivedEvents {
    /// The number of distinct changes of the burst that were received.
    pub(super) changes: usize,
    /// The one-shot watches that have not fired.
    pub(super) awaited: BTreeSet<usize>,
    /// The newest zxid of a reply.
    pub(super) last_zxid: i64,
    /// The zxid and the znode of the newest change.
    newest: (i64, usize),
    /// The same for the current connection.
    newest_here: (i64, usize),
}

impl ReceivedEvents {
    /// A new connection may repeat the events after the last reply.
    pub(super) const fn reconnected(&mut self) {
        self.newest_here = (0, 0);
    }

    /// Checks the event for a change of the burst.
    pub(super) fn changed(&mut self, zxid: i64, index: usize) -> Result<(), String> {
        let change = (zxid, index);
        if change <= std::mem::replace(&mut self.newest_here, change) {
            return Err(format!("received change {change:?} twice or out of order"));
        }
        if change <= self.newest {
            return Ok(());
        }

        let expected = self.changes % CHANGES_PER_WRITE;
        self.newest = change;
        self.changes += 1;
        if index != expected {
            Err(format!("missed the change before {change:?}"))
        } else if zxid <= self.last_zxid {
            Err(format!("received change {change:?} after a reply that shows it"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_late_event_and_repeat_without_a_reconnect_are_found() {
        for (reconnects, last_zxid, index, is_right) in [
            (false, 0, 1, true),
            (false, 0, 2, false),
            (false, 5, 1, false),
            (false, 0, 0, false),
            (true, 0, 0, true),
        ] {
            let mut events = ReceivedEvents::default();
            events.changed(5, 0).unwrap();
            events.last_zxid = last_zxid;
            if reconnects {
                events.reconnected();
            }

            assert_eq!(events.changed(5, index).is_ok(), is_right);
        }
    }
}
