//! Tracks the cluster id, which lets members of different ensembles reject each other.
//!
//! The first leader proposes a random id. Each member stores it on disk once it has applied that
//! entry, and from then on rejects requests from members with a different id or none.

use std::sync::Arc;

use machine::{Action, Applied, Command, Machine};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use parking_lot::Mutex;
use proto::ClusterId;
use runtime::Fault;
use runtime::watch_channel;
use tracing::info;

use crate::entry;
use crate::raft::types::{Batch, Entry};
use crate::replica::ApplyHook;

/// The cluster id, as far as this member knows it. Clones share it.
#[derive(Clone, Debug)]
pub struct KnownClusterId {
    id: Arc<watch_channel::Sender<Option<ClusterId>>>,
    /// The first id found in the log, committed or not, with its log index.
    in_log: Arc<Mutex<Option<(u64, ClusterId)>>>,
}

impl KnownClusterId {
    /// Creates the state from the id found on disk.
    pub fn new(known: Option<ClusterId>) -> Self {
        Self { id: Arc::new(watch_channel::Sender::new(known)), in_log: Arc::default() }
    }

    /// The id that this member has applied. Callers with another one are refused.
    pub fn get(&self) -> Option<ClusterId> {
        *self.id.borrow()
    }

    /// The id that this member sends with its requests. Before an id is applied this is the one
    /// found in the log: members that know the id would otherwise refuse to vote for the member
    /// with the best log.
    pub fn claimed(&self) -> Option<ClusterId> {
        self.get().or_else(|| self.in_log.lock().map(|(_, cluster)| cluster))
    }

    /// Records the applied id, permanently.
    pub fn set(&self, cluster: ClusterId) {
        let learned = self.id.send_if_modified(|known| known.replace(cluster) != Some(cluster));
        if learned {
            info!(cluster_id = %cluster, "joined an ensemble");
        }
    }

    /// Whether an id found at this log index would take precedence over what is known.
    pub(crate) fn may_be_assigned_at(&self, index: u64) -> bool {
        self.get().is_none() && self.in_log.lock().is_none_or(|(assigned_at, _)| index < assigned_at)
    }

    /// Looks for an id in new log entries, until one has been applied. The first one in the log
    /// counts, as it does in the state machine: a new leader that has not applied its predecessor's
    /// cluster id proposes another one.
    pub fn search<'a>(&self, entries: impl IntoIterator<Item = &'a Entry>) {
        if self.get().is_some() {
            return;
        }

        let mut in_log = self.in_log.lock();
        for entry in entries {
            // An entry at or before that index has either replaced the one with the id, or is older
            // and has not been searched yet.
            in_log.take_if(|(at, _)| entry.index() <= *at);
            if let EntryPayload::Normal(Batch(batch)) = &entry.payload
                && in_log.is_none()
            {
                *in_log = entry::cluster_id_in(batch).map(|cluster| (entry.index(), cluster));
            }
        }
    }

    /// Waits until the id is known.
    pub(crate) async fn wait(&self) -> Option<ClusterId> {
        let mut known = self.id.subscribe();
        known.wait_for(Option::is_some).await.ok().and_then(|known| *known)
    }
}

impl ApplyHook for KnownClusterId {
    fn applied(&self, machine: &Machine, command: &Command, _applied: &Applied) {
        if matches!(command.action, Action::SetClusterId { .. }) {
            self.replaced(machine);
        }
    }

    fn replaced(&self, machine: &Machine) {
        if let Some(cluster) = machine.cluster() {
            self.set(cluster);
        }
    }
}

/// Checks that log and state on disk belong to the same ensemble.
pub fn check_same_cluster(known_id: &KnownClusterId, machine: &Machine) -> Result<(), Fault> {
    match (known_id.get(), machine.cluster()) {
        (Some(log), Some(state)) if log != state => Err(Fault::Other(format!(
            "the log belongs to ensemble {log}, but the state to ensemble {state}: one of the two \
             directories belongs to another member. Configure the two that belong together"
        ))),
        (None, Some(state)) => {
            known_id.set(state);
            Ok(())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LogId;

    fn entry_with_id(cluster: ClusterId, at: u64) -> Entry {
        let batch =
            entry::encode_batch(1, machine::EntryFlags::default(), vec![entry::encode_cluster_id(cluster)]);
        RaftEntry::new(LogId::new_term_index(1, at), EntryPayload::Normal(Batch(batch)))
    }

    fn blank(at: u64) -> Entry {
        RaftEntry::new(LogId::new_term_index(1, at), EntryPayload::Blank)
    }

    fn two_ids() -> (ClusterId, ClusterId) {
        (ClusterId::new(1).unwrap(), ClusterId::new(2).unwrap())
    }

    #[test]
    fn unapplied_cluster_id_is_claimed_but_not_known() {
        let (one, other) = two_ids();
        let known_id = KnownClusterId::new(None);

        known_id.search([&entry_with_id(one, 1)]);
        assert_eq!((known_id.claimed(), known_id.get()), (Some(one), None));

        // The entry was never committed, and another leader has replaced it.
        known_id.search([&entry_with_id(other, 1)]);
        assert_eq!(known_id.claimed(), Some(other));

        known_id.set(other);
        known_id.search([&entry_with_id(one, 1)]);
        assert_eq!((known_id.claimed(), known_id.get()), (Some(other), Some(other)));
    }

    #[test]
    fn first_cluster_id_in_the_log_is_claimed() {
        let (one, other) = two_ids();
        let known_id = KnownClusterId::new(None);

        known_id.search([&blank(1), &entry_with_id(one, 2), &blank(3), &entry_with_id(other, 4)]);
        assert_eq!(known_id.claimed(), Some(one));

        known_id.search([&entry_with_id(other, 5)]);
        assert_eq!(known_id.claimed(), Some(one));

        // The newest entries are searched first here.
        let known_id = KnownClusterId::new(None);
        known_id.search([&entry_with_id(other, 4)]);
        assert!(known_id.may_be_assigned_at(3) && !known_id.may_be_assigned_at(4));
        known_id.search([&blank(1), &entry_with_id(one, 2)]);
        assert_eq!(known_id.claimed(), Some(one));
        assert!(!known_id.may_be_assigned_at(3));
    }

    #[test]
    fn overwritten_cluster_id_is_not_claimed() {
        let (one, other) = two_ids();
        let known_id = KnownClusterId::new(None);

        known_id.search([&blank(1), &entry_with_id(one, 4)]);
        known_id.search([&blank(2), &blank(3), &blank(4), &blank(5)]);
        assert_eq!(known_id.claimed(), None);

        known_id.search([&entry_with_id(other, 6)]);
        assert_eq!(known_id.claimed(), Some(other));
    }
}
