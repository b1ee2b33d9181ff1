//! Renders text so that two different texts look different.
//!
//! A character that a browser would drop, merge or show as an ordinary space is marked, and so is
//! each escape. A stored line feed therefore differs from the two characters `\n`.
use maud::{Markup, html};
use node_explain::format::visible;

/// Renders a name or a sentence.
pub(super) fn exact(text: &str) -> Markup {
    marked(text, |before, c, after| match c {
        ' ' => [before, after].iter().any(|next| next.is_none_or(|next| next == ' ')).then(|| c.to_string()),
        _ => escape(c),
    })
}

/// Renders data for a `pre` element, which keeps line feeds and inner spaces by itself.
pub(super) fn exact_lines(text: &str) -> Markup {
    marked(text, |_, c, after| match c {
        ' ' => after.is_none_or(|next| next == '\n').then(|| c.to_string()),
        '\t' => Some(c.to_string()),
        '\n' if after.is_some() => None,
        _ => escape(c),
    })
}

/// Renders a sentence, with words between backticks as code. Backticks inside a path stay text.
pub(super) fn prose(text: &str) -> Markup {
    // With the added space, a sentence may begin with code.
    html! { @for (at, part) in format!(" {text}").split(" `").enumerate() {
        @match part.split_once('`') {
            _ if at == 0 => (exact(part.strip_prefix(' ').unwrap_or(part))),
            Some((code, rest)) => {
                @if at > 1 || !text.starts_with('`') { " " }
                code { (exact(code)) }
                @match rest.strip_prefix(' ') { Some(rest) => { " " (exact(rest)) }, None => (exact(rest)) }
            },
            None => { " `" (exact(part)) },
        }
    } }
}

fn escape(c: char) -> Option<String> {
    let is_hidden = !c.is_ascii_graphic() && (c.is_whitespace() || visible(&c.to_string()) != c.to_string());
    is_hidden.then(|| c.escape_default().to_string())
}

/// `mark` gets each character with its neighbours, and returns what stands in its place.
fn marked(text: &str, mark: impl Fn(Option<char>, char, Option<char>) -> Option<String>) -> Markup {
    html! { @for (at, c) in text.char_indices() {
        @match mark(text[..at].chars().next_back(), c, text[at + c.len_utf8()..].chars().next()) {
            Some(shown) => mark { (shown) },
            None => (c),
        }
    } }
}
