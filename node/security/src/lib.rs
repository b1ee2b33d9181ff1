//! Protects a member: TLS on all ports, the logins of clients and members, and the audit log.
//!
//! This crate knows nothing of connections or sessions. Callers pass in bytes and get identities.
//!
//! * [`tls`] reads key stores in Java's formats, verifies certificates by ZooKeeper's rules, and
//!   reloads both when their files change.
//! * [`auth`] turns credentials into the identities that ACLs name: `digest`, `x509`, and SASL with
//!   a password or a Kerberos ticket. It also authenticates members by a shared secret.
//! * [`audit`] records who has written what, in ZooKeeper's format.
//!
//! ACLs themselves are checked by the state machine, because all members must agree on the outcome.

pub mod audit;
pub mod auth;
pub mod tls;
