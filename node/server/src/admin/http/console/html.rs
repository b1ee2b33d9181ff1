//! Renders an answer as an HTML fragment.
//!
//! An [`Answer`] is the content of one page of the console, in a form that is independent of HTML.
//! It has a title, an optional *conclusion* (a verdict with its evidence and advice), and a list of
//! *blocks* such as tables, plots and forms. A [`Cell`] is one value with its unit.
//!
//! `maud` escapes all text, and nothing here bypasses that. In its templates, `p.caveat { … }` is
//! an element with a class, and `(value)` inserts a value. [`exact`] also marks the characters
//! that could hide or reorder text.
use maud::{Markup, html};
use node_explain::Rejection;
use node_explain::answer::{Answer, Block, Cell, Conclusion, Evidence, Form, Link, Panel, Tile, Tone};
use node_explain::format::{label, time, visible};
use proto::ZnodePath;
use proto::path::ancestors;

use super::plot::{plots, sparkline};
use super::table::table;
use super::text::{exact, exact_lines, prose};
use super::tree::tree;

/// Renders an answer. `user` names the caller, if that is an administrator.
pub(super) fn answer(answer: &Answer, user: Option<&str>) -> Markup {
    let source = &answer.source;
    let has_headline = answer.conclusion.as_ref().is_some_and(|found| found.headline.is_some());
    let command = shlex::try_join(answer.command.iter().map(String::as_str)).unwrap_or_default();
    let next_page = answer.next.as_ref().filter(|next| next.route != "znode" && next.route != "children");

    html! {
        h1 { @match &answer.path {
            Some(path) => (breadcrumbs(path)),
            None => (exact(&answer.title)),
        } }
        // Optional parts sit in permanent containers, so that a refresh keeps the focus.
        div {
            @if !has_headline {
                @if let Some(staleness) = source.old_state { p.stale role="alert" { (staleness) } }
            }
        }
        div.controls { @for control in &answer.controls { (block(control)) } }
        div { @if let Some(found) = &answer.conclusion { (conclusion(found)) } }
        div {
            // The headline already names the cause, and must stay the most prominent part.
            @if has_headline {
                @if let Some(staleness) = source.old_state { p.caveat { (staleness) } }
            }
            @for caveat in answer.caveats() { p.caveat { (exact(&caveat)) } }
        }
        @for part in &answer.blocks { (block(part)) }
        @if let Some(next) = next_page {
            p.links { (link("Next page", next)) }
        }
        footer data-costly[answer.is_costly] data-user=[user.map(visible)] data-ensemble=[&source.ensemble] {
            @if !command.is_empty() { code { "corral " (exact(&command)) } }
            span {
                "Member " (source.member) " at zxid " (source.zxid) ". "
                @match source.records_since {
                    Some(since) => { "Records since " (time(since)) "." }
                    None => { "Its recorder is off." }
                }
            }
        }
    }
}

/// Renders a rejection.
pub(super) fn rejection(rejection: &Rejection) -> Markup {
    let title = match rejection.status {
        400 => "Invalid request",
        401 | 403 => "No access",
        404 => "Not found",
        _ => "Request failed",
    };

    html! {
        h1 { (title) }
        section.conclusion.bad role="alert" { p.sentence { (prose(&rejection.text)) } }
    }
}

/// Renders a path in which each ancestor links to its znode.
fn breadcrumbs(path: &ZnodePath) -> Markup {
    let to = |path: &str| Link::to("znode").with("path", path);
    let mut parents: Vec<&str> = ancestors(path).filter(|parent| *parent != "/").collect();
    parents.reverse();

    html! { span.breadcrumbs {
        a href={ "#" (to("/").url()) } title="Root" { "/" }
        @for parent in parents {
            (link(parent.rsplit('/').next().unwrap_or_default(), &to(parent)))
            span { "/" }
        }
        (exact(path.name()))
    } }
}

fn conclusion(Conclusion { verdict, tone, headline, text, evidence, advice }: &Conclusion) -> Markup {
    // Drop the prefix that the headline or the label already shows, and facts that the text has.
    let text = text.strip_prefix(&format!("{}: ", headline.unwrap_or("Unknown"))).unwrap_or(text);
    let is_new =
        |fact: &&Evidence| !text.to_lowercase().contains(fact.text.to_lowercase().trim_end_matches('.'));
    let evidence = Vec::from_iter(evidence.iter().filter(|fact| headline.is_none() || is_new(fact)));
    html! {
        section class={ "conclusion " (class(*tone)) } {
            @if let Some(headline) = headline {
                p.headline role="status" { (headline) }
                p.sentence { (prose(text)) }
            } @else {
                p.sentence { span class={ "state " (class(*tone)) } { (label(verdict)) } " " (prose(text)) }
            }
            @if !evidence.is_empty() {
                ol.evidence { @for fact in evidence {
                    li {
                        @if let Some(at) = fact.time { time { (cell(&Cell::Time(at))) } }
                        span {
                            (prose(&fact.text)) @if fact.source() == "inferred" { " " small { "inferred" } }
                            @if let Some(session) = fact.session.and_then(|id| Cell::Session(id).link()) {
                                " " (link("session", &session))
                            }
                        }
                    }
                } }
            }
            @if !advice.is_empty() {
                h2 { "What to do" }
                @for text in advice { p { (prose(text)) } }
            }
        }
    }
}

fn block(block: &Block) -> Markup {
    html! { @match block {
        Block::Table(rows) => section { h2 { (label(rows.name)) } (table(rows)) },
        Block::Fields { name, fields } => section { h2 { (label(name)) }
            dl { @for (key, value) in fields { div { dt { (label(key)) } dd { (cell(value)) } } } }
        },
        Block::Code { name, text } => section { h2 { (label(name)) } (code(text)) },
        Block::Tiles(tiles) => dl.tiles { @for Tile { name, value, trend } in tiles {
            div { dt { (label(name)) }
                dd {
                    @if *value == Cell::Empty { "none" } @else { (value) }
                    @if !trend.is_empty() { (sparkline(name, trend)) }
                }
            }
        } },
        Block::Panel(parts) => (panel(parts)),
        Block::Tree(rows) => (tree(rows)),
        Block::Plots(all) => (plots(all)),
        Block::Links(links) => p.links { @for (text, to) in links { (link(text, to)) } },
        Block::Choices(links, present) => p.choices { @for (text, to) in links {
            a href={ "#" (to.url()) } aria-current=[(to == present).then_some("true")] { (text) }
        } },
        Block::Form(fields) => (form(fields)),
    } }
}

/// Renders blocks under one shared heading, so that tables and code get none of their own.
fn panel(Panel { name, controls, blocks }: &Panel) -> Markup {
    html! { section.panel {
        div.heading { h2 { (label(name)) } @for control in controls { (block(control)) } }
        @if blocks.is_empty() { p.caveat { "None." } }
        @for part in blocks { @match part {
            Block::Table(rows) => (table(rows)),
            Block::Code { text, .. } => (code(text)),
            Block::Fields { fields, .. } => { @for (_, note) in fields { p.caveat { (cell(note)) } } },
            other => (block(other)),
        } }
    } }
}

fn code(text: &str) -> Markup {
    // HTML parsers drop the first line feed of a `pre` element.
    html! { pre tabindex="0" { "\n" (exact_lines(text)) } }
}

/// Renders a value, with its link or colour.
pub(super) fn cell(cell: &Cell) -> Markup {
    html! { @match (cell, cell.link()) {
        (Cell::State(text, tone), _) => span class={ "state " (class(*tone)) } { (text) },
        (Cell::Time(_), _) => { (cell) " " small { "UTC" } },
        (Cell::Empty, _) => span.none { (cell) },
        (_, Some(to)) => (link(&cell.to_string(), &to)),
        (_, None) => (exact(&cell.to_string())),
    } }
}

fn form(Form { method, target, fields, button }: &Form) -> Markup {
    html! {
        form data-method=(method) data-target=(target.url()) {
            @for (name, text, value) in fields {
                label.wide[*name == "data"] { (text)
                    // HTML parsers drop the first line feed of a text area.
                    @if *name == "data" { textarea name=(name) rows="16" spellcheck="false" { "\n" (value) } }
                    @else { input name=(name) value=(value) autocomplete="off" spellcheck="false"; }
                }
            }
            button.danger[*method == "DELETE"] { (exact(button)) }
            output {}
        }
    }
}

fn link(text: &str, to: &Link) -> Markup {
    html! { a href={ "#" (to.url()) } { (exact(text)) } }
}

const fn class(tone: Tone) -> &'static str {
    match tone {
        Tone::Good => "good",
        Tone::Neutral => "neutral",
        Tone::Warning => "warning",
        Tone::Bad => "bad",
    }
}
