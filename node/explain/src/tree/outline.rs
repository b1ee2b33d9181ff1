//! Builds the rows of the znode tree in the console's sidebar.
//!
//! The cost depends on the number of rows, not on the number of znodes. A parent shows only its
//! first children, plus those on the way to a znode that the request names.
use std::collections::BTreeMap;

use proto::limits::PAGE_ROWS_MAX;
use proto::{Stat, ZnodePath};

use super::walk::children;
use crate::access::readable_stat;
use crate::answer::{Answer, Block, TreeRow, TreeRowKind};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection};

/// The number of children of one parent that get a row. One extra row links to the rest.
const CHILDREN_SHOWN: usize = 30;

/// The most paths in the parameter `open`. At the limit, `tree.js` closes the oldest branch.
const OPEN_PATHS_MAX: usize = 32;

/// Answers the route `tree`. The parameter `open` has one path per line, and these znodes and their
/// ancestors are expanded. The znode `path` gets a row if its parent is expanded.
pub(crate) fn outline(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Answer, Rejection> {
    let open = Vec::from_iter(parameters.get("open").unwrap_or_default().lines());
    if open.len() > OPEN_PATHS_MAX {
        return Err(Rejection::invalid(format!("`open` may have at most {OPEN_PATHS_MAX} paths.")));
    }

    let named = Vec::from_iter(open.iter().copied().chain(parameters.get("path")));
    let root = ZnodePath::root();
    let stat = inquiry.read(|machine| readable_stat(machine, inquiry.viewer, &root));

    // A stack of the rows that are still to be listed.
    let mut pending = vec![row(root, 1, stat, &open)];
    let mut rows = Vec::new();
    while rows.len() < PAGE_ROWS_MAX
        && let Some(parent) = pending.pop()
    {
        if let TreeRowKind::Znode { children, is_open: true } = parent.kind {
            let shown = shown_children(inquiry, &parent.path, &named);
            let level = parent.level + 1;
            let omitted = children.unwrap_or_default().saturating_sub(shown.len());
            if omitted > 0 {
                pending.push(TreeRow {
                    path: parent.path.clone(),
                    level,
                    kind: TreeRowKind::Omitted(omitted),
                });
            }
            pending.extend(shown.into_iter().rev().map(|(child, stat)| row(child, level, stat, &open)));
        }
        rows.push(parent);
    }

    inquiry.is_partial |= !pending.is_empty();
    Ok(Answer { blocks: vec![Block::Tree(rows)], ..Answer::new("Znodes", &[]) })
}

fn row(path: ZnodePath, level: usize, stat: Option<Stat>, open: &[&str]) -> TreeRow {
    let children = stat.map(|stat| stat.num_children as usize);
    // ACLs are not inherited, so the way to a readable znode may lead through one that is not.
    let is_open = open.iter().any(|target| {
        (*target == path.as_str() && children.is_some()) || child_towards(&path, target).is_some()
    });
    TreeRow { path, level, kind: TreeRowKind::Znode { children, is_open: is_open && children != Some(0) } }
}

fn shown_children(
    inquiry: &Inquiry<'_>,
    parent: &ZnodePath,
    named: &[&str],
) -> BTreeMap<ZnodePath, Option<Stat>> {
    let mut shown = BTreeMap::from_iter(children(inquiry, parent, "", CHILDREN_SHOWN));
    let named_children = named.iter().filter_map(|path| ZnodePath::parse(child_towards(parent, path)?).ok());
    for child in named_children {
        let found = inquiry
            .read(|machine| machine.contains(&child).then(|| readable_stat(machine, inquiry.viewer, &child)));
        shown.extend(found.map(|stat| (child, stat)));
    }
    shown
}

/// The child of `parent` on the way to `path`, if `path` is below `parent`.
fn child_towards<'a>(parent: &str, path: &'a str) -> Option<&'a str> {
    let below = path.strip_prefix(parent.trim_end_matches('/'))?.strip_prefix('/')?;
    let name = below.split('/').next().filter(|name| !name.is_empty())?;
    Some(&path[..path.len() - below.len() + name.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn way_to_a_path_leads_only_through_its_ancestors() {
        for (parent, path, child) in [
            ("/", "/a/b", Some("/a")),
            ("/a", "/a/b/c", Some("/a/b")),
            ("/a", "/a/b", Some("/a/b")),
            ("/a", "/ab/c", None),
            ("/a", "/a", None),
            ("/", "/", None),
            ("/", "//", None),
            ("/", "no path", None),
        ] {
            assert_eq!(child_towards(parent, path), child, "{parent} {path}");
        }
    }
}
