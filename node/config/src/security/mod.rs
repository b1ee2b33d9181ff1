//! Reads the keys for TLS, for authentication between members, and for the audit log.

pub(super) mod admin;
pub(super) mod audit;
pub(super) mod clients;
pub(super) mod peers;
pub(super) mod tls;
