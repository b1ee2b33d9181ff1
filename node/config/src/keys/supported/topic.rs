//! Defines the tables in which the supported keys are listed.

/// A section of `docs/reference/keys.md`.
#[cfg_attr(not(test), expect(dead_code, reason = "only the test that writes the page reads the texts"))]
pub(in crate::keys) struct Topic {
    /// The heading. Other pages link to it.
    pub(in crate::keys) title: &'static str,
    /// A paragraph before the table.
    pub(in crate::keys) introduction: Option<&'static str>,
    /// The rows of the table.
    pub(in crate::keys) rows: &'static [Row],
}

/// The description of a key.
#[cfg_attr(not(test), expect(dead_code, reason = "only the test that writes the page reads the texts"))]
pub(in crate::keys) struct Row {
    /// The key, and its second spelling or its counterpart below `ssl.quorum`.
    pub(in crate::keys) names: &'static [&'static str],
    /// The default, for documentation only. The code that reads the key sets the actual value.
    pub(in crate::keys) default: &'static str,
    /// What the key does.
    pub(in crate::keys) meaning: &'static str,
}

pub(super) const fn row(names: &'static [&'static str], default: &'static str, meaning: &'static str) -> Row {
    Row { names, default, meaning }
}
