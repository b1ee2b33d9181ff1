//! Logs and stores which addresses in this member's configuration override those in the log.
//!
//! Normally the addresses in the log win. An *edit* is a server line that an operator has changed
//! since the last start, and it wins until the log has caught up (`membership/file_edits.rs`). The
//! edits are stored, so that they survive a restart.

use storage::log::LogStore;
use tracing::warn;

use crate::membership::addresses::PeerAddresses;

/// Logs the members that a moved member has left behind.
pub(super) fn report(addresses: &PeerAddresses) {
    for member in addresses.edited().into_iter().filter(|id| addresses.address(*id).is_none()) {
        warn!(
            %member,
            "all peers have new addresses, and the configuration does not list this member, so it is not \
             contacted. If it has moved too, add its server line. Otherwise remove it from the ensemble"
        );
    }
}

/// Stores each change of the edits, until the log stops.
pub(super) async fn store(addresses: PeerAddresses, log: LogStore) {
    let mut changes = addresses.changes();
    let mut stored = log.file_edits().unwrap_or_default();

    while changes.wait_for(|_| addresses.edits_record() != stored).await.is_ok() {
        stored = addresses.edits_record();
        // The log thread reports its own faults.
        if log.save_file_edits(stored.clone()).await.is_err() {
            return;
        }
    }
}
