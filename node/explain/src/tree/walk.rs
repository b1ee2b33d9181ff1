//! Visits the znodes of a subtree, as far as the viewer may list them.
use std::collections::VecDeque;

use proto::limits::{ITEMS_PER_LOCK_MAX, ITEMS_PER_SEARCH_MAX};
use proto::{Stat, ZnodePath};

use crate::access::readable_stat;
use crate::answer::Cell;
use crate::inquiry::Inquiry;

/// Visits the descendants of `root`, each with its stat if the viewer may read it. The answer is
/// partial if `visit` ends the walk by returning false, or if `ITEMS_PER_SEARCH_MAX` does.
///
/// Parents are visited round-robin, so one with a million children does not hide the rest of the
/// tree.
pub(crate) fn walk(
    inquiry: &mut Inquiry<'_>,
    root: &ZnodePath,
    mut visit: impl FnMut(&ZnodePath, Option<Stat>) -> bool,
) {
    // The unfinished parents, each with the last child that was visited.
    let mut parents = VecDeque::from([(root.clone(), None::<ZnodePath>)]);
    let mut left = ITEMS_PER_SEARCH_MAX;

    while let Some((parent, last)) = parents.pop_front() {
        let after = last.as_ref().map_or("", |last| last.name());
        let children = children(inquiry, &parent, after, ITEMS_PER_LOCK_MAX);
        for (child, stat) in &children {
            if left == 0 || !visit(child, *stat) {
                inquiry.is_partial = true;
                return;
            }
            left -= 1;
            if stat.is_some_and(|stat| stat.num_children > 0) {
                parents.push_back((child.clone(), None));
            }
        }

        // After a full batch, the parent may have more children.
        if let Some((last, _)) = children.get(ITEMS_PER_LOCK_MAX - 1) {
            parents.push_back((parent, Some(last.clone())));
        }
    }
}

/// At most `count` children that follow the name `after`; none if the viewer may not read `parent`.
pub(super) fn children(
    inquiry: &Inquiry<'_>,
    parent: &ZnodePath,
    after: &str,
    count: usize,
) -> Vec<(ZnodePath, Option<Stat>)> {
    inquiry.read(|machine| {
        if readable_stat(machine, inquiry.viewer, parent).is_none() {
            return Vec::new();
        }
        let children = machine.children_from(parent, after).filter(|child| child.name() != after);
        children
            .take(count)
            .map(|child| (child.clone(), readable_stat(machine, inquiry.viewer, child)))
            .collect()
    })
}

/// The cells `children`, `data_bytes` and `mtime` of a znode, which are empty without its stat.
pub(crate) fn summary(stat: Option<Stat>) -> [Cell; 3] {
    let Some(stat) = stat else { return [const { Cell::Empty }; 3] };
    [Cell::count(stat.num_children), Cell::Bytes(stat.data_length as u64), Cell::Time(stat.mtime)]
}
