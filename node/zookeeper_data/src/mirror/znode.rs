//! Defines a znode as ZooKeeper stores it, and its share of the digest.
use proto::{Acl, ArcSlice, Zxid};

/// A stored znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Znode {
    pub(crate) data: Option<ArcSlice<u8>>,
    /// `None` if the ACL is newer than the table of a snapshot. A transaction then brings it.
    pub(crate) acl: Option<ArcSlice<Acl>>,
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) pzxid: Zxid,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    /// The stored `cversion`. Clients see another one, which counts deletions too.
    pub(crate) children_created: i32,
    pub(crate) aversion: i32,
    /// 0, a session, or the mark of a container or a time to live.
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
        let ([czxid, mzxid, pzxid], [ctime, mtime]) = ([zxid; 3], [time; 2]);
        Self {
            data,
            acl: Some(acl),
            czxid,
            mzxid,
            pzxid,
            ctime,
            mtime,
            version: 0,
            children_created: 0,
            aversion: 0,
            owner,
        }
    }

    /// Covers the encoded path, data and stat, but not the ACL.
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
