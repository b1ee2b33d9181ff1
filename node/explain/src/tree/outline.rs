//! Lists the lines of the tree that stands beside the pages of znodes.
//!
//! The work depends on the lines, and not on the znodes: a parent shows its first children, and
//! those that lead to a znode which the page has named.
use std::collections::BTreeMap;

use proto::limits::PAGE_ROWS_MAX;
use proto::{Stat, ZnodePath};

use super::walk::{children, readable_stat};
use crate::answer::{Answer, Block, TreeRow, TreeRowKind};
use crate::{Inquiry, Parameters, Rejection};

/// The first children of a parent that get a line. One more line leads to the others.
const CHILDREN_SHOWN: usize = 30;

/// Paths in the parameter `open`. At the limit: `tree.js` closes the oldest branch.
const OPEN_PATHS_MAX: usize = 32;

/// Answers the route `tree`. The parameter `open` has one path in each line, and these znodes and
/// their ancestors show their children. The znode `path` gets a line if its parent is open.
pub(crate) fn outline(ask: &mut Inquiry<'_>, given: &Parameters) -> Result<Answer, Rejection> {
    let open = Vec::from_iter(given.get("open").unwrap_or_default().lines());
    if open.len() > OPEN_PATHS_MAX {
        return Err(Rejection::invalid(format!("`open` may have at most {OPEN_PATHS_MAX} paths.")));
    }
    let named = Vec::from_iter(open.iter().copied().chain(given.get("path")));
    let root = ZnodePath::root();
    let stat = ask.read(|machine| readable_stat(machine, ask.viewer, &root));
    // The lines that are still to come, the next one last.
    let mut pending = vec![row(root, 1, stat, &open)];
    let mut rows = Vec::new();
    while rows.len() < PAGE_ROWS_MAX
        && let Some(parent) = pending.pop()
    {
        if let TreeRowKind::Znode { children, is_open: true } = parent.kind {
            let shown = shown_children(ask, &parent.path, &named);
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
    ask.is_partial |= !pending.is_empty();
    Ok(Answer { blocks: vec![Block::Tree(rows)], ..Answer::new("Znodes", &[]) })
}

fn row(path: ZnodePath, level: usize, stat: Option<Stat>, open: &[&str]) -> TreeRow {
    let children = stat.map(|stat| stat.num_children as usize);
    // ACLs are not inherited, so the way to a readable znode may lead through one that is not.
    let is_open =
        open.iter().any(|it| (*it == path.as_str() && children.is_some()) || step(&path, it).is_some());
    TreeRow { path, level, kind: TreeRowKind::Znode { children, is_open: is_open && children != Some(0) } }
}

fn shown_children(
    ask: &Inquiry<'_>,
    parent: &ZnodePath,
    named: &[&str],
) -> BTreeMap<ZnodePath, Option<Stat>> {
    let mut shown = BTreeMap::from_iter(children(ask, parent, "", CHILDREN_SHOWN));
    let steps = named.iter().filter_map(|path| ZnodePath::parse(step(parent, path)?).ok());
    for child in steps {
        let found = ask.read(|it| it.contains(&child).then(|| readable_stat(it, ask.viewer, &child)));
        shown.extend(found.map(|stat| (child, stat)));
    }
    shown
}

/// The child of `parent` on the way to `path`, if `path` is below `parent`.
fn step<'a>(parent: &str, path: &'a str) -> Option<&'a str> {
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
            assert_eq!(step(parent, path), child, "{parent} {path}");
        }
    }
}
