//! Defines a znode as ZooKeeper stores it, and its contribution to the digest.
use proto::{Acl, ArcSlice, Zxid};

/// A stored znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Znode {
    pub(crate) data: Option<ArcSlice<u8>>,
    /// `None` if the ACL is newer than the snapshot's ACL table. The replay of the log then sets
    /// it.
    pub(crate) acl: Option<ArcSlice<Acl>>,
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) pzxid: Zxid,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    /// The stored `cversion`. The `cversion` that clients see also counts deletions.
    pub(crate) children_created: i32,
    pub(crate) aversion: i32,
    /// The stored `ephemeralOwner`: 0, a session id, or the marker of a container or TTL znode.
    pub(crate) owner: i64,
}

impl Znode {
    /// A znode as a transaction creates it.
    pub(super) fn new(
        data: Option<ArcSlice<u8>>,
        acl: ArcSlice<Acl>,
        owner: i64,
        zxid: Zxid,
        time: i64,
    ) -> Self {
        Self {
            data,
            acl: Some(acl),
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time,
            mtime: time,
            version: 0,
            children_created: 0,
            aversion: 0,
            owner,
        }
    }

    /// The digest of this znode. It covers the encoded path, data and stat, but not the ACL.
    pub(super) fn digest(&self, path: &[u8]) -> u64 {
        let mut crc = crc32fast::Hasher::new();
        crc.update(path);
        crc.update(self.data.as_deref().unwrap_or_default());
        crc.update([self.czxid, self.mzxid, self.pzxid].map(|zxid| zxid.get().to_be_bytes()).as_flattened());
        crc.update([self.ctime, self.mtime].map(i64::to_be_bytes).as_flattened());
        crc.update([self.version, self.children_created, self.aversion].map(i32::to_be_bytes).as_flattened());
        crc.update(&self.owner.to_be_bytes());
        crc.finalize().into()
    }
}
