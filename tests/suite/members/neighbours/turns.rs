//! Tests that large writes wait for each other, and that their clients are only slowed.
use harness::Op;
use harness::tree::pipeline;

use super::{create, start, succeed};

#[test]
fn small_write_overtakes_large_ones_which_all_succeed_in_their_order() {
    const WRITERS: usize = 100;
    let ensemble = start(1, "maxClientCnxns=0");
    let (mut bystander, mut writers) =
        (ensemble.open(1), Vec::from_iter((0..WRITERS).map(|_| ensemble.open(1))));
    succeed(&mut bystander, [create("/a")]);
    let multi = Op::multi(&vec![Op::set_data("/a", b"", -1); 5_000]);
    writers.iter_mut().for_each(|writer| drop(writer.send(&multi)));
    let own = bystander.call(&Op::set_data("/", b"", -1)).zxid;
    let replies = Vec::from_iter(writers.iter_mut().map(harness::Connection::expect_reply));
    assert!(replies.iter().all(|it| it.err == 0));
    assert!(replies.iter().filter(|it| it.zxid > own).count() > WRITERS / 5);

    std::thread::scope(|scope| {
        for (number, writer) in writers.iter_mut().take(8).enumerate() {
            let path = format!("/{number}");
            let writes =
                (0..12).map(|version| Op::set_data(&path, &vec![7; version as usize % 3 * 400_000], version));
            let requests =
                Vec::from_iter([create(&path)].into_iter().chain(writes).chain([Op::close_session()]));
            scope.spawn(move || assert!(pipeline(writer, &requests).unwrap().iter().all(|it| it.err == 0)));
        }
    });
}
