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
pub(super) mod topic;

use topic::Topic;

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
