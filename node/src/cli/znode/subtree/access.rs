//! Keeps the loader from locking itself out of a parent that it has just created.
//!
//! The *loader* is the client that writes a subtree for `corral load` or `corral copy`. A parent's
//! ACL may forbid it to create the children, and a temporarily open ACL would expose the data to
//! every client. So the parent gets its real ACL at once, plus a *temporary entry* for the loader
//! alone, which is removed at the end. That entry has an unused permission bit set, so a second run
//! can tell it from an entry that somebody else added.
use anyhow::Result;
use proto::jute::reply::read_identities;
use proto::{Acl, Id, Op, Permissions};

use crate::cli::znode::client::Client;

/// The permissions of a temporary entry: all of them, and the unused bit.
const TEMPORARY: Permissions = Permissions::from_bits(Permissions::ALL.bits() | 1 << 30);

/// Whether a loader has added this entry.
pub(super) fn is_temporary(entry: &Acl) -> bool {
    entry.permissions == TEMPORARY
}

/// The permissions that an ACL gives to every client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli::znode) struct PublicPermissions(u8);

impl PublicPermissions {
    pub(in crate::cli::znode) fn of(acl: &[Acl]) -> Self {
        let entries = acl.iter().filter(|entry| entry.id.scheme == "world" && entry.id.id == "anyone");
        Self(entries.fold(0, |bits, entry| bits | entry.permissions.bits() as u8))
    }

    /// Whether every client has this permission.
    pub(in crate::cli::znode) fn may(self, permission: Permissions) -> bool {
        Permissions::from_bits(self.0.into()).intersects(permission)
    }

    /// Whether every client may read a znode with this ACL, and create and delete its children.
    pub(super) fn may_manage_children(self) -> bool {
        [Permissions::READ, Permissions::CREATE, Permissions::DELETE]
            .into_iter()
            .all(|permission| self.may(permission))
    }
}

/// The temporary entry for this client's login. The super user needs none.
pub(super) async fn temporary_entry(client: &mut Client) -> Result<Option<Acl>> {
    // An entry for the client's address would admit every client at that address, and would remain
    // if the load is interrupted.
    client.servers.require_login("a parent with an ACL")?;

    // ZooKeeper before 3.7 does not support this request.
    let identities = client.call(&Op::who_am_i()).await?.ok().map(read_identities).transpose()?;
    let is_super = identities.is_some_and(|all| all.iter().any(|id| id.scheme == "super"));
    Ok((!is_super).then(|| Acl { permissions: TEMPORARY, id: Id::new("auth", "") }))
}
