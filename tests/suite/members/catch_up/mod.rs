//! Tests which watches and events survive a reconnect, with clients that behave like Java's.
//!
//! A *catch-up* sends a reconnected client the events that it has missed. The member computes them
//! from the session's replicated watches and from the *history*, a bounded record of recent
//! changes. Most clients also send their own *list* of watches after a reconnect, in a `setWatches`
//! or `setWatches2` request. `docs/internals/watches.md` explains the design.
//!
//! The catch-up begins with the first request of the new connection. So a test makes a client miss
//! events by reconnecting it, and then keeping it silent.
//!
//! ZooKeeper sends no missed events to persistent watches, so these tests always run Corral.

mod added_watches;
mod beyond_history;
mod bursts;
mod delivery;
mod permissions;
mod stale_lists;
mod streaming;
mod watch_lists;

use harness::tree::pipeline;
use harness::watches::{ReconnectBehavior, Watch};
use harness::{ConnectResponse, Connection, Ensemble, EnsembleOptions, Op};

fn start(config_line: &str) -> Ensemble {
    let options = EnsembleOptions::corral(1);
    Ensemble::start(&options.with_config_line(config_line))
}

fn create(ensemble: &Ensemble, paths: &[&str]) {
    let mut writer = ensemble.open(1);
    for path in paths {
        writer.create(path);
    }
}

/// Changes a znode in `thousands` transactions of 1,000 changes each.
fn churn(ensemble: &Ensemble, path: &str, thousands: usize) {
    let multi = Op::multi(&vec![Op::set_data(path, b"", -1); 1_000]);
    let mut writer = ensemble.open(1);
    for batch in vec![multi; thousands].chunks(4) {
        assert!(pipeline(&mut writer, batch).unwrap().iter().all(|reply| reply.multi_errors()[0] == 0));
    }
}

/// A `setWatches2` request with these watches.
fn watch_list(client: &Client, watches: &[(Watch, &str)]) -> Op {
    ReconnectBehavior::SetWatches2.request(client.last_zxid, watches.iter().copied()).unwrap()
}

/// A client that, like Java's, does not take its last zxid from events or ping replies.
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

    /// Sends a write that has no effect. Its reply comes only after all watch updates are
    /// replicated.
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

    /// Resumes the session on a new connection. Unread packets of the old one are lost.
    fn reconnect(&mut self, ensemble: &Ensemble) {
        self.reconnect_to(ensemble, 1);
    }

    fn reconnect_to(&mut self, ensemble: &Ensemble, member: usize) {
        self.connection = ensemble.reattach(member, &self.session, self.last_zxid);
    }
}
