//! Damages, replaces and copies the simulated disk of a log.

use openraft::entry::RaftEntry;
use runtime::rng::SimRng;

use super::{LogImage, SimLogDisk};
use crate::log::{keys, record};
use crate::raft::types::{Entry, LogId};

impl SimLogDisk {
    /// Flips one bit of the last entry, because an older one could soon be purged. Returns false if
    /// there is no entry.
    pub fn flip_bit(&self, rng: &SimRng) -> bool {
        let mut disk = self.0.lock();
        let Some(mut last) = disk.durable.entries.last_entry() else { return false };
        let record = last.get_mut();
        let bit = rng.in_range(0..8 * record.len() as u64);
        record[usize::try_from(bit / 8).unwrap_or(0)] ^= 1 << (bit % 8);
        disk.current = disk.durable.clone();
        true
    }

    /// Replaces the disk by an empty one.
    pub fn replace(&self) {
        let mut disk = self.0.lock();
        disk.cached.clear();
        disk.durable = LogImage::empty();
        disk.current = LogImage::empty();
    }

    /// Replaces the log by an empty one that knows of lost votes, as `corral recover` does.
    pub fn recover(&self) {
        let mut disk = self.0.lock();
        disk.cached.clear();
        disk.durable.entries.clear();
        disk.durable.metadata.retain(|key, _| *key == keys::CLUSTER_KEY.as_slice());
        disk.durable.metadata.insert(keys::RECOVERY_KEY.as_slice(), vec![keys::MAY_HAVE_LOST_VOTES]);
        disk.current = disk.durable.clone();
    }

    /// Takes the content of another disk, including what is only cached. A crash must follow.
    pub fn copy_from(&self, other: &Self) {
        let mut disk = self.0.lock();
        let other = other.0.lock();
        disk.durable.clone_from(&other.durable);
        disk.cached.clone_from(&other.cached);
    }

    /// Turns the log into that of a member in voter recovery that has received the entries up to
    /// `upto`. The member must be stopped.
    pub fn start_recovery(&self, upto: u64) {
        let mut disk = self.0.lock();
        assert!(disk.durable.entries.contains_key(&0), "nothing was purged");
        disk.durable.entries.retain(|index, _| *index <= upto);
        disk.durable.metadata.retain(|key, _| *key == keys::VOTE_KEY.as_slice());
        disk.durable.metadata.insert(keys::RECOVERY_KEY.as_slice(), vec![keys::MAY_PROMISE | keys::CLEARED]);
        disk.current = disk.durable.clone();
    }

    /// Replaces the entries of the last term by entries of the term before, and adds one more, as
    /// if the last term had never been written here. The member must be stopped.
    pub fn replace_last_term(&self) {
        let mut disk = self.0.lock();
        let durable = &mut disk.durable;

        let read =
            |(index, record): (&u64, &Vec<u8>)| record::decode(*index, record).expect("the record is valid");
        let last = durable.entries.last_key_value().map(read).expect("there is an entry");
        let term = |entry: &Entry| **entry.log_id.committed_leader_id();
        let first = durable
            .entries
            .iter()
            .map(read)
            .find(|entry| term(entry) == term(&last))
            .expect("the last entry has this term");
        let before =
            durable.entries.range(..first.index()).next_back().map(read).expect("there is an older term");

        for index in first.index()..=last.index() + 1 {
            let log_id = LogId::new_term_index(term(&before), index);
            let entry: Entry = RaftEntry::new(log_id, openraft::EntryPayload::Blank);
            durable.entries.insert(index, record::encode(&entry).parts().concat());
        }

        durable.metadata.remove(keys::COMMITTED_KEY.as_slice());
        disk.current = disk.durable.clone();
    }

    /// Removes the commit index. The member must be stopped.
    pub fn remove_committed(&self) {
        let mut disk = self.0.lock();
        disk.durable.metadata.remove(keys::COMMITTED_KEY.as_slice());
        disk.current = disk.durable.clone();
    }
}
