//! Holds the records of a simulated state, and their checksums.
//!
//! A [`StateImage`] stands for the content of RocksDB. The sum of the [`Checksums`] is a cheap hash
//! of the whole state, by which the simulation compares members at each position of the log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use machine::{FeatureLevel, GlobalsRecord, Machine, Record, RecordKey};
use runtime::Fault;
use runtime::invariant_checker::{hash_bytes, mix_hash};

use crate::state::load::decode_record;
use crate::state::position::AppliedPosition;
use crate::state::{keys, record};

/// An encoded key, shared because images are copied often.
pub(super) type EncodedKey = Arc<[u8]>;
/// Keys with their new values; `None` for a removal.
pub(super) type Changes = Vec<(EncodedKey, Option<Bytes>)>;

/// All records, encoded as on a real disk.
#[derive(Clone, Default)]
pub(super) struct StateImage(pub(super) BTreeMap<EncodedKey, Bytes>);

impl StateImage {
    /// The records of an empty state.
    pub(super) fn initial() -> Self {
        let machine = Machine::new();
        let records = machine
            .records()
            .map(|record| (keys::encode(&record.key()).into(), record::encode(&record).into()));
        let format = (keys::FORMAT_KEY.into(), keys::FORMAT.to_be_bytes().to_vec().into());
        Self(records.chain([format]).collect())
    }

    pub(super) fn apply(&mut self, changes: &Changes) {
        for (key, value) in changes {
            match value {
                Some(value) => self.0.insert(key.clone(), value.clone()),
                None => self.0.remove(key),
            };
        }
    }

    /// Resets the feature level, for an injected bug.
    pub(super) fn clear_feature_level(&mut self) {
        let key = keys::encode(&RecordKey::Globals);
        let Some(value) = self.0.get_mut(key.as_slice()) else { return };
        if let Ok(Some(Record::Globals(globals))) = decode_record(&key, value.clone()) {
            let globals = GlobalsRecord { feature_level: FeatureLevel::FIRST, ..globals };
            *value = record::encode(&Record::Globals(globals)).into();
        }
    }

    /// The position in the log.
    pub(super) fn progress(&self) -> Result<AppliedPosition, Fault> {
        self.0
            .get(keys::PROGRESS_KEY.as_slice())
            .map_or_else(|| Ok(AppliedPosition::default()), |bytes| AppliedPosition::decode(bytes))
    }

    /// Builds the state machine, as a start does.
    pub(super) fn load(&self) -> Result<(Machine, AppliedPosition), Fault> {
        let records: Vec<Option<Record>> =
            self.0.iter().map(|(key, value)| decode_record(key, value.clone())).collect::<Result<_, _>>()?;
        let mut machine = Machine::restore(records.into_iter().flatten())
            .map_err(|error| Fault::Damaged(format!("the state is invalid: {error}")))?;
        runtime::tiny_stores::set_limits(&mut machine);
        Ok((machine, self.progress()?))
    }
}

/// Checksums of all records, and their sum.
pub(super) struct Checksums {
    by_key: BTreeMap<EncodedKey, u64>,
    pub(super) sum: u64,
}

impl Checksums {
    pub(super) fn of(image: &StateImage) -> Self {
        let mut sums = Self { by_key: BTreeMap::new(), sum: 0 };
        image.0.iter().for_each(|(key, value)| sums.put(key, Some(value)));
        sums
    }

    /// The keys of the existing records in this range.
    pub(super) fn keys_in(&self, range: Range<Vec<u8>>) -> Vec<EncodedKey> {
        let range = EncodedKey::from(range.start)..EncodedKey::from(range.end);
        self.by_key.range(range).map(|(key, _)| key.clone()).collect()
    }

    /// Sets or removes a record, and replaces its old checksum in the sum.
    pub(super) fn put(&mut self, key: &EncodedKey, value: Option<&Bytes>) {
        // The position in the log is not part of the replicated state.
        if **key == keys::PROGRESS_KEY {
            return;
        }

        let old_checksum = match value.map(|value| mix_hash(hash_bytes(key), hash_bytes(value))) {
            Some(checksum) => {
                self.sum = self.sum.wrapping_add(checksum);
                self.by_key.insert(key.clone(), checksum)
            }
            None => self.by_key.remove(key),
        };
        self.sum = self.sum.wrapping_sub(old_checksum.unwrap_or(0));
    }
}
