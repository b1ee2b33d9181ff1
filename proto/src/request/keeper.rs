//! Defines the requests that ClickHouse Keeper adds to ZooKeeper's protocol.
//!
//! `proto/protocol.md`, "Keeper's extensions", has their rules, and `jute::keeper` their encodings.

use super::Create;
use crate::{Stat, Text, Version};

/// The form of the protocol that a connection speaks. The port decides, because a failed part of a
/// multiRead has two encodings, and each breaks the clients of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// ZooKeeper's protocol.
    ZooKeeper,
    /// ZooKeeper's protocol with Keeper's extensions.
    Keeper {
        /// The size of the largest request, which only a multiRead may have.
        request_bytes_max: usize,
    },
}

/// A write that only Keeper has. Each is valid alone and in a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are the protocol's own")]
pub enum KeeperWrite {
    /// Fails if the znode exists with this version.
    CheckNotExists { path: Text, version: Version },
    /// A check that also compares each field of `stat` that is not -1.
    CheckStat { path: Text, version: Version, stat: Box<Stat> },
    /// A create that succeeds without a change if the znode exists.
    CreateIfNotExists(Create),
    /// Deletes a subtree of at most `znodes_max` znodes, if it exists.
    RemoveRecursive { path: Text, znodes_max: u32 },
}

/// A request for some children of a znode, or for more than their names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List {
    /// The parent.
    pub path: Text,
    /// Whether to set a child watch.
    pub watch: bool,
    /// Selects the ephemeral children, or the others; `None` selects all.
    pub ephemeral: Option<bool>,
    /// What the reply has of each child. With `None` it is that of `getChildren2`.
    pub details: Option<Details>,
}

/// What the reply to a [`List`] has of each child besides its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// Its stat.
    pub stats: bool,
    /// Its data.
    pub data: bool,
}
