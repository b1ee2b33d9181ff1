//! Reads a subtree from one member and compares subtrees.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use proto::Stat;

use crate::codes::NO_NODE;
use crate::connection::{ConnectRequest, Reply};
use crate::{Connection, Op};

/// Limit for requests in flight.
const REQUESTS_IN_FLIGHT_MAX: usize = 100;

/// A znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    /// Its data.
    pub data: Option<Bytes>,
    /// Its Stat.
    pub stat: Stat,
}

/// A subtree, by full path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TreeSnapshot(pub BTreeMap<String, Znode>);

impl TreeSnapshot {
    /// Reads the subtree below `root`, including `root`, from the member at `address`, after a
    /// sync.
    ///
    /// # Errors
    /// If the connection breaks, or the member rejects the session.
    pub fn read(address: SocketAddr, root: &str) -> io::Result<Self> {
        let (mut connection, response) =
            Connection::connect_despite_stall(address, &ConnectRequest::new(30_000))?;
        if response.session == 0 {
            return Err(io::Error::other("the member rejected a new session"));
        }

        let _synced = pipeline(&mut connection, &[Op::sync(root)])?;
        let mut tree = Self::default();
        let mut level = vec![root.to_owned()];
        while !level.is_empty() {
            let requests: Vec<Op> = level
                .iter()
                .flat_map(|path| [Op::get_data(path, false), Op::get_children(path, false)])
                .collect();
            let replies = pipeline(&mut connection, &requests)?;

            let mut next = Vec::new();
            for (path, pair) in level.into_iter().zip(replies.chunks_exact(2)) {
                // Skip znodes that are deleted while the tree is read.
                if pair.iter().any(|reply| reply.err == NO_NODE) {
                    continue;
                }
                let (data, stat) = pair[0].data();
                let parent = if path == "/" { "" } else { &path };
                next.extend(pair[1].children().iter().map(|name| format!("{parent}/{name}")));
                tree.0.insert(path, Znode { data, stat });
            }
            level = next;
        }

        let _closed = pipeline(&mut connection, &[Op::close_session()])?;
        Ok(tree)
    }

    /// Data of a znode as text, if the znode exists.
    pub fn text(&self, path: &str) -> Option<String> {
        let data = self.0.get(path)?.data.as_deref().unwrap_or_default();
        Some(String::from_utf8_lossy(data).into_owned())
    }

    /// Describes how `other` differs from this tree, one line each.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let missing = self.0.keys().filter(|path| !other.0.contains_key(*path));
        let extra = other.0.keys().filter(|path| !self.0.contains_key(*path));
        let changed = self
            .0
            .iter()
            .filter(|(path, znode)| other.0.get(*path).is_some_and(|other_znode| other_znode != *znode));

        missing
            .map(|path| format!("{path} is missing"))
            .chain(extra.map(|path| format!("{path} should not exist")))
            .chain(
                changed.map(|(path, znode)| format!("{path} is {:?} and not {znode:?}", other.0.get(path))),
            )
            .collect()
    }
}

/// Sends all requests with a limited number in flight, and returns the replies in order.
///
/// # Errors
/// If the connection breaks.
pub fn pipeline(connection: &mut Connection, requests: &[Op]) -> io::Result<Vec<Reply>> {
    let mut replies = Vec::with_capacity(requests.len());
    let mut sent = 0;
    while replies.len() < requests.len() {
        while sent < requests.len() && sent - replies.len() < REQUESTS_IN_FLIGHT_MAX {
            connection.send(&requests[sent])?;
            sent += 1;
        }
        if let crate::Packet::Reply(reply) = connection.receive()? {
            replies.push(reply);
        }
    }
    Ok(replies)
}
