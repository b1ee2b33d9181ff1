//! Measures the cost of packing transactions into a log entry and decoding them.

use consensus_storage::entry::Proposal;
use divan::Bencher;
use divan::counter::ItemsCount;
use proto::{Attachment, Op, OpCode, Seq, SessionId};

/// Data of each write.
const DATA: [u8; 100] = [b'x'; 100];

fn main() {
    divan::main();
}

#[divan::bench(args = [1, 10, 100], sample_size = 100)]
fn encode(bencher: Bencher, writes: u64) {
    bencher
        .counter(ItemsCount::new(writes))
        .with_inputs(|| proposals(writes))
        .bench_values(consensus_storage::entry::encode_transactions);
}

#[divan::bench(args = [1, 10, 100], sample_size = 100)]
fn decode(bencher: Bencher, writes: u64) {
    let entry = consensus_storage::entry::encode_transactions(proposals(writes));
    bencher.counter(ItemsCount::new(writes)).bench(|| {
        let read = consensus_storage::entry::count_transactions(&entry).expect("a valid log entry");
        assert_eq!(read as u64, writes);
    });
}

/// Returns `setData` requests of one session.
fn proposals(writes: u64) -> Vec<Proposal> {
    let body = Op::set_data("/services/web/hosts/0000012345", &DATA, -1).body;
    let write = |seq| Proposal::Write {
        session: SessionId::from_wire(0x0100_0000_0000_0001),
        attachment: Attachment::new(1),
        seq: Seq::new(seq),
        identities: Vec::new(),
        op: OpCode::SetData,
        body: body.clone(),
    };
    (1..=writes).map(write).collect()
}
