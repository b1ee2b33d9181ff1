//! Renders the znode tree as a flat list of links, which `tree.js` expands and collapses.
use maud::{Markup, html};
use node_explain::answer::{Cell, Link, TreeRow, TreeRowKind};
use node_explain::format::visible;

use super::text::exact;

/// Indentation stops at this level, so that the names of deeper znodes stay visible.
const INDENT_MAX: usize = 10;

/// Renders all lines of the tree.
pub(super) fn tree(rows: &[TreeRow]) -> Markup {
    html! { div role="tree" aria-label="Znodes" { @for row in rows { (line(row)) } } }
}

/// Renders one line: a znode, or a link to the children that are not listed. The root has level 1.
fn line(TreeRow { path, level, kind }: &TreeRow) -> Markup {
    let href = |route| format!("#{}", Link::to(route).with("path", path).url());
    let indent = html! { @for _ in 1..(*level).min(INDENT_MAX) { span.indent {} } span.toggle {} };
    let count = |count: usize| Cell::Count(count as i64);

    html! { @match *kind {
        // `children` is `None` if the viewer may not read the znode.
        TreeRowKind::Znode { children, is_open } => {
            @let name = if *level == 1 { "/" } else { path.name() };
            @let child_count = children.filter(|children| *children > 0);
            a role="treeitem" href=(href("znode")) tabindex="-1" title=(visible(name)) aria-level=(level)
                aria-expanded=[(is_open || child_count.is_some()).then_some(is_open)] {
                (indent) span.name { (exact(name)) }
                @if let Some(children) = child_count { small { (count(children)) } }
                @if children.is_none() { small { "no access" } }
            }
        },
        TreeRowKind::Omitted(omitted) => {
            a.omitted role="treeitem" href=(href("children")) tabindex="-1" aria-level=(level) {
                (indent) span.name { (count(omitted)) " more…" }
            }
        },
    } }
}
