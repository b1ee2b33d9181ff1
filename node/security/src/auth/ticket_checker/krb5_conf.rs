//! Corrects a `krb5.conf` that Java accepts, but that MIT's Kerberos library misreads.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use node_config::decode_text;
use rustix::fs::{MemfdFlags, memfd_create};

/// Returns a corrected copy in memory, for the child process to inherit. Returns `None` if the file
/// needs no correction.
pub(super) fn corrected_copy(file: &Path) -> Option<File> {
    let text = corrected(&std::fs::read(file).ok()?)?;
    let mut copy = File::from(memfd_create("krb5.conf", MemfdFlags::empty()).ok()?);
    copy.write_all(text.as_bytes()).ok().map(|()| copy)
}

/// Decodes the file, and removes indentation and settings without a value. MIT's parser skips a
/// first section that does not begin its line, and takes an empty value for the start of a group.
/// Returns `None` if no such problem occurs.
fn corrected(bytes: &[u8]) -> Option<String> {
    let text = decode_text(bytes);
    let mut lines = text.lines().peekable();
    let mut result = String::new();
    let mut has_changed = text.as_bytes() != bytes;

    while let Some(line) = lines.next() {
        let bare = line.trim_start_matches([' ', '\t']);
        let has_no_value = bare.split_once('=').is_some_and(|(_, value)| value.trim().is_empty());
        let is_empty = has_no_value && !lines.peek().is_some_and(|next| next.trim_start().starts_with('{'));
        let is_indented = bare != line;
        let is_header = bare.starts_with('[') || bare.starts_with("include");

        // Java accepts both forms, but MIT's parser misreads them.
        has_changed |= is_empty || (is_indented && is_header);
        result.extend([if is_empty { "" } else { bare }, "\n"]);
    }

    has_changed.then_some(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_the_library_misreads_cause_a_copy() {
        assert_eq!(corrected(b"[realms]\n A =\n {\n  kdc = a\n }\n"), None);
        assert_eq!(corrected(b"  [a]\r\n  b = c\r\n").as_deref(), Some("[a]\nb = c\n"));
        assert_eq!(corrected(b"\xef\xbb\xbf[a]").as_deref(), Some("[a]\n"));
        assert_eq!(corrected(b"[a]\nadmin_server = \nb = c").as_deref(), Some("[a]\n\nb = c\n"));
    }
}
