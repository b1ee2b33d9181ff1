//! Creates and deletes the znodes of a load.
//!
//! ```text
//! /corral-bench-1a2b3c4d/d00000/n00000042   the znodes that all clients read and write
//! /corral-bench-1a2b3c4d/c000007            the parent of the znodes that client 7 creates
//! ```

use std::io;

use indicatif::ProgressBar;
use proto::op::flags::PERSISTENT;
use proto::{Code, Op};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::connection::Connection;
use crate::servers::Servers;

/// Number of children of each parent.
const CHILDREN_PER_PARENT: u32 = 100;

/// Requests in flight while the znodes are created or deleted.
const REQUESTS_IN_FLIGHT: usize = 256;

/// The paths of a load. The root has a random name, so that two loads on one ensemble do not
/// conflict.
#[derive(Clone, Debug)]
pub(crate) struct Znodes {
    root: String,
    znodes: u32,
}

impl Znodes {
    /// Defines the paths for this number of znodes. Creates nothing on the servers.
    pub(crate) fn new(znodes: u32) -> Self {
        Self { root: format!("/corral-bench-{:08x}", rand::random::<u32>()), znodes }
    }

    /// Returns the root of all paths.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    /// Returns the path of a znode. Numbers wrap around at the number of znodes.
    pub(crate) fn znode(&self, number: u32) -> String {
        let number = number % self.znodes;
        format!("{}/d{:05}/n{number:08}", self.root, number / CHILDREN_PER_PARENT)
    }

    /// Returns the parent of the znode with this number.
    pub(crate) fn parent(&self, number: u32) -> String {
        format!("{}/d{:05}", self.root, number % self.znodes / CHILDREN_PER_PARENT)
    }

    /// Returns the parent of the znodes that a client creates.
    pub(crate) fn client_parent(&self, client: u32) -> String {
        format!("{}/c{client:06}", self.root)
    }

    /// Creates all znodes on the servers, with a parent for each client.
    pub(crate) fn create_all(
        &self,
        servers: &Servers,
        clients: u32,
        data: &[u8],
        progress: &ProgressBar,
    ) -> io::Result<()> {
        let create = |path: &str, data: &[u8]| Op::create(path, data, PERSISTENT);
        let root = std::iter::once(create(&self.root, b""));
        let client_parents = (0..clients).map(|client| create(&self.client_parent(client), b""));
        let parents = (0..self.znodes)
            .step_by(CHILDREN_PER_PARENT as usize)
            .map(|number| create(&self.parent(number), b""));
        let znodes = (0..self.znodes).map(|number| create(&self.znode(number), data));

        progress.set_length(
            1 + u64::from(clients) + u64::from(self.znodes.div_ceil(CHILDREN_PER_PARENT) + self.znodes),
        );

        send_all(servers.open(0)?, root.chain(client_parents).chain(parents).chain(znodes), None, progress)
    }

    /// Deletes all znodes, including those that the clients have left behind.
    pub(crate) fn delete_all(
        &self,
        servers: &Servers,
        left_paths: &[String],
        clients: u32,
        progress: &ProgressBar,
    ) -> io::Result<()> {
        let znodes = (0..self.znodes).map(|number| self.znode(number));
        let parents =
            (0..self.znodes).step_by(CHILDREN_PER_PARENT as usize).map(|number| self.parent(number));
        let client_parents = (0..clients).map(|client| self.client_parent(client));

        progress.set_length(left_paths.len() as u64 + u64::from(self.znodes));
        let all = left_paths
            .iter()
            .cloned()
            .chain(znodes)
            .chain(parents)
            .chain(client_parents)
            .chain([self.root.clone()]);
        delete(servers, all, progress)
    }
}

/// Deletes these znodes, at the first server that accepts a connection.
pub(crate) fn delete(
    servers: &Servers,
    paths: impl Iterator<Item = String>,
    progress: &ProgressBar,
) -> io::Result<()> {
    // Deletes that were in flight at the end of the measurement may have succeeded.
    send_all(servers.open_any()?, paths.map(|path| Op::delete(&path)), Some(Code::NoNode), progress)
}

/// Sends all requests in batches, and then closes the session. Fails on any error code except
/// `accepted`.
fn send_all(
    mut connection: Connection,
    mut requests: impl Iterator<Item = Op>,
    accepted: Option<Code>,
    progress: &ProgressBar,
) -> io::Result<()> {
    loop {
        let batch =
            Vec::from_iter(requests.by_ref().take(REQUESTS_IN_FLIGHT).map(|op| connection.queue(&op)));
        if batch.is_empty() {
            return connection.request_close().wait_until_closed().map(drop);
        }

        connection.send()?;
        for _ in &batch {
            if let Err(code) = connection.wait_for_reply()?
                && Some(code) != accepted.map(Code::to_wire)
            {
                return Err(io::Error::other(format!(
                    "the server rejected a request with error code {code}"
                )));
            }
        }
        progress.inc(batch.len() as u64);
    }
}

/// Returns this many random bytes, so that a server gains nothing by compressing a large value.
pub(crate) fn data(size: u32) -> Vec<u8> {
    SmallRng::seed_from_u64(0).random_iter().take(size as usize).collect()
}
