//! Resets both servers to the same state before a sequence.
//!
//! The super user deletes everything but the reserved znodes, and brings these to equal versions.

use harness::connection::{Connection, Reply};
use harness::op::flags::PERSISTENT;
use harness::{ConnectResponse, Op};
use proto::Stat;

use super::values::{PATHS, SUPER_USER};

/// The znode that lists the members. An ensemble has different data there than a standalone server,
/// and rejects changes to it, so it is compared only between standalone servers.
pub(super) const CONFIG_ZNODE: &str = "/zookeeper/config";

/// The reserved znodes, and the permissions of all clients on them: 31 is all, and 1 is read.
const RESERVED: [(&str, i32); 4] =
    [("/", 31), ("/zookeeper", 31), ("/zookeeper/quota", 31), (CONFIG_ZNODE, 1)];

/// Maximum number of requests in flight.
const IN_FLIGHT_MAX: usize = 200;

/// A connection of the super user.
#[derive(Debug)]
pub(super) struct SuperUser {
    connection: Connection,
    _session: ConnectResponse,
    /// The reserved znodes that it resets.
    compared: &'static [(&'static str, i32)],
}

impl SuperUser {
    pub(super) fn new(address: std::net::SocketAddr, compares_config: bool) -> Self {
        let (mut connection, response) = Connection::open(address, 60_000);
        let reply = connection.call(&Op::auth("digest", SUPER_USER.as_bytes()));
        assert_eq!(reply.err, 0, "authentication of the super user failed: {reply:?}");

        let [without_config @ .., _] = &RESERVED;
        let compared: &[_] = if compares_config { &RESERVED } else { without_config };
        Self { connection, _session: response, compared }
    }

    /// Deletes all other znodes, and resets data and ACL of the reserved ones.
    pub(super) fn delete_all(&mut self) {
        // For a stale list of watches, Corral behaves exactly like ZooKeeper only at paths where a
        // znode has been deleted. Without this, a sequence would depend on the ones before it.
        self.call_all(&PATHS.map(|path| Op::create(path, b"", PERSISTENT)));

        // List the tree level by level, and then delete it from the leaves up.
        let mut level = vec!["/".to_owned()];
        let mut all = Vec::new();
        while !level.is_empty() {
            let ops: Vec<Op> = level.iter().map(|path| Op::get_children(path, false)).collect();
            let replies = self.call_all(&ops);
            let mut next = Vec::new();
            for (path, reply) in level.iter().zip(&replies) {
                let parent = if path == "/" { "" } else { path };
                next.extend(reply.children().iter().map(|name| format!("{parent}/{name}")));
            }
            all.extend(next.iter().filter(|path| !is_reserved(path)).cloned());
            level = next;
        }

        let ops: Vec<Op> = all.iter().rev().map(|path| Op::delete(path)).collect();
        self.call_all_successfully(&ops);

        let ops: Vec<Op> = self
            .compared
            .iter()
            .flat_map(|(path, perms)| {
                [Op::set_acl(path, *perms, "world", "anyone"), Op::set_data(path, b"", -1)]
            })
            .collect();
        self.call_all_successfully(&ops);
    }

    fn stats(&mut self) -> Vec<Stat> {
        let ops: Vec<Op> = self.compared.iter().map(|(path, _)| Op::exists(path, false)).collect();
        self.call_all(&ops).iter().map(Reply::stat).collect()
    }

    /// Returns the current zxid and its time.
    pub(super) fn current_zxid_and_time(&mut self) -> (i64, i64) {
        let reply = self.connection.call(&Op::set_data("/", b"", -1));
        (reply.zxid, reply.stat().mtime)
    }

    /// Keeps the session alive. Returns the last zxid.
    pub(super) fn ping(&mut self) -> i64 {
        self.connection.call(&Op::ping()).zxid
    }

    fn call_all_successfully(&mut self, ops: &[Op]) {
        for (op, reply) in ops.iter().zip(self.call_all(ops)) {
            assert_eq!(reply.err, 0, "request of the super user failed: {op:?}");
        }
    }

    fn call_all(&mut self, ops: &[Op]) -> Vec<Reply> {
        let mut replies = Vec::with_capacity(ops.len());
        for ops in ops.chunks(IN_FLIGHT_MAX) {
            for op in ops {
                self.connection
                    .send(op)
                    .unwrap_or_else(|error| panic!("cannot send a request of the super user: {error}"));
            }
            replies.extend(ops.iter().map(|_| self.connection.expect_reply()));
        }
        replies
    }

    /// Raises `version`, `aversion` and `cversion` of the reserved znode at this index by these
    /// amounts.
    fn raise_versions(&mut self, at: usize, [data, acl, children]: [i32; 3]) {
        let (path, perms) = RESERVED[at];
        let child = format!("{}/level", path.trim_end_matches('/'));

        let mut ops = Vec::new();
        ops.extend((0..data).map(|_| Op::set_data(path, b"", -1)));
        ops.extend((0..acl).map(|_| Op::set_acl(path, perms, "world", "anyone")));
        for _ in 0..children / 2 {
            ops.extend([Op::create(&child, b"", 0), Op::delete(&child)]);
        }

        self.call_all_successfully(&ops);
    }
}

/// Raises the versions of the reserved znodes to the higher of both servers.
pub(super) fn equalize_versions(super_users: &mut [SuperUser; 2]) {
    let [one, other] = super_users;
    let ones = one.stats();
    let others = other.stats();
    for (at, (a, b)) in ones.iter().zip(&others).enumerate() {
        let lacks =
            [b.version - a.version, b.aversion - a.aversion, b.cversion - a.cversion].map(|lack| lack.max(0));
        let others_lack =
            [a.version - b.version, a.aversion - b.aversion, a.cversion - b.cversion].map(|lack| lack.max(0));

        one.raise_versions(at, lacks);
        other.raise_versions(at, others_lack);
    }
}

fn is_reserved(path: &str) -> bool {
    RESERVED.iter().any(|(reserved, _)| path == *reserved)
}
