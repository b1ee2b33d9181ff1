//! Validates and splits znode paths.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;

use arcstr::ArcStr;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Code;

/// A valid path: absolute, without forbidden characters and without an empty, `.` or `..` component
/// (`proto/protocol.md`, "Validation"). It is one pointer wide, because a tree holds millions, and
/// a clone copies no bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ZnodePath(ArcStr);

impl ZnodePath {
    /// Validates a path.
    ///
    /// # Errors
    /// [`Code::BadArguments`] if it is not valid.
    pub fn parse(path: &str) -> Result<Self, Code> {
        if is_valid(path) { Ok(Self(path.into())) } else { Err(Code::BadArguments) }
    }

    /// Creates the path of a sequential znode: `stem` followed by the parent's counter, which is
    /// ten characters wide including a minus sign. `stem` may end in a slash, because only the
    /// result must be valid.
    ///
    /// # Errors
    /// [`Code::BadArguments`] if the result is not valid.
    pub fn with_sequence(stem: &str, counter: i32) -> Result<Self, Code> {
        Self::parse(&format!("{stem}{counter:010}"))
    }

    /// Returns `/`.
    pub fn root() -> Self {
        Self("/".into())
    }

    /// Returns the path as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the parent's path, or `None` for the root.
    pub fn parent(&self) -> Option<&str> {
        parent(&self.0)
    }

    /// Returns the last component, which is empty for the root.
    pub fn name(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or_default()
    }
}

/// Returns the parent of a path: everything before its last slash. `None` for `/`, and for text
/// without a slash.
pub fn parent(path: &str) -> Option<&str> {
    // A backward scan over bytes is faster than `rfind`, because names are short.
    match path.bytes().rposition(|byte| byte == b'/')? {
        _ if path == "/" => None,
        0 => Some("/"),
        slash => Some(&path[..slash]),
    }
}

/// Returns all ancestors of a path, from the parent to the root.
pub fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(parent(path), |path| parent(path))
}

/// Returns whether `path` is `root`, or one of its descendants.
pub fn is_within(path: &str, root: &str) -> bool {
    root == "/" || path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns how many levels `path` is below `root`: 0 for the root itself, and 1 for a child. `None`
/// if it is not [within](is_within) the root.
pub fn depth_below(path: &str, root: &str) -> Option<usize> {
    let levels = |rest: &str| rest.bytes().filter(|byte| *byte == b'/').count();
    match root {
        _ if path == root => Some(0),
        "/" => Some(levels(path)),
        _ => path.strip_prefix(root).filter(|rest| rest.starts_with('/')).map(levels),
    }
}

/// The counter at the end of a sequential name.
pub fn sequence_number(name: &str) -> Option<u64> {
    let digits = name.get(name.len().checked_sub(10)?..)?;
    digits.bytes().all(|digit| digit.is_ascii_digit()).then(|| digits.parse().ok())?
}

fn is_valid(path: &str) -> bool {
    if path == "/" {
        return true;
    }
    let Some(rest) = path.strip_prefix('/') else { return false };

    let is_plain = rest.bytes().fold(true, |so_far, byte| so_far & matches!(byte, b' '..=b'~'));
    let has_valid_characters = is_plain || !rest.chars().any(is_forbidden);
    let mut components = rest.as_bytes().split(|byte| *byte == b'/');
    has_valid_characters && components.all(|component| !matches!(component, b"" | b"." | b".."))
}

/// Whether no path may contain this character. That includes everything above U+FFFF, which Java
/// sees as surrogates.
fn is_forbidden(c: char) -> bool {
    matches!(u32::from(c), 0..=0x1f | 0x7f..=0x9f | 0xd800..=0xf8ff | 0xfff0..)
}

impl Deref for ZnodePath {
    type Target = str;
    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for ZnodePath {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl Serialize for ZnodePath {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for ZnodePath {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).map_err(|_| serde::de::Error::custom("invalid path"))
    }
}

impl fmt::Debug for ZnodePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

impl fmt::Display for ZnodePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(path: &str, legal: bool) {
        assert_eq!(ZnodePath::parse(path).is_ok(), legal, "{path:?}");
    }

    #[test]
    fn accepts_valid_paths() {
        for path in ["/", "/a", "/a/b", "/a.b", "/...", "/..a", "/å/ü", "/a b", "/\u{ffef}"] {
            check(path, true);
        }
    }

    #[test]
    fn rejects_invalid_paths() {
        for path in [
            "",
            "a",
            "a/b",
            "//",
            "/a/",
            "/a//b",
            "/.",
            "/..",
            "/a/.",
            "/a/../b",
            "/\0",
            "/\u{1}",
            "/\u{1f}",
            "/\u{7f}",
            "/\u{9f}",
            "/\u{e000}",
            "/\u{f8ff}",
            "/\u{fff0}",
            "/\u{fffd}",
            "/\u{1f980}",
        ] {
            check(path, false);
        }
    }

    #[test]
    fn sequential_suffix_has_ten_characters() {
        assert_eq!(ZnodePath::with_sequence("/locks/n_", 7).unwrap().as_str(), "/locks/n_0000000007");
        assert_eq!(ZnodePath::with_sequence("/a/", 12).unwrap().as_str(), "/a/0000000012");
        assert_eq!(ZnodePath::with_sequence("/a/", i32::MIN).unwrap().as_str(), "/a/-2147483648");
        assert_eq!(ZnodePath::with_sequence("/a/", -5).unwrap().as_str(), "/a/-000000005");
    }

    #[test]
    fn splits_parents_ancestors_and_names() {
        assert_eq!(parent("/"), None);
        assert_eq!(parent("a"), None);
        assert_eq!(parent("/a"), Some("/"));
        assert_eq!(parent("/a/b"), Some("/a"));
        assert_eq!(ZnodePath::parse("/a/b").unwrap().name(), "b");
        assert_eq!(ancestors("/a/b/c").collect::<Vec<_>>(), ["/a/b", "/a", "/"]);
    }
}
