//! Gives upgrade tests the data of a long-running ensemble.
//!
//! Each member keeps a bounded history of recent znode changes, from which a client that reconnects
//! receives its missed watch events. This module fills that history until it drops old changes, and
//! leaves a disconnected watcher. After the upgrade, its events show that the history is intact.

use std::net::SocketAddr;

use crate::connection::ConnectRequest;
use crate::tree::pipeline;
use crate::watches::{ReconnectBehavior, Watch};
use crate::{ConnectResponse, Connection, Op};

/// The session timeout of a watcher that stays disconnected. The members must allow it.
pub const ABSENCE_MS: i32 = 1_800_000;

/// A disconnected session that watches all znodes below `/topics`.
#[derive(Debug)]
pub struct AbsentWatcher {
    session: ConnectResponse,
    seen_zxid: i64,
}

impl AbsentWatcher {
    /// Makes more changes than the history holds. Then a watcher sets its watch and disconnects.
    #[track_caller]
    pub fn after_full_history(member: SocketAddr) -> Self {
        create(member, "/busy");
        create(member, "/topics");
        churn(member, proto::limits::HISTORY_CHANGES_MAX / 1_000 + 50);

        let (mut watcher, session) = Connection::open(member, ABSENCE_MS);
        watcher.call(&Watch::Recursive.set_request("/topics"));
        Self { session, seen_zxid: watcher.call(&Op::set_data("/busy", b"", -1)).zxid }
    }

    /// Reconnects, and returns the paths of the events that it has missed.
    #[track_caller]
    pub fn missed_paths(self, member: SocketAddr) -> Vec<String> {
        let request = ConnectRequest::resume(&self.session, self.seen_zxid);
        let (mut watcher, _) = Connection::connect(member, &request);

        let list = ReconnectBehavior::SetWatches2.request(self.seen_zxid, [(Watch::Recursive, "/topics")]);
        let (events, _) = watcher.call_with_events(&list.expect("this behaviour sends a list"));
        events.into_iter().map(|(_, path)| path).collect()
    }
}

/// Creates an empty znode.
#[track_caller]
pub fn create(member: SocketAddr, path: &str) {
    let (mut writer, _) = Connection::open(member, 30_000);
    writer.create(path);
}

/// Makes `thousands` × 1,000 changes that the watcher does not watch.
#[track_caller]
pub fn churn(member: SocketAddr, thousands: usize) {
    let (mut writer, _) = Connection::open(member, 30_000);
    for multis in vec![Op::multi(&vec![Op::set_data("/busy", b"", -1); 1_000]); thousands].chunks(4) {
        let replies = pipeline(&mut writer, multis).expect("the member answers");
        assert!(replies.iter().all(|reply| reply.multi_errors()[0] == 0));
    }
}
