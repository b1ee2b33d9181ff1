//! Tracks how far a follower's log matches, and whether it needs entries about to be purged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use runtime::watch_channel;
use storage::raft::types::LogId;

/// What the follower's replies in one stream have shown. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct ReplicationProgress(Arc<Replies>);

#[derive(Debug)]
struct Replies {
    next_index: AtomicU64,
    commits_early: AtomicBool,
}

impl ReplicationProgress {
    /// Starts with the entry after `previous`.
    pub(super) fn after(previous: Option<LogId>) -> Self {
        Self(Arc::new(Replies { next_index: next_index(previous).into(), commits_early: false.into() }))
    }

    /// The follower has confirmed all entries up to `upto`.
    pub(super) fn matched(&self, upto: Option<LogId>) {
        self.0.next_index.store(next_index(upto), Ordering::Relaxed);
    }

    /// Whether the follower has confirmed this entry.
    pub(super) fn has_matched(&self, entry: Option<LogId>) -> bool {
        self.0.next_index.load(Ordering::Relaxed) >= next_index(entry)
    }

    /// Records whether the follower can use announcements of the leader's durable entries.
    pub(super) fn set_commits_early(&self, commits_early: bool) {
        self.0.commits_early.store(commits_early, Ordering::Relaxed);
    }

    /// Whether the follower's last reply has asked for such announcements.
    pub(super) fn commits_early(&self) -> bool {
        self.0.commits_early.load(Ordering::Relaxed)
    }

    /// Returns when the follower needs an entry before `floor`, which is about to be purged.
    pub(super) async fn needs_purged_entries(self, mut floor: watch_channel::Receiver<u64>) {
        loop {
            let needs_purged = self.0.next_index.load(Ordering::Relaxed) < *floor.borrow_and_update();
            if needs_purged {
                return;
            }
            if floor.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

fn next_index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index() + 1)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn log_id(index: u64) -> LogId {
        LogId::new_term_index(1, index)
    }

    fn needs_entries_below(progress: &ReplicationProgress, floor: u64) -> bool {
        let (_sender, receiver) = watch_channel::channel(floor);
        progress.clone().needs_purged_entries(receiver).now_or_never().is_some()
    }

    #[test]
    fn follower_that_needs_purged_entries_is_detected() {
        let progress = ReplicationProgress::after(Some(log_id(6)));
        assert!(!needs_entries_below(&progress, 7));
        assert!(needs_entries_below(&progress, 8));

        progress.matched(Some(log_id(7)));
        assert!(!needs_entries_below(&progress, 8));
    }

    #[tokio::test]
    async fn rising_floor_wakes_the_waiter() {
        let progress = ReplicationProgress::after(None);
        let (sender, receiver) = watch_channel::channel(0);
        let mut needs_purged = Box::pin(progress.needs_purged_entries(receiver));
        assert!(needs_purged.as_mut().now_or_never().is_none());

        sender.send_replace(1);
        assert!(needs_purged.now_or_never().is_some());
    }
}
