//! Defines the permissions of ACL entries, by their numbers on the wire.

/// The permissions of an ACL entry that allows everything: read, write, create, delete and admin.
pub const ALL_PERMISSIONS: i32 = 31;
/// The permission only to read.
pub const READ_PERMISSION: i32 = 1;
/// The permission only to write.
pub const WRITE_PERMISSION: i32 = 2;
