//! Tests which watches and events survive a reconnect, with clients that behave like Java's.
//!
//! ZooKeeper sends no missed events to persistent watches, so these tests always run Corral.

mod beyond_history;
mod bursts;
mod delivery;
mod permissions;
mod stale_lists;
mod streaming;
mod watch_lists;

use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::tree::pipeline;
use harness::watches::{ReconnectBehavior, Watch};
use harness::{ConnectResponse, Connection, Ensemble, EnsembleOptions, Op, ServerKind};

fn start(config_line: &str) -> Ensemble {
    let options = EnsembleOptions { server: ServerKind::Corral, ..EnsembleOptions::members(1) };
    Ensemble::start(&options.with_config_line(config_line))
}

fn create(ensemble: &Ensemble, paths: &[&str]) {
    let mut writer = ensemble.open(1);
    for path in paths {
        assert_eq!(writer.call(&Op::create(path, b"", PERSISTENT)).err, 0, "{path}");
    }
}

/// Changes a znode a thousand times in each of so many transactions.
fn churn(ensemble: &Ensemble, path: &str, thousands: usize) {
    let multi = Op::multi(&vec![Op::set_data(path, b"", -1); 1_000]);
    let mut writer = ensemble.open(1);
    for some in vec![multi; thousands].chunks(4) {
        assert!(pipeline(&mut writer, some).unwrap().iter().all(|reply| reply.multi_errors()[0] == 0));
    }
}

/// A `setWatches2` request with these watches.
fn list(client: &Client, watches: &[(Watch, &str)]) -> Op {
    ReconnectBehavior::SetWatches2.request(client.last_zxid, watches.iter().copied()).unwrap()
}

/// A client that takes its last zxid neither from events nor from the replies to pings.
struct Client {
    connection: Connection,
    session: ConnectResponse,
    last_zxid: i64,
}

impl Client {
    /// Opens a session, and waits until its watches are replicated.
    fn watching(ensemble: &Ensemble, timeout_ms: i32, watches: &[(Watch, &str)]) -> Self {
        let (connection, session) = Connection::open(ensemble.address(1), timeout_ms);
        let mut client = Self { connection, session, last_zxid: 0 };
        for (watch, path) in watches {
            client.call(&watch.set_request(path));
        }
        client.replicate_watches();
        client
    }

    /// Writes without effect. The reply follows the replication of all changes of watches.
    fn replicate_watches(&mut self) {
        assert_eq!(self.call(&Op::delete("/never")), [""; 0]);
    }

    /// Returns the paths of the events before the reply.
    fn call(&mut self, op: &Op) -> Vec<String> {
        let (events, reply) = self.connection.call_with_events(op);
        if op.opcode != Op::ping().opcode {
            self.last_zxid = self.last_zxid.max(reply.zxid);
        }
        events.into_iter().map(|(_, path)| path).collect()
    }

    fn ping(&mut self) -> Vec<String> {
        self.call(&Op::ping())
    }

    /// Continues the session over a new connection. What the old one has not read is lost.
    fn reconnect(&mut self, ensemble: &Ensemble) {
        let request = ConnectRequest::resume(&self.session, self.last_zxid);
        let (connection, response) = Connection::connect(ensemble.address(1), &request);
        assert_eq!(response.session, self.session.session, "the session has expired");
        self.connection = connection;
    }
}
