//! Decides when the waiting transactions become an entry, and how many of them.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use proto::limits::{BATCH_BYTES_MAX, BATCH_TRANSACTIONS_MAX};

/// Transactions that are not yet packed into an entry.
#[derive(Default)]
pub(super) struct PendingTransactions {
    transactions: VecDeque<Bytes>,
    bytes: usize,
    /// When the first of them arrived, or the last entry was taken.
    pub(super) since: Option<Instant>,
}

impl PendingTransactions {
    pub(super) fn push(&mut self, transaction: Bytes) {
        self.since.get_or_insert_with(Instant::now);
        self.bytes += transaction.len();
        self.transactions.push_back(transaction);
    }

    /// Whether enough transactions are waiting to fill an entry.
    pub(super) fn fills_entry(&self) -> bool {
        self.transactions.len() >= BATCH_TRANSACTIONS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    /// Whether to propose an entry now, with `in_flight` transactions proposed and not yet applied.
    ///
    /// The cost of an entry hardly depends on its size, so a few large entries are faster than many
    /// small ones. Transactions therefore wait until they are as many as those in flight. A lone
    /// transaction never waits. Under load, this usually keeps two entries of equal size in flight.
    /// More would gain nothing, because each must wait for the previous fsync.
    pub(super) fn should_propose(&self, in_flight: usize) -> bool {
        let waiting = self.transactions.len();
        waiting > 0 && (waiting >= in_flight || self.fills_entry())
    }

    /// The transactions of the next entry: as many as fit, but at least one if any is waiting.
    pub(super) fn next_entry(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        let mut bytes = 0;
        let mut count = 0;
        for transaction in self.transactions.iter().take(BATCH_TRANSACTIONS_MAX) {
            bytes += transaction.len();
            if bytes > BATCH_BYTES_MAX {
                break;
            }
            count += 1;
        }

        self.transactions.iter().take(count.max(1))
    }

    /// Takes the `count` oldest transactions.
    pub(super) fn take(&mut self, count: usize) -> Vec<Bytes> {
        let packed: Vec<Bytes> = self.transactions.drain(..count).collect();
        self.bytes -= packed.iter().map(Bytes::len).sum::<usize>();
        self.since = (!self.transactions.is_empty()).then(Instant::now);
        packed
    }
}
