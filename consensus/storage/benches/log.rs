//! Measures the cost of appending entries to the log.
//!
//! Most of it is the sync, which all entries of a batch share. `TMPDIR` selects the disk.

use bytes::Bytes;
use consensus_storage::log::BenchLog;
use divan::Bencher;
use divan::counter::ItemsCount;

/// Size of an entry with one write of a hundred bytes.
const ENTRY_BYTES: usize = 220;

/// Maximum size of the log on disk.
const LOG_BYTES_MAX: u64 = 64 << 20;

fn main() {
    divan::main();
}

#[divan::bench(args = [1, 10, 100, 1_000], sample_size = 1, sample_count = 500)]
fn append(bencher: Bencher, entries: usize) {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let mut log = BenchLog::new(directory.path(), LOG_BYTES_MAX).expect("a new log");
    let entries = vec![Bytes::from(vec![b'x'; ENTRY_BYTES]); entries];
    bencher
        .counter(ItemsCount::new(entries.len()))
        .bench_local(move || log.append(&entries).expect("a successful write"));
}
