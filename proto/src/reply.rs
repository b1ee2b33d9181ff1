//! Defines the replies to client requests.

use bytes::Bytes;

use crate::{Acl, ArcSlice, Code, Id, Names, OpCode, Stat, Text, ZnodePath};

/// Estimated bytes of one name in a list, besides its text.
const NAME_BYTES: usize = 32;

/// Estimated bytes of a reply, besides its contents.
const REPLY_BYTES: usize = 128;

/// The body of a reply. A request that failed has a [`Code`] instead.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// No body.
    Empty,
    /// The path of a created znode.
    Path(ZnodePath),
    /// The path and the stat of a created znode.
    PathStat(ZnodePath, Stat),
    /// A stat.
    Stat(Stat),
    /// Data, which may be null, and the stat.
    Data(Option<ArcSlice<u8>>, Stat),
    /// The names of the children.
    Children(Names),
    /// The names of the children, and the parent's stat.
    ChildrenStat(Names, Stat),
    /// An ACL and the stat.
    Acl(Vec<Acl>, Stat),
    /// The result of each operation of a multi or multiRead. A create is listed as `Create` if its
    /// result has no stat, and as `Create2` otherwise.
    Multi(Vec<(OpCode, Result<Reply, Code>)>),
    /// A multi that was rolled back because one operation failed. The header of this reply reports
    /// success, and the body has the error.
    MultiFailed {
        /// Number of operations in the multi.
        operations: usize,
        /// Index of the operation that failed, starting at 0.
        failed_index: usize,
        /// Why it failed.
        code: Code,
    },
    /// The path of a sync request, which may be null.
    SyncPath(Option<Text>),
    /// Full paths of ephemeral znodes.
    Ephemerals(Vec<ZnodePath>),
    /// A number of znodes.
    Count(i32),
    /// An error record with the code 0: the reply to addWatch.
    NoError,
    /// A SASL token. `None` if the exchange needs no further one.
    SaslToken(Option<Bytes>),
    /// An error with a body: an empty SASL token.
    SaslFailed(Code),
    /// The identities of the connection.
    Identities(Vec<Id>),
    /// Children with their details, in Keeper's dialect.
    Listing(Box<Listing>),
    /// The result of each operation of a multiRead in Keeper's dialect.
    KeeperMultiRead(Vec<(OpCode, Result<Reply, Code>)>),
}

/// Children with their details. Each vector is empty or has an element for each name.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the fields are the protocol's own")]
pub struct Listing {
    pub names: Names,
    pub parent: Stat,
    pub stats: Vec<Stat>,
    pub data: Vec<Option<ArcSlice<u8>>>,
}

impl Reply {
    /// Bytes of the data of the znodes that it has read, apart from those in a multiRead.
    pub fn data_bytes(&self) -> usize {
        match self {
            Self::Data(data, _) => data.as_ref().map_or(0, |data| data.len()),
            Self::Listing(listing) => listing.data.iter().flatten().map(|data| data.len()).sum(),
            _ => 0,
        }
    }

    /// Estimates the bytes that the reply takes in memory and in its encoding. The estimate errs on
    /// the high side, because it is used to limit memory.
    pub fn estimated_bytes(&self) -> usize {
        REPLY_BYTES
            + match self {
                Self::Data(..) => self.data_bytes(),
                Self::Children(names) | Self::ChildrenStat(names, _) => {
                    names.text_bytes() + names.count() * NAME_BYTES
                }
                Self::Path(path) | Self::PathStat(path, _) => path.len(),
                Self::SyncPath(Some(path)) => path.len(),
                Self::MultiFailed { operations, .. } => operations * NAME_BYTES,
                Self::Identities(ids) => {
                    ids.iter().map(|id| id.scheme.len() + id.id.len() + NAME_BYTES).sum()
                }
                Self::Ephemerals(paths) => paths.iter().map(|path| path.len() + NAME_BYTES).sum(),
                Self::Acl(list, _) => {
                    list.iter().map(|acl| acl.id.scheme.len() + acl.id.id.len() + 2 * NAME_BYTES).sum()
                }
                Self::Listing(listing) => {
                    let Listing { names, stats, .. } = &**listing;
                    names.text_bytes()
                        + names.count() * NAME_BYTES
                        + size_of_val(&stats[..])
                        + self.data_bytes()
                }
                Self::Multi(results) | Self::KeeperMultiRead(results) => results
                    .iter()
                    .map(|(_, result)| result.as_ref().map_or(REPLY_BYTES, Self::estimated_bytes))
                    .sum(),
                _ => 0,
            }
    }
}
