//! Lists the children of a znode, a page at a time.
use proto::{SessionId, Stat, ZnodePath};

use super::walk::summary;
use crate::access::{acl_text, readable_stat, require_readable};
use crate::answer::{Answer, Block, Cell, Form, Link, Panel, Table};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection};

/// A list with more children than this gets controls for filtering and reversing it.
const SHORT_LIST_MAX: usize = 10;

/// The part of the list that a request asks for.
struct Selection<'a> {
    prefix: &'a str,
    /// The last name of the previous page.
    after: Option<&'a str>,
    is_descending: bool,
}

/// Adds the panel with the children. Its links lead to `route`.
pub(super) fn add_children(
    inquiry: &Inquiry<'_>,
    answer: &mut Answer,
    path: &ZnodePath,
    parameters: &Parameters,
    route: &str,
) -> Result<(), Rejection> {
    require_readable(inquiry, path)?;
    let order = parameters.choice("order", &["ascending", "descending"])?;
    let selection = Selection {
        prefix: parameters.get("prefix").unwrap_or_default(),
        after: parameters.get("after"),
        is_descending: order == "descending",
    };
    let limit = parameters.limit()?;

    let page = Link::to(route).with("path", path);
    let mut children = selection.read(inquiry, path, limit + 1);
    if children.len() > limit {
        children.truncate(limit);
        let next = page.clone().keeping(parameters, &["prefix", "order", "limit"]);
        answer.next = children.last().map(|(last, _)| next.with("after", last.name()));
    }

    let is_excerpt = answer.next.is_some() || selection.after.is_some();
    let is_narrowed = is_excerpt || !selection.prefix.is_empty();
    let mut panel = Panel { name: "children", controls: Vec::new(), blocks: Vec::new() };
    if is_narrowed || selection.is_descending || children.len() > SHORT_LIST_MAX {
        panel.controls.extend(controls(&page, parameters, order));
    }
    if inquiry.viewer.is_writer {
        offer_new_child(inquiry, &mut panel, path, parameters)?;
    }

    // For a znode without children, the JSON omits the list.
    if !children.is_empty() || route == "children" || is_narrowed {
        let columns =
            ["name", "children", "data_bytes", "mtime", "ephemeral_owner"].map(str::to_owned).into();
        let rows = children.iter().map(|(child, stat)| child_row(child, *stat)).collect();
        panel.blocks.push(Block::Table(Table { name: "children", columns, rows, is_excerpt }));
    }

    let next = answer.next.clone().map(|next| Block::Links(vec![("Next children".to_owned(), next)]));
    panel.blocks.extend(next);
    answer.blocks.push(Block::Panel(panel));
    Ok(())
}

impl Selection<'_> {
    /// Reads at most `count` children, each with its stat if the viewer may read it.
    fn read(&self, inquiry: &Inquiry<'_>, path: &ZnodePath, count: usize) -> Vec<(ZnodePath, Option<Stat>)> {
        let Self { prefix, after, is_descending } = *self;
        // No valid name contains this character, so it sorts after all names with the prefix.
        let end = format!("{prefix}{}", char::MAX);

        inquiry.read(|machine| {
            let children: Box<dyn Iterator<Item = &ZnodePath>> = if is_descending {
                Box::new(machine.children_until(path, after.unwrap_or(&end).min(&end)))
            } else {
                Box::new(machine.children_from(path, prefix.max(after.unwrap_or_default())))
            };

            children
                .filter(|child| Some(child.name()) != after)
                .take_while(|child| child.name().starts_with(prefix))
                .take(count)
                .map(|child| (child.clone(), readable_stat(machine, inquiry.viewer, child)))
                .collect()
        })
    }
}

/// The controls for the sort order and the filter. Each preserves the other's value.
fn controls(page: &Link, parameters: &Parameters, order: &str) -> [Block; 2] {
    let in_order = |order: &str| page.clone().keeping(parameters, &["prefix"]).with("order", order);
    let orders = [("A to Z", "ascending"), ("Z to A", "descending")];
    let orders = orders.map(|(name, order)| (name.to_owned(), in_order(order)));

    let prefix = parameters.get("prefix").unwrap_or_default().to_owned();
    let filter = Form {
        method: "GET",
        target: page.clone().keeping(parameters, &["order"]),
        fields: vec![("prefix", "Names that begin with", prefix)],
        button: "Filter".to_owned(),
    };
    [Block::Choices(orders.into(), in_order(order)), Block::Form(filter)]
}

/// Adds the form for a new child if the parameter `create` asks for it, or else a link to it.
fn offer_new_child(
    inquiry: &Inquiry<'_>,
    panel: &mut Panel,
    parent: &ZnodePath,
    parameters: &Parameters,
) -> Result<(), Rejection> {
    let page = Link::to("znode").with("path", parent);
    if !parameters.flag("create")? {
        panel.controls.push(Block::Links(vec![("New child…".to_owned(), page.with("create", true))]));
        return Ok(());
    }

    let stat = inquiry.read(|machine| machine.stat_at(parent)).unwrap_or_default();
    let target =
        Link::to("znode").with("parent", parent).with("czxid", stat.czxid).with("aversion", stat.aversion);
    let fields = vec![
        ("name", "Name of the new child", String::new()),
        ("data", "Its data (line ends are saved as LF)", String::new()),
    ];
    let form = Form { method: "POST", target, fields, button: "Create".to_owned() };
    let note = format!("The new child gets the ACL of its parent: {}", acl_text(inquiry, parent));
    panel.controls.push(Block::Links(vec![("Cancel".to_owned(), page)]));
    panel.blocks.extend([
        Block::Fields { name: "new_child", fields: vec![("acl", Cell::Text(note))] },
        Block::Form(form),
    ]);
    Ok(())
}

fn child_row(child: &ZnodePath, stat: Option<Stat>) -> Vec<Cell> {
    let name = Cell::Link(child.name().to_owned(), Link::to("znode").with("path", child));
    let owner =
        stat.map(|stat| SessionId::from_wire(stat.ephemeral_owner)).filter(|id| *id != SessionId::NONE);
    [name].into_iter().chain(summary(stat)).chain([owner.map(Cell::Session).into()]).collect()
}
