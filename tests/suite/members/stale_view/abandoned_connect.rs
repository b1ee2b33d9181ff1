//! Tests connect requests that a resumed follower finds on sockets that are already closed.
//!
//! A client gives up on a frozen member, and connects to another. When the first member resumes, it
//! must not act on the old request, which would take the session from its working connection.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use harness::connection::{ConnectRequest, encode_connect_request};
use harness::op::flags::SEQUENTIAL;
use harness::{Connection, Ensemble, Op};

use super::{TIMEOUT_MS, connect, eventually, open, options, start};

/// A wrongly made proposal races with the close of its connection, so each test provokes many.
const ROUNDS: usize = 4;
const CLIENTS: usize = 8;

/// Time for a resumed member to read the requests.
const READING_TIME: Duration = Duration::from_millis(200);

/// A frozen follower, with a client that was connected to it before.
struct FrozenFollower {
    id: usize,
    client: Connection,
}

impl FrozenFollower {
    /// Freezes the member, and waits until all its threads have stopped.
    fn freeze(ensemble: &mut Ensemble, id: usize, client: Connection) -> Self {
        ensemble.pause(id);
        let threads = format!("/proc/{}/task", ensemble.pid(id).unwrap());
        eventually("the member was frozen", || {
            let mut states = fs::read_dir(&threads)
                .unwrap()
                .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok());
            states.all(|status| status.contains("State:\tT")).then_some(())
        });
        Self { id, client }
    }

    /// Sends a connect request and closes the socket.
    fn abandon(&self, ensemble: &Ensemble, request: &ConnectRequest) {
        let mut connection = Connection::dial(ensemble.address(self.id)).unwrap();
        connection.write(&encode_connect_request(request)).unwrap();
    }

    /// Resumes the member, and waits until it has applied whatever it proposed for the requests.
    fn resume(mut self, ensemble: &mut Ensemble) {
        ensemble.resume(self.id);
        // The member accepts connections in order, and it proposes in order.
        eventually("the member served", || {
            ensemble.four_letter(self.id, "isro").ok().filter(|answer| answer == "rw")
        });
        sleep(READING_TIME);
        self.client.succeed(&Op::create("/resumed-", b"", SEQUENTIAL));
    }
}

#[test]
fn abandoned_connect_request_takes_no_session() {
    let mut ensemble = start(Ensemble::prepare(&options(3)));
    for _ in 0..ROUNDS {
        let leader = ensemble.wait_for_leader();
        let follower = ensemble.others(leader)[0];
        let resumes = [(); CLIENTS].map(|()| ConnectRequest::resume(&open(&ensemble, leader).1, 0));
        let (client, _) = open(&ensemble, follower);

        let frozen = FrozenFollower::freeze(&mut ensemble, follower, client);
        let mut working = resumes.map(|request| {
            frozen.abandon(&ensemble, &request);
            connect(ensemble.address(leader), &request).0
        });
        frozen.resume(&mut ensemble);

        let write = Op::create("/working-", b"", SEQUENTIAL);
        let replies = working.iter_mut().map(|connection| connection.try_call(&write));
        let lost = replies.filter(|reply| reply.as_ref().is_none_or(|reply| reply.err != 0)).count();
        assert_eq!(lost, 0, "working connections lost their sessions");
    }
}

#[test]
fn abandoned_connect_request_opens_no_session() {
    let mut ensemble = start(Ensemble::prepare(&options(3)));
    for _ in 0..ROUNDS {
        let follower = ensemble.follower();
        let sessions = |ensemble: &Ensemble| {
            eventually("the member served", || ensemble.metric_if_serving(follower, "global_sessions"))
        };

        let (client, _) = open(&ensemble, follower);
        let before = sessions(&ensemble);

        let frozen = FrozenFollower::freeze(&mut ensemble, follower, client);
        for _ in 0..CLIENTS {
            frozen.abandon(&ensemble, &ConnectRequest::new(TIMEOUT_MS));
        }
        frozen.resume(&mut ensemble);

        let after = sessions(&ensemble);
        assert!(after <= before, "{} sessions were opened for closed sockets", after - before);
    }
}
