//! Collects applied changes before they are written to disk.
//!
//! The changes are all in the log, so the write can be delayed. If a key changes several times,
//! only its last change is written.

use machine::{Record, RecordKey};
use proto::limits::{PERSIST_DELAY_MAX, PERSIST_RECORDS_PER_WRITE_MAX};
use tokio::time::Instant;

use super::position::AppliedPosition;

/// Changes of log entries, in order. The last change of a key wins.
pub(super) type Changes = Vec<(RecordKey, Option<Record>)>;

/// Changes that will be written together.
#[derive(Default)]
pub(super) struct WriteBuffer {
    changes: Changes,
    /// Estimated memory of the changes. They may hold the only copy of data and paths, because the
    /// tree may have changed again.
    bytes: usize,
    /// The position in the log after the changes, and the time of the first one.
    pending: Option<(AppliedPosition, Instant)>,
}

impl WriteBuffer {
    /// Adds the changes of log entries up to `progress`.
    pub(super) fn add(&mut self, mut changes: Changes, progress: AppliedPosition) {
        let since = self.pending.as_ref().map_or_else(Instant::now, |(_, since)| *since);
        self.pending = Some((progress, since));
        self.bytes += changes.iter().map(memory_bytes).sum::<usize>();
        if self.changes.is_empty() {
            self.changes = changes;
        } else {
            self.changes.append(&mut changes);
        }
    }

    /// Whether the changes are as large as one write may be.
    pub(super) fn is_full(&self, bytes_max: usize) -> bool {
        self.changes.len() >= PERSIST_RECORDS_PER_WRITE_MAX || self.bytes >= bytes_max
    }

    /// Whether the changes are old or large enough to be written.
    pub(super) fn is_due(&self, bytes_max: usize) -> bool {
        self.is_full(bytes_max)
            || self.pending.as_ref().is_some_and(|(_, since)| since.elapsed() >= PERSIST_DELAY_MAX)
    }

    /// Takes the changes; `None` if nothing was added.
    pub(super) fn take(&mut self) -> Option<(Changes, AppliedPosition)> {
        let Self { changes, pending, .. } = std::mem::take(self);
        pending.map(|(progress, _)| (changes, progress))
    }
}

/// Estimated memory of a change.
fn memory_bytes(change: &(RecordKey, Option<Record>)) -> usize {
    let paths = match change {
        (RecordKey::Znode(path) | RecordKey::Watch(_, path), _) => path.len(),
        (_, Some(Record::History(transaction))) => {
            transaction.changes.iter().map(|change| size_of_val(change) + change.path.len()).sum()
        }
        (_, Some(Record::Deletions(record))) => record.deletions.bytes(),
        _ => 0,
    };
    size_of_val(change) + paths + data_bytes(change)
}

/// Bytes of the znode data in a change.
pub(super) fn data_bytes((_, record): &(RecordKey, Option<Record>)) -> usize {
    match record {
        Some(Record::Znode(znode)) => znode.data.as_ref().map_or(0, |data| data.len()),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use machine::GlobalsRecord;

    use super::*;

    fn changes(count: usize) -> Changes {
        vec![(RecordKey::Globals, Some(Record::Globals(GlobalsRecord::default()))); count]
    }

    fn at(index: u64) -> AppliedPosition {
        AppliedPosition {
            applied: Some(crate::raft::types::LogId::new_term_index(1, index)),
            ..AppliedPosition::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn changes_are_due_after_the_maximum_delay() {
        let mut buffer = WriteBuffer::default();
        assert!(!buffer.is_due(usize::MAX) && buffer.take().is_none());

        buffer.add(changes(1), at(1));
        tokio::time::advance(PERSIST_DELAY_MAX / 2).await;
        buffer.add(changes(2), at(2));
        assert!(!buffer.is_due(usize::MAX));

        tokio::time::advance(PERSIST_DELAY_MAX / 2).await;
        assert!(buffer.is_due(usize::MAX), "the first change has reached the maximum delay");
        assert_eq!(buffer.take(), Some((changes(3), at(2))));
        assert!(!buffer.is_due(usize::MAX) && buffer.take().is_none());

        // An entry without changes advances the position too.
        buffer.add(Vec::new(), at(3));
        assert_eq!(buffer.take(), Some((Vec::new(), at(3))));
    }

    #[tokio::test(start_paused = true)]
    async fn many_changes_are_due_at_once() {
        let mut buffer = WriteBuffer::default();
        buffer.add(changes(PERSIST_RECORDS_PER_WRITE_MAX - 1), at(1));
        assert!(!buffer.is_due(usize::MAX));
        buffer.add(changes(1), at(2));
        assert!(buffer.is_due(usize::MAX));
    }
}
