//! Fuzzes the decoders of ZooKeeper's files and packets, and converts what they accept.

use machine::{FeatureLevel, Machine};
use proto::Zxid;
use zookeeper_data::convert::Requirements;
use zookeeper_data::learner::{LeaderMessage, Learner};
use zookeeper_data::{Mirror, log, snapshot};

use crate::bounds::assert_memory_limit;

/// The buffers of a decompressor count like an input of this size.
const DECOMPRESSION_BYTES: usize = 64 << 10;

/// Reads the bytes as a snapshot and as a log.
pub fn zookeeper_files(data: &[u8]) {
    // gzip may expand its input a thousand times, of which the limit allows 64.
    assert_memory_limit(256 * data.len() + DECOMPRESSION_BYTES, || drop(snapshot::read(data, Zxid::ZERO)));
    assert_memory_limit(data.len(), || drop(log::read(data, |_| Ok(()))));
}

/// Reads the bytes as a leader's packets. They have no checksums, so they reach all of the decoders
/// of states and transactions.
pub fn zookeeper_packets(data: &[u8]) {
    let mut mirror = Mirror::initial();
    assert_memory_limit(data.len(), || {
        let mut learner = Learner::start(data, drop, 1, Zxid::ZERO);
        while let Ok(message) = learner.receive() {
            match message {
                LeaderMessage::Snapshot(copy) => mirror = *copy,
                LeaderMessage::Committed(txn) => drop(mirror.apply(&txn)),
                _ => {}
            }
        }
    });

    // A state that passes the review must load, because ZooKeeper has stopped by then.
    if mirror.review(Requirements { has_old_ttl_znodes: true, frame_bytes: 100 }).is_ok()
        && let Ok((changes, _)) = mirror.finish(0, FeatureLevel::NEWEST)
    {
        Machine::restore(changes.into_iter().filter_map(|(_, record)| record))
            .expect("a reviewed state loads");
    }
}
