//! Decides what the ACLs let a viewer see.
//!
//! Data, children and locks follow the ACLs for everybody. Only an administrator may also ask who
//! watched or changed a znode that it may not read.
use machine::{ChangeKind, Machine, permits};
use proto::path::ancestors;
use proto::{Permissions, Stat, ZnodePath};

use crate::history::search_history;
use crate::inquiry::{Inquiry, Viewer};
use crate::parameters::Rejection;

/// Fails unless the viewer may read the znode, or could when it was deleted. The refusal is the
/// same for a missing znode, so that it reveals nothing.
pub(crate) fn require_own_path(inquiry: &Inquiry<'_>, path: &ZnodePath) -> Result<(), Rejection> {
    let viewer = inquiry.viewer;
    let (exists, mut is_allowed) =
        inquiry.read(|machine| (machine.contains(path), readable_stat(machine, viewer, path).is_some()));
    if !exists {
        search_history(inquiry, path, None, |change| {
            let could_read =
                change.acl.is_none_or(|acl| permits(&acl, viewer.as_identities(), Permissions::READ));
            is_allowed = change.path == *path && change.kind == ChangeKind::Deleted && could_read;
            change.path != *path
        });
    }

    let text = format!(
        "{path} does not exist, or its ACL does not let you read it. Log in as a user that it names, or ask \
         an administrator."
    );
    is_allowed.then_some(()).ok_or_else(|| Rejection::new(403, text))
}

/// Whether the viewer may learn who watches a path. A missing znode takes the ACL of the nearest
/// ancestor that exists.
pub(crate) fn may_see_watchers(machine: &Machine, viewer: &Viewer, path: &str) -> bool {
    let nearest = [path].into_iter().chain(ancestors(path)).find(|path| machine.contains(path));
    viewer.is_operator || nearest.is_some_and(|path| readable_stat(machine, viewer, path).is_some())
}

/// The stat of a znode that exists and that the viewer may read.
pub(crate) fn readable_stat(machine: &Machine, viewer: &Viewer, path: &str) -> Option<Stat> {
    machine.stat_at(path).filter(|_| machine.permits_all(path, viewer.as_identities(), Permissions::READ))
}

/// Fails if the znode exists and the viewer may not read it.
pub(crate) fn require_readable(inquiry: &Inquiry<'_>, path: &ZnodePath) -> Result<(), Rejection> {
    let identities = inquiry.viewer.as_identities();
    let is_allowed = inquiry
        .read(|machine| !machine.contains(path) || machine.permits_all(path, identities, Permissions::READ));
    is_allowed.then_some(()).ok_or_else(|| not_readable(path))
}

/// The refusal for a znode that the viewer may not read.
pub(crate) fn not_readable(path: &ZnodePath) -> Rejection {
    Rejection::login_needed(
        403,
        format!("The ACL of {path} does not let you read it. Log in as a user that it names."),
    )
}
