//! Checks that documents and comments refer to commands and sections that exist.

use std::collections::BTreeSet;

/// The protocol sections that comments cite. A citation is the document, a comma, and quoted
/// headings.
pub(crate) fn sections(text: &str) -> Vec<String> {
    let comments = text.lines().map(str::trim).filter(|line| line.starts_with("//"));
    let comments = comments.map(|line| line.trim_start_matches(['/', '!']).trim());
    let text = comments.collect::<Vec<_>>().join(" ");

    let named = text.split("`proto/protocol.md`, ").skip(1).filter(|rest| rest.starts_with('"'));
    let until_end = named.map(|rest| rest.split([')', ':', '.']).next().unwrap_or_default().to_owned());
    until_end
        .flat_map(|named| named.split('"').skip(1).step_by(2).map(str::to_owned).collect::<Vec<_>>())
        .collect()
}

/// The targets that a Makefile defines.
pub(crate) fn make_targets(makefile: &str) -> BTreeSet<String> {
    let target = |line: &str| {
        let (name, rest) = line.split_once(':')?;
        let plain = !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        (plain && !rest.starts_with('=')).then(|| name.to_owned())
    };

    makefile.lines().filter_map(target).collect()
}

/// The targets in `make target`, in backticks or at the start of a command.
pub(crate) fn make_commands(document: &str) -> BTreeSet<String> {
    let mut commands = BTreeSet::new();
    for (start, _) in document.match_indices("make ") {
        let before = document[..start].chars().next_back();
        if matches!(before, None | Some('`' | '\n' | '&' | ';')) || document[..start].ends_with("&& ") {
            let rest = &document[start + 5..];
            let name: String = rest.chars().take_while(|c| c.is_ascii_lowercase() || *c == '-').collect();
            if !name.is_empty() {
                commands.insert(name);
            }
        }
    }
    commands
}

#[test]
fn cited_sections_are_found() {
    let comment = "/// As it should be (`proto/protocol.md`,\n/// \"A b\" and \"C\"). \"No\".\n// `proto/protocol.md`, \"D\": x";
    assert_eq!(sections(comment), ["A b", "C", "D"]);
}

#[test]
fn make_commands_are_found() {
    let targets = make_targets("A = b\nB := c\n.PHONY: x\nrun: build ## words\n\t@echo it: works\nci-run:\n");
    assert_eq!(targets, ["ci-run", "run"].map(str::to_owned).into());
    let document = "Type `make run` or\n```sh\nmake test\ncd x && make up\n```\nto make sense.";
    assert_eq!(make_commands(document), ["run", "test", "up"].map(str::to_owned).into());
}
