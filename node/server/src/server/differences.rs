//! Updates the metrics that report diverged logs and diverged data.
//!
//! A member whose data has diverged from the ensemble's renames its directories (it *moves them
//! aside*), and receives the leader's data. They may contain acknowledged writes, so they are
//! reported until an operator deletes them.

use std::sync::Arc;
use std::time::Duration;

use consensus::Status;
use node_core::context::ServerContext;
use storage::offline::DataDirs;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// How often to check whether the operator has deleted the directories that were moved aside.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until consensus stops.
pub(super) async fn report(context: Arc<ServerContext>) {
    tokio::join!(follow_status(&context), follow_directories_aside(&context));
}

/// Sets the gauge `members_differ` while this member knows of members with different data.
async fn follow_status(context: &ServerContext) {
    let mut status = context.consensus.status();
    let metrics = &context.metrics;
    while status.wait_for(Status::members_differ).await.is_ok() {
        metrics.members_differ.set(1);
        metrics.counts.digest_mismatches_count.inc();
        if status.wait_for(|status| !status.members_differ()).await.is_ok() {
            metrics.members_differ.set(0);
        }
    }
}

/// Reports the directories that were moved aside, and returns once they are gone. New ones appear
/// only between two runs of the member.
async fn follow_directories_aside(context: &ServerContext) {
    let mut is_logged = false;
    loop {
        let dirs = DataDirs::of(&context.config.consensus);
        // `directories` lists all that were moved aside, and `diverged` only those with a diverged
        // state.
        let listing = spawn_blocking(move || (dirs.histories_aside(), dirs.directories_aside()));
        let (diverged, directories) = listing.await.unwrap_or_default();

        *context.metrics.directories_aside.lock() =
            directories.iter().map(|path| path.display().to_string()).collect();
        context.metrics.histories_aside.set(diverged.len().try_into().unwrap_or(i64::MAX));
        if directories.is_empty() {
            return;
        }

        if !diverged.is_empty() && !is_logged {
            is_logged = true;
            tracing::warn!(
                directories = ?diverged,
                "these directories may have acknowledged writes that the ensemble has lost: read them with \
                 `corral inspect state DIR`, and then delete them"
            );
        }
        sleep(CHECK_INTERVAL).await;
    }
}
