//! Writes `docs/reference/keys.md` from the lists of keys, and checks that the page is up to date.
use std::collections::BTreeMap;
use std::path::Path;

use super::KeySupport::{Converted, Ignored, Rejected, Supported, TrueRejected};
use super::supported::TOPICS;
use super::supported::topic::{Row, Topic};
use super::unsupported;

const HEAD: &str = "\
# Configuration keys

These are the keys of `zoo.cfg`. [Configuration](configuration.md) describes the syntax, and the
other places where a key can be set. `make bless` writes this page from `node/config/src/keys`.

* A name that ends with `*` stands for all names that begin in this way. An exact name in another
  row takes precedence.
* If a key has two spellings and both are set, the first in its row counts.
";

#[test]
fn documentation_lists_every_key() {
    let sections: String = TOPICS.iter().map(supported_section).collect();
    let text = [HEAD, &sections, &unsupported_section()].concat();
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/keys.md");

    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&page, &text).expect("docs/reference/keys.md is writable");
    }

    let current = std::fs::read_to_string(page).expect("docs/reference/keys.md exists");
    assert!(current == text, "docs/reference/keys.md is out of date: run `make bless`");
}

fn supported_section(topic: &Topic) -> String {
    let mut text = format!("\n## {}\n\n", topic.title);
    if let Some(introduction) = topic.introduction {
        text += &format!("{introduction}\n\n");
    }

    text += "| key | default | meaning |\n|---|---|---|\n";
    for Row { names, default, meaning } in topic.rows {
        assert!(!default.is_empty() && !meaning.is_empty(), "{names:?} needs a default and a meaning");
        text += &format!("| {} | {default} | {meaning} |\n", list(names));
    }
    text
}

/// Keys with the same effect and the same reason share a row.
fn unsupported_section() -> String {
    let mut rows: BTreeMap<(&str, String), Vec<&str>> = BTreeMap::new();
    for &(name, support) in unsupported::KEYS {
        let effect_and_reason = match support {
            Supported => panic!("`{name}` needs a row in `supported`"),
            Converted(key) => ("converted", format!("sets `{key}`, unless that is set too")),
            Ignored(reason) => ("ignored", reason.to_owned()),
            TrueRejected(reason) => ("`true` is rejected", reason.to_owned()),
            Rejected(reason) => ("rejected", reason.to_owned()),
        };
        rows.entry(effect_and_reason).or_default().push(name);
    }

    let mut text = "\n## Ignored, converted and rejected keys\n\n".to_owned();
    text.push_str("A `*` stands for all keys with this prefix that have no row of their own.\n\n");
    text += "| keys | effect | reason |\n|---|---|---|\n";
    for ((effect, reason), names) in rows {
        text += &format!("| {} | {effect} | {reason} |\n", list(&names));
    }
    text
}

fn list(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}
