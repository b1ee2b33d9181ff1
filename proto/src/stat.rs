//! Defines the metadata of a znode.

/// The `Stat` record of `proto/protocol.md`, "Stat rules", with the types of the client protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// Zxid of the transaction that created the znode.
    pub czxid: i64,
    /// Zxid of the transaction that last wrote its data.
    pub mzxid: i64,
    /// Time of creation, in milliseconds since the epoch.
    pub ctime: i64,
    /// Time of the last write to its data, in milliseconds since the epoch.
    pub mtime: i64,
    /// Number of writes to its data.
    pub version: i32,
    /// Number of children created and deleted.
    pub cversion: i32,
    /// Number of writes to its ACL.
    pub aversion: i32,
    /// The session that owns it, or 0 if it is not ephemeral.
    pub ephemeral_owner: i64,
    /// Length of the data in bytes.
    pub data_length: i32,
    /// Number of children.
    pub num_children: i32,
    /// Zxid of the transaction that last created or deleted a child.
    pub pzxid: i64,
}
