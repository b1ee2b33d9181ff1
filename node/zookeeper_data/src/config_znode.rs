//! Reports what is lost with `/zookeeper/config`, which is copied in neither direction.
use proto::{Acl, Id, Permissions};

/// Each server writes this znode for itself, so a new ensemble begins with its own.
pub(crate) const CONFIG: &str = "/zookeeper/config";

/// A warning for the operator, unless this is the ACL with which a new ensemble begins.
pub(crate) fn acl_warning(acl: &[Acl]) -> Option<String> {
    (acl != [Acl { permissions: Permissions::READ, id: Id::anyone() }])
        .then(|| format!("the ACL of {CONFIG} is not copied: all clients can read it until you set it again"))
}
