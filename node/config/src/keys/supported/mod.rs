//! Lists the supported keys by topic, each with its default and its meaning.
//!
//! The server accepts a key only if it has a row here, so every supported key is documented. The
//! texts are Markdown, and their links are relative to `docs/reference/`.

mod authentication;
mod clients;
mod ensemble;
mod monitoring;
mod throttling;
mod tls;

/// All topics, in the order of `docs/reference/keys.md`.
pub(super) const TOPICS: &[Topic] = &[
    ensemble::MEMBERS,
    ensemble::TIMEOUTS,
    ensemble::STORAGE,
    clients::CONNECTIONS,
    clients::ZNODES,
    throttling::REQUESTS,
    throttling::CONNECTIONS,
    authentication::SCHEMES,
    authentication::SASL,
    tls::CLIENTS,
    tls::MEMBERS,
    tls::CERTIFICATES,
    monitoring::ADMIN_SERVER,
    monitoring::METRICS,
    monitoring::AUDIT_LOG,
];

/// A section of `docs/reference/keys.md`.
#[cfg_attr(not(test), expect(dead_code, reason = "only the test that writes the page reads the texts"))]
pub(super) struct Topic {
    /// The heading. Other pages link to it.
    pub(super) title: &'static str,
    /// A paragraph before the table.
    pub(super) introduction: Option<&'static str>,
    /// The rows of the table.
    pub(super) rows: &'static [Row],
}

/// The description of a key.
#[cfg_attr(not(test), expect(dead_code, reason = "only the test that writes the page reads the texts"))]
pub(super) struct Row {
    /// The key, and its second spelling or its counterpart below `ssl.quorum`.
    pub(super) names: &'static [&'static str],
    /// The default, for documentation only. The code that reads the key sets the actual value.
    pub(super) default: &'static str,
    /// What the key does.
    pub(super) meaning: &'static str,
}

const fn row(names: &'static [&'static str], default: &'static str, meaning: &'static str) -> Row {
    Row { names, default, meaning }
}
