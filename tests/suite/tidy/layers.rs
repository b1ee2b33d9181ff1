//! Checks that modules import only from lower layers, and crates only from allowed crates.
//!
//! "Layers" in `ARCHITECTURE.md` lists the top-level modules of each crate, lowest layer first. The
//! checks search the source text for paths such as `crate::module`, without parsing it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::source::{only_code, rust_files};

/// Layers of a crate, lowest first. Each is a list of modules.
pub(crate) type Layers = Vec<Vec<String>>;

/// Reads the lines `crate: a b · c · d` of the code block below the heading "Layers".
pub(crate) fn parse_layers(markdown: &str) -> Result<BTreeMap<String, Layers>, String> {
    let (_, section) =
        markdown.split_once("\n## Layers\n").ok_or("ARCHITECTURE.md has no heading \"Layers\"")?;
    let block = section.split("\n```").nth(1).ok_or("no code block below \"Layers\"")?;

    let mut crates = BTreeMap::new();
    // The first line is the language of the code block.
    for line in block.lines().skip(1).filter(|line| !line.trim().is_empty()) {
        let (name, layers) =
            line.split_once(':').ok_or_else(|| format!("invalid line below \"Layers\": `{line}`"))?;
        let layer = |layer: &str| layer.split_whitespace().map(str::to_owned).collect();
        let before = crates.insert(name.trim().to_owned(), layers.split('·').map(layer).collect());
        if before.is_some() {
            return Err(format!("two lines for `{name}`"));
        }
    }
    Ok(crates)
}

/// Top-level modules of the crate in `src`, without its roots.
pub(crate) fn modules(src: &Path) -> BTreeSet<String> {
    rust_files(src)
        .iter()
        .map(|file| own_module(file.strip_prefix(src).unwrap()))
        .filter(|name| !is_root(name))
        .collect()
}

fn is_root(module: &str) -> bool {
    ["lib", "main", "bin"].contains(&module)
}

/// The top-level module of a file. The path is relative to `src`.
fn own_module(file: &Path) -> String {
    let first = file.iter().next().map(|part| part.to_string_lossy().into_owned()).unwrap_or_default();
    first.trim_end_matches(".rs").to_owned()
}

/// Modules without a layer, and layers without a module.
pub(crate) fn unlisted(layers: &Layers, modules: &BTreeSet<String>) -> Vec<String> {
    let listed: BTreeSet<String> = layers.iter().flatten().filter(|name| !is_root(name)).cloned().collect();
    let missing =
        modules.difference(&listed).map(|name| format!("module `{name}` has no layer in ARCHITECTURE.md"));
    let stale = listed
        .difference(modules)
        .map(|name| format!("ARCHITECTURE.md gives a layer to `{name}`, which is gone"));
    missing.chain(stale).collect()
}

/// The items that a crate re-exports at its root, with their modules.
pub(crate) fn re_exports(lib: &str) -> BTreeMap<String, String> {
    let code = only_code(lib);
    let mut found = BTreeMap::new();
    for statement in code.split("use ").skip(1) {
        let statement = statement.split(';').next().unwrap_or_default();
        let path = statement.trim().trim_start_matches("crate::").trim_start_matches("self::");
        let Some((module, items)) = path.split_once("::") else { continue };
        for item in items.trim_matches(['{', '}']).split(',') {
            let name = item.rsplit([' ', ':']).next().unwrap_or_default().trim_matches(['{', '}']);
            found.insert(name.to_owned(), module.trim().to_owned());
        }
    }
    found
}

/// Imports from the same layer or from a higher one.
pub(crate) fn upward_imports(
    file: &Path,
    code: &str,
    layers: &Layers,
    re_exports: &BTreeMap<String, String>,
) -> Vec<String> {
    let own = own_module(file);
    // The root may import everything.
    if is_root(&own) {
        return Vec::new();
    }

    let layer_index = |module: &str| layers.iter().position(|layer| layer.iter().any(|name| name == module));
    let Some(own_layer_index) = layer_index(&own) else { return Vec::new() };
    let mut targets = first_names(&only_code(code), "crate::");
    // `super` in a top-level module is the crate.
    let is_top =
        file.components().count() == 1 || (file.components().count() == 2 && file.ends_with("mod.rs"));
    let up = if is_top { "super::" } else { "super::super::" };
    targets.extend(first_names(&only_code(code), up));

    let mut violations = BTreeSet::new();
    for target in targets {
        let module = re_exports.get(&target).unwrap_or(&target);
        match layer_index(module) {
            Some(index) if *module != own && index >= own_layer_index => {
                violations.insert(format!("`{own}` imports from `{module}`, which is not in a lower layer"));
            }
            _ => {}
        }
    }
    violations.into_iter().collect()
}

/// The first names after `prefix`: `crate::{a::B, c}` contains `a` and `c`.
fn first_names(code: &str, prefix: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (start, _) in code.match_indices(prefix) {
        // Skip `supercrate::` and `super::super::`.
        let before = code[..start].chars().next_back();
        if before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == ':') {
            continue;
        }
        let rest = &code[start + prefix.len()..];
        match rest.strip_prefix('{') {
            None => drop(names.insert(identifier(rest))),
            Some(group) => {
                let mut depth = 0;
                let mut is_at_item_start = true;
                for (index, c) in group.char_indices() {
                    match c {
                        '{' => depth += 1,
                        '}' if depth == 0 => break,
                        '}' => depth -= 1,
                        ',' if depth == 0 => is_at_item_start = true,
                        c if is_at_item_start && depth == 0 && !c.is_whitespace() => {
                            names.insert(identifier(&group[index..]));
                            is_at_item_start = false;
                        }
                        _ => {}
                    }
                }
            }
        }
    }
    names
}

fn identifier(text: &str) -> String {
    text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

/// Whether the code uses this crate, in a path or in a `use` of its own.
pub(crate) fn names_crate(code: &str, krate: &str) -> bool {
    code.match_indices(krate).any(|(start, _)| {
        let before = &code[..start];
        let after = &code[start + krate.len()..];
        let begins = !before.ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == ':');
        let path = after.starts_with("::") || (before.ends_with("use ") && after.starts_with(';'));
        begins && path
    })
}

/// The crates that a manifest depends on, without those for tests.
pub(crate) fn dependencies(manifest: &str) -> BTreeSet<String> {
    let mut in_dependencies = false;
    let mut names = BTreeSet::new();
    for line in manifest.lines().map(str::trim) {
        if line.starts_with('[') {
            in_dependencies = line == "[dependencies]";
            if let Some(name) = line.strip_prefix("[dependencies.") {
                names.insert(name.trim_end_matches(']').to_owned());
            }
        } else if in_dependencies && let Some((name, _)) = line.split_once(['.', '=', ' ']) {
            names.insert(name.to_owned());
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENT: &str =
        "# A\n\n## Layers\n\nText.\n\n```text\ndemo: log state · apply · server\nother: all\n```\n";

    #[track_caller]
    fn check(file: &str, code: &str, expected: &[&str]) {
        let layers = &parse_layers(DOCUMENT).unwrap()["demo"];
        let re_exports = re_exports(
            "mod server;\npub use server::{Listener, tcp::Socket as Stream};\npub use state::Store;\n",
        );
        let found = upward_imports(Path::new(file), code, layers, &re_exports);
        let named: Vec<&str> = found.iter().filter_map(|line| line.split('`').nth(3)).collect();
        assert_eq!(named, expected, "{file}: {code}");
    }

    #[test]
    fn import_from_a_higher_layer_is_found() {
        check("apply.rs", "use crate::log::Entry;", &[]);
        check("apply.rs", "use crate::{log::{Entry, server}, state};", &[]);
        check("apply.rs", "use crate::server::Listener;", &["server"]);
        check("apply.rs", "use crate::{\n    log::Entry,\n    server,\n};", &["server"]);
        check("apply.rs", "let x = crate::server::start();", &["server"]);
        check("apply.rs", "use crate::Listener;", &["server"]);
        check("apply.rs", "use crate::Stream;", &["server"]);
        check("apply.rs", "use crate::Store;", &[]);
        check("apply.rs", "// crate::server\n/// [`crate::server`]\nlet x = \"crate::server\";", &[]);
        check("apply/batch.rs", "use crate::apply::Batch;\nuse crate::server::Listener;", &["server"]);
    }

    #[test]
    fn import_from_the_same_layer_or_by_super_is_found() {
        check("log.rs", "use crate::state::Store;", &["state"]);
        check("apply.rs", "use super::server::Listener;", &["server"]);
        check("apply/mod.rs", "use super::server::Listener;", &["server"]);
        check("apply/batch.rs", "use super::server::Listener;", &[]);
        check("apply/batch.rs", "use super::super::server::Listener;", &["server"]);
        check("lib.rs", "use crate::server::Listener;", &[]);
    }

    #[test]
    fn modules_and_layers_must_match() {
        let layers = &parse_layers(DOCUMENT).unwrap()["demo"];
        let modules = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        assert_eq!(unlisted(layers, &modules(&["log", "state", "apply", "server"])), Vec::<String>::new());
        assert_eq!(unlisted(layers, &modules(&["log", "state", "apply", "server", "client"])).len(), 1);
        assert_eq!(unlisted(layers, &modules(&["log", "state", "apply"])).len(), 1);
        assert!(parse_layers("# no such heading").is_err());
        assert!(parse_layers("\n## Layers\n\nno block").is_err());
        assert!(parse_layers("\n## Layers\n\n```text\nnot a line\n```\n").is_err());
    }

    #[test]
    fn forbidden_crate_is_found() {
        for code in ["use tokio::task;", "tokio::spawn(x)", "use tokio;", "(tokio::x)"] {
            assert!(names_crate(code, "tokio"), "{code}");
        }
        for code in ["crate::tokio::x", "let tokio = 1;", "my_tokio::x", "tokio_util::x"] {
            assert!(!names_crate(code, "tokio"), "{code}");
        }
        let manifest =
            "[dependencies]\ntokio.workspace = true\nbytes = \"1\"\n[dev-dependencies]\nrand = \"1\"\n";
        assert_eq!(dependencies(manifest), ["bytes", "tokio"].map(str::to_owned).into());
    }
}
