//! Decides what the ACLs let a viewer see.
//!
//! Data, children and locks follow the ACLs for everybody. Only an administrator may also ask who
//! watched or changed a znode that it may not read.
use machine::{ChangeKind, Machine, permits};
use proto::path::ancestors;
use proto::request::Read;
use proto::{Permissions, Reply, SessionId, Stat, ZnodePath, Zxid};

use crate::history::search_history;
use crate::inquiry::{Inquiry, Viewer};
use crate::parameters::Rejection;

/// Fails unless the viewer may read the znode, or could when it was deleted. The refusal is the
/// same for a missing znode, so that it reveals nothing.
///
/// Returns the zxid up to which the path may have had an earlier znode that the viewer could not
/// read.
pub(crate) fn require_own_path(inquiry: &Inquiry<'_>, path: &ZnodePath) -> Result<Zxid, Rejection> {
    let viewer = inquiry.viewer;
    let (exists, stat, pruned_to) = inquiry.read(|machine| {
        (machine.contains(path), readable_stat(machine, viewer, path), machine.history_pruned_to())
    });
    let mut is_allowed = stat.is_some();
    let mut hidden_until =
        stat.map_or(pruned_to, |stat| pruned_to.min(Zxid::from_wire((stat.czxid - 1).max(0))));

    search_history(inquiry, path, None, |change| {
        if change.path != *path || change.kind != ChangeKind::Deleted {
            return true;
        }
        let could_read =
            change.acl.is_none_or(|acl| permits(&acl, viewer.as_identities(), Permissions::READ));
        is_allowed |= could_read && !exists;
        hidden_until = if could_read { hidden_until } else { change.zxid };
        could_read
    });

    let text = format!(
        "{path} does not exist, or its ACL does not let you read it. Log in as a user that it names, or ask \
         an administrator."
    );
    is_allowed.then_some(hidden_until).ok_or_else(|| Rejection::new(403, text))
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

/// The ACL of a znode, as the viewer may see it.
pub(crate) fn acl_text(inquiry: &Inquiry<'_>, path: &ZnodePath) -> String {
    let request = Read::GetAcl { path: path.as_str().into() };
    match inquiry.read(|machine| machine.read(&request, SessionId::NONE, inquiry.viewer.as_identities())) {
        Ok(Reply::Acl(acl, _)) => Vec::from_iter(acl.iter().map(ToString::to_string)).join(", "),
        _ => String::new(),
    }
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
