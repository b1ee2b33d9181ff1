//! Computes the digest of this member's state at marker entries in the log.
//!
//! A marker entry changes nothing. A member that applies one takes a read view of the state there
//! and computes the digest on a background thread. So members are compared at the same log position
//! while writes continue.
//!
//! A digest that is updated with each write would be available at once, but would cost two more
//! hashes of the znode for each write.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use machine::{Digest, Record};
use prost::Message;
use proto::limits::{DIGEST_TIMEOUT, DIGESTS_KEPT_MAX, SNAPSHOT_CHUNKS_AHEAD_MAX};
use proto::{Zxid, state};
use runtime::Fault;
use runtime::{lower_priority, watch_channel};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::state::{PendingView, ReadView, StateStore, decode_record};

/// The digest of a state at one log position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDigest {
    /// Term of the last entry in the state.
    pub term: u64,
    /// Index of that entry.
    pub index: u64,
    /// Last zxid in the state.
    pub zxid: Zxid,
    /// The checksum; see `machine::Digest`.
    pub digest: u64,
    /// Number of records in the state.
    pub records: u64,
}

/// A digest, or the reason why there is none.
pub type DigestResult = Result<StateDigest, String>;

/// A marker entry that is in the log.
#[derive(Clone, Copy, Debug)]
pub struct Marker {
    /// The random number in the entry.
    pub id: NonZeroU64,
    /// The index of the entry.
    pub index: u64,
}

/// The digests at the latest markers. Clones share them.
#[derive(Clone, Debug)]
pub struct MarkerDigests {
    results: Arc<watch_channel::Sender<Results>>,
    /// Set when the member stops: the state cannot be closed while a digest is being computed.
    stopping: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Results {
    /// The latest markers, in log order; `None` while the digest is being computed.
    latest: VecDeque<(NonZeroU64, Option<DigestResult>)>,
    /// Markers up to this index get no digest, because they are replayed after a start or covered
    /// by a snapshot. (A marker's age would not show this, because clocks may differ by days.)
    skipped_up_to: u64,
}

impl Results {
    /// The result at a marker; `None` if it is still to come.
    fn at(&self, marker: Marker) -> Option<DigestResult> {
        if let Some((_, digest)) = self.latest.iter().find(|(id, _)| *id == marker.id) {
            return digest.clone();
        }

        let is_skipped = marker.index <= self.skipped_up_to;
        is_skipped.then(|| Err("the member has just started or received a snapshot: try again".to_owned()))
    }
}

impl MarkerDigests {
    /// Creates the digests of a member whose log ended at this index when it started.
    pub fn new(last_index: u64) -> Self {
        let results = Results { latest: VecDeque::new(), skipped_up_to: last_index };
        Self { results: Arc::new(watch_channel::Sender::new(results)), stopping: Arc::default() }
    }

    /// Ends the waits for markers that were skipped by a snapshot with this last index.
    pub fn snapshot_installed(&self, last_index: u64) {
        self.results.send_modify(|results| results.skipped_up_to = last_index);
    }

    /// Aborts a digest that is being computed, and all later ones.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Starts a digest. Call this right after the marker entry at `index` was applied and its
    /// changes were queued for the store. It waits until the store has accepted the request, not
    /// for the digest.
    ///
    /// # Errors
    /// A [`Fault`] if the store is closed.
    pub async fn marker_applied(
        &self,
        marker: NonZeroU64,
        index: u64,
        store: &StateStore,
    ) -> Result<(), Fault> {
        let is_skipped = index <= self.results.borrow().skipped_up_to;
        if is_skipped || !self.add_marker(marker) {
            return Ok(());
        }

        let view = store.view_after_queued().await?;
        let this = self.clone();
        let thread = std::thread::Builder::new().name("digest".to_owned());
        let spawned = thread.spawn(move || {
            lower_priority();
            this.finish(marker, compute(view, &this.stopping));
        });
        if let Err(error) = spawned {
            self.finish(marker, Err(format!("start the digest thread: {error}")));
        }
        Ok(())
    }

    /// Waits for the digest at a marker.
    pub async fn wait_for(&self, marker: Marker) -> DigestResult {
        let mut results = self.results.subscribe();
        let ready = results.wait_for(|results| results.at(marker).is_some());

        match timeout(DIGEST_TIMEOUT, ready).await {
            Ok(Ok(results)) => results.at(marker).unwrap_or_else(|| {
                Err("the digest was discarded, because newer ones were requested".to_owned())
            }),
            Ok(Err(_)) => Err("the member is stopping".to_owned()),
            Err(_) => Err("the member did not reach the marker in time".to_owned()),
        }
    }

    /// Adds a marker. Returns `false` if another digest is being computed; this marker then gets an
    /// error.
    fn add_marker(&self, marker: NonZeroU64) -> bool {
        let mut is_idle = false;
        self.results.send_modify(|Results { latest, .. }| {
            is_idle = latest.iter().all(|(_, digest)| digest.is_some());
            let busy = || Some(Err("another digest is being computed".to_owned()));
            latest.push_back((marker, if is_idle { None } else { busy() }));
            if latest.len() > DIGESTS_KEPT_MAX {
                latest.pop_front();
            }
        });
        is_idle
    }

    fn finish(&self, marker: NonZeroU64, result: DigestResult) {
        match &result {
            Ok(StateDigest { index, zxid, digest, .. }) => {
                info!(index, %zxid, digest = format!("{digest:016x}"), "computed the state digest");
            }
            Err(reason) => warn!(reason, "state digest not computed"),
        }
        self.results.send_modify(|Results { latest, .. }| {
            if let Some((_, digest)) = latest.iter_mut().find(|(id, _)| *id == marker) {
                *digest = Some(result);
            }
        });
    }
}

fn compute(view: PendingView, stopping: &AtomicBool) -> DigestResult {
    let view = view.blocking_recv().map_err(|_| "the state store was closed".to_owned())?;
    view.and_then(|view| compute_from_view(&*view, stopping)).map_err(|fault| fault.to_string())
}

/// Computes the digest of a read view. Blocks on the disk.
fn compute_from_view(view: &dyn ReadView, stopping: &AtomicBool) -> Result<StateDigest, Fault> {
    let (reader, mut pieces) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD_MAX);
    view.send_to(reader);

    let mut digest = Digest::default();
    let mut records = 0;
    let mut last_zxid = None;
    while let Some(piece) = pieces.blocking_recv() {
        if stopping.load(Ordering::Acquire) {
            return Err(Fault::Other("the member is stopping".to_owned()));
        }
        let piece = state::Piece::decode(piece?)
            .map_err(|error| Fault::Other(format!("decode a piece of the state: {error}")))?;
        for state::Record { key, value } in piece.records {
            let Some(record) = decode_record(&key, value)? else { continue };
            if let Record::Globals(record) = &record {
                last_zxid = Some(record.last_zxid);
            }
            digest.add(&record);
            records += 1;
        }
    }

    let applied = view.progress().applied;
    let (Some(applied), Some(zxid)) = (applied, last_zxid) else {
        return Err(Fault::Other("the state is empty".to_owned()));
    };

    let term = **applied.committed_leader_id();
    let index = applied.index();
    Ok(StateDigest { term, index, zxid, digest: digest.get(), records })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt;

    use super::*;
    use crate::state::tests::{TestState, close};

    fn marker(id: u64) -> NonZeroU64 {
        NonZeroU64::new(id).unwrap()
    }

    fn not_skipped(id: u64) -> Marker {
        Marker { id: marker(id), index: u64::MAX }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn digest_covers_the_state_at_the_marker() {
        let dir = tempfile::tempdir().unwrap();
        let (store, machine, progress) = StateStore::open(dir.path(), Default::default(), None).unwrap();
        let mut state = TestState::new(machine, progress);
        for number in 0..300 {
            state.create(&store, &format!("/n{number}"), &Bytes::from(vec![7; 4_000])).await;
        }

        let digests = MarkerDigests::new(0);
        let digest = state.machine.digest();
        let zxid = state.machine.last_zxid();
        let records = state.machine.records().count() as u64;
        let index = state.progress.applied.unwrap().index();

        digests.marker_applied(marker(1), index, &store).await.unwrap();
        // This change comes after the marker.
        state.create(&store, "/later", &Bytes::new()).await;

        let found = digests.wait_for(not_skipped(1)).await;
        assert_eq!(found, Ok(StateDigest { term: 1, index, zxid, digest, records }));
        assert_ne!(state.machine.digest(), digest);
        close(store).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn stopping_member_computes_no_digest() {
        let dir = tempfile::tempdir().unwrap();
        let (store, machine, progress) = StateStore::open(dir.path(), Default::default(), None).unwrap();
        let mut state = TestState::new(machine, progress);
        state.create(&store, "/a", &Bytes::new()).await;

        let digests = MarkerDigests::new(0);
        digests.stop();
        digests.marker_applied(marker(1), 7, &store).await.unwrap();

        assert_eq!(digests.wait_for(not_skipped(1)).await, Err("the member is stopping".to_owned()));
        close(store).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replayed_markers_are_skipped_and_old_digests_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let (store, machine, progress) = StateStore::open(dir.path(), Default::default(), None).unwrap();
        let mut state = TestState::new(machine, progress);
        state.create(&store, "/a", &Bytes::new()).await;

        let digests = MarkerDigests::new(7);
        digests.marker_applied(marker(99), 7, &store).await.unwrap();
        assert!(digests.results.borrow().latest.is_empty());

        for id in 1..=DIGESTS_KEPT_MAX as u64 + 3 {
            digests.marker_applied(marker(id), 7 + id, &store).await.unwrap();
            assert!(digests.wait_for(not_skipped(id)).await.is_ok());
        }

        assert_eq!(digests.results.borrow().latest.len(), DIGESTS_KEPT_MAX);
        close(store).await;
    }

    #[tokio::test]
    async fn only_the_wait_for_a_skipped_marker_ends_at_once() {
        let digests = MarkerDigests::new(5);
        let has_ended = |marker| digests.wait_for(marker).now_or_never().is_some();
        let at = |index| Marker { id: marker(index), index };
        assert!(has_ended(at(5)));
        assert!(!has_ended(at(8)));

        digests.add_marker(marker(7));
        digests.snapshot_installed(8);
        assert!(has_ended(at(8)));
        assert!(!has_ended(at(7)), "its digest is being computed");
        assert!(!has_ended(at(9)));
    }

    #[test]
    fn one_digest_is_computed_at_a_time() {
        let digests = MarkerDigests::new(0);
        let [one, two] = [1, 2].map(marker);
        assert!(digests.add_marker(one));
        assert!(!digests.add_marker(two));
        digests.finish(one, Err("no".to_owned()));
        assert!(digests.add_marker(marker(3)));
    }
}
