//! Deletes empty containers and expired TTL znodes while this member leads.
//!
//! The leader only proposes the deletions. Whether a znode may still be deleted is checked at
//! apply.

use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use proto::ZnodePath;
use proto::limits::REAPER_ZNODES_PER_LOCK_MAX;
use runtime::ContainerCleanup;
use runtime::tasks::Tasks;
use runtime::{blocking, clock};
use storage::entry;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, info};

use crate::election::leadership::while_leading;
use crate::leader::Sequencer;
use crate::node::RaftNode;

/// The largest delay that the reaper makes up for by skipping pauses between deletions.
const LATENESS_MADE_UP: Duration = Duration::from_millis(5);

/// The task that looks for znodes to delete.
pub(crate) struct Reaper {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) config: ContainerCleanup,
    pub(crate) sequencer: Sequencer,
}

impl Reaper {
    /// Starts the task, which is active whenever this member leads.
    pub(crate) fn start(self, tasks: &Tasks) {
        tasks.spawn("delete expired znodes", self.run());
    }

    async fn run(self) {
        while_leading(self.node.leadership.clone(), async move |term| {
            term.run(self.check_repeatedly()).await;
        })
        .await;
    }

    /// Checks all candidates once per interval. The first check is one interval after this member
    /// became leader, as in ZooKeeper.
    async fn check_repeatedly(&self) {
        loop {
            sleep(self.config.check_interval).await;
            let proposed = self.propose_deletions().await;
            if proposed > 0 {
                info!(znodes = proposed, "proposed to delete empty containers and expired TTL znodes");
            }
        }
    }

    /// Checks all candidates once and proposes deletions at the configured rate. Returns their
    /// number.
    async fn propose_deletions(&self) -> usize {
        let mut after = None;
        let mut proposed = 0;
        let mut next_at = Instant::now();
        loop {
            let now = clock::wall();
            let never_used_ms = self.config.never_used_ms;
            let replica = self.node.replica.clone();
            // A million znodes take half a second, even if none has expired.
            let search =
                move || Ok(replica.walk(|machine| next_expired(machine, after.as_ref(), now, never_used_ms)));
            let Ok((expired, last)) = blocking(search).await else { return proposed };

            for path in expired {
                // A deletion that is not proposed now is found again at the next check.
                let Some(sender) = self.sequencer.try_sender() else { return proposed };
                debug!(%path, "znode expired, proposing its deletion");
                if sender.push(entry::encode_znode_expiry(&path, never_used_ms)).await.is_err() {
                    return proposed;
                }
                proposed += 1;

                // A timer is late by a millisecond or more, which must not lower the rate.
                let lost_time = next_at.elapsed().saturating_sub(LATENESS_MADE_UP);
                next_at += lost_time + self.config.deletion_interval();
                if next_at > Instant::now() {
                    sleep_until(next_at).await;
                }
            }

            if last.is_none() {
                return proposed;
            }
            after = last;
        }
    }
}

/// Scans the next chunk of candidates. Returns the expired znodes, and the last path of the chunk
/// if more may follow.
fn next_expired(
    machine: &Machine,
    after: Option<&ZnodePath>,
    now: i64,
    never_used_ms: i64,
) -> (Vec<ZnodePath>, Option<ZnodePath>) {
    let chunk: Vec<_> = machine.expirable_znodes(after).take(REAPER_ZNODES_PER_LOCK_MAX).collect();
    let is_full = chunk.len() == REAPER_ZNODES_PER_LOCK_MAX;
    let last = if is_full { chunk.last().copied().cloned() } else { None };

    let expired =
        chunk.into_iter().filter(|path| machine.may_expire(path, now, never_used_ms)).cloned().collect();
    (expired, last)
}
