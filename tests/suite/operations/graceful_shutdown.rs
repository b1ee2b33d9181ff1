//! Tests graceful shutdown and rolling restarts.

use harness::EnsembleOptions;
use harness::load_check::check_load;
use harness::watched_load::under_load;
use harness::{Connection, Ensemble, Load, Op, Packet};

/// Number of writing sessions, distributed evenly over the members.
const SESSIONS: usize = 6;

/// Writes that every session must complete before and after each restart.
const WRITES_PER_PHASE: u64 = 10;

/// Longer than any fault of these tests.
const TIMEOUT_MS: i32 = 20_000;

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn rolling_restart_loses_no_write_session_or_event() {
    // ZooKeeper loses events.
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    // Restart the current leader first and last, so that one of them has received leadership by
    // transfer. 0 stands for whichever member leads at that point.
    let first = ensemble.wait_for_leader();
    let order = [vec![first], ensemble.others(first), vec![0]].concat();

    under_load(&ensemble.addresses(), |load| {
        for id in order {
            let id = if id == 0 { ensemble.wait_for_leader() } else { id };
            let was_leader = ensemble.leader() == Some(id);
            assert_eq!(ensemble.stop(id).code(), Some(0), "exit code of member {id}");
            if was_leader {
                ensemble.wait_for_line(id, &["transferred leadership"]);
            }

            load.wait_for_progress(WRITES_PER_PHASE);
            ensemble.start_all();
            load.wait_for_progress(WRITES_PER_PHASE);
        }
    });
}

#[test]
fn stopping_member_answers_requests_in_flight() {
    // The full size exceeds what a member reads ahead, and needs a free CPU to be applied in time.
    let requests = harness::size(300, 3_000);
    // Few reads, because each waits for the writes before it. A stopping member waits two seconds
    // for all of them, also on a slow disk.
    let is_read = |request: usize| request % 100 == 99;
    // ZooKeeper disconnects at once.
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let leader = ensemble.wait_for_leader();
    let address = ensemble.address(leader);
    let (mut idle, _) = Connection::open(address, TIMEOUT_MS);
    let (mut busy, _) = Connection::open(address, TIMEOUT_MS);
    busy.create("/writes");

    let mut sent = Vec::new();
    for request in 0..requests {
        let op =
            if is_read(request) { Op::exists("/writes", false) } else { Op::set_data("/writes", b"", -1) };
        sent.push(busy.send(&op).unwrap());
    }
    // The first reply shows that the member has begun to read the requests.
    assert_eq!(busy.expect_reply().xid, sent[0]);
    assert_eq!(ensemble.stop(leader).code(), Some(0));

    // Complete replies without a gap must come, and then the end of the connection.
    let mut answered = 1;
    loop {
        match busy.receive() {
            Ok(Packet::Reply(reply)) => {
                assert_eq!((reply.xid, reply.err), (sent[answered], 0));
                answered += 1;
            }
            Ok(event) => panic!("unexpected event {event:?}"),
            Err(error) => {
                assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof, "{error}");
                break;
            }
        }
    }
    idle.expect_disconnect();

    // Each proposed write was answered, so the client knows every write that was applied.
    let mut reader = ensemble.open(ensemble.wait_for_leader());
    reader.call(&Op::sync("/"));
    let applied = reader.call(&Op::exists("/writes", false)).stat().version;
    let acknowledged = (0..answered).filter(|request| !is_read(*request)).count();
    eprintln!("{answered} of {requests} requests were answered, {applied} writes were applied");
    assert_eq!(usize::try_from(applied).unwrap(), acknowledged);
}

#[test]
fn members_that_stop_together_do_not_wait_for_each_other() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let load = Load::start(&ensemble.addresses(), SESSIONS);
    load.wait_for_progress(WRITES_PER_PHASE);

    for (id, status) in ensemble.stop_all() {
        assert_eq!(status.code(), Some(0), "member {id} did not stop gracefully:\n{}", ensemble.log(id));
    }

    ensemble.start_all();
    load.wait_for_progress(WRITES_PER_PHASE);
    let records = load.pause();
    check_load(&ensemble.addresses(), &records);
}
