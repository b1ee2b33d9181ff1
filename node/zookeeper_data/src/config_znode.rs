//! Warns if the ACL of `/zookeeper/config` is lost in an import or export.
//!
//! That znode is not copied in either direction.
use proto::{Acl, Id, Permissions};

/// Each server generates this znode locally, so a new ensemble starts with its own.
pub(crate) const CONFIG: &str = "/zookeeper/config";

/// Returns a warning for the operator, unless this is the default ACL of a new ensemble.
pub(crate) fn acl_warning(acl: &[Acl]) -> Option<String> {
    let is_default = acl == [Acl { permissions: Permissions::READ, id: Id::anyone() }];
    (!is_default)
        .then(|| format!("the ACL of {CONFIG} is not copied: all clients can read it until you set it again"))
}
