//! Carries messages between members: the connections, client and server of the peer protocol.
//!
//! Members talk to each other over gRPC. Each serves three services of `proto/peer.proto`: `Raft`
//! for openraft's messages, `Ensemble` for Corral's own, such as forwarded writes, and
//! `Recollection` for callers that may not know the cluster id yet. [`Peers`] is the client side,
//! and [`server`] answers. The questions of a starting member are sent by
//! [`bootstrap`](crate::bootstrap), and their answers are built in [`log_state_reply`].
//!
//! A member has up to four [`connections`] to each peer, so that a large message cannot delay an
//! urgent one: for heartbeats, votes and queries, for log entries, for snapshots, and for
//! proposals. The [`transport`] is HTTP/2 over TCP, or `simulated` in the simulation.
//!
//! # One entry, from the leader to a follower
//!
//! 1. openraft asks the [`client`] for a stream to the follower. If there is no connection, the
//!    [`resolver`] looks the host up, [`tcp_connector`] connects, and the [`handshake`] adds TLS or
//!    a proof of the secret, if one is configured.
//! 2. The call carries the [`identity`] of both members. The follower checks it before any handler
//!    runs.
//! 3. [`message`] encodes each append request. The leader sends it without waiting for the replies
//!    to earlier ones.
//! 4. The follower merges the requests that have queued up ([`coalesce`]) and passes them to
//!    openraft ([`append_pipeline`]), which answers when the entries are on disk.
//! 5. The leader notes the reply in [`replication_progress`] and passes it to openraft.
//!
//! With three voters, the leader also announces its own fsync in that stream, and the follower
//! [commits the entry](crate::election::early_commit) without waiting for an answer to its reply.
//!
//! If the follower needs entries that are purged, the stream ends with an error, and openraft sends
//! a snapshot ([`receive_snapshot`]). Meanwhile [`log_holds`] keeps the entries after the snapshot.
//!
//! # An address proves nothing
//!
//! A stale name may lead to another member, to another ensemble, or to a machine that was replaced.
//! Its answers must not count toward a quorum. So [`identity`] checks member ids, cluster id,
//! feature level, incarnations and processes. [`reopen`] replaces a connection that leads to the
//! wrong party or to nobody, and [`keep_alive`] ends the streams on it. [`fence`] ends calls in
//! flight when another machine takes over the peer's id.
//!
//! Even the right member may have been restored from a copy, which [`divergence_check`] detects.
//! This member may be such a copy too, which the commit probe in [`recovery`](crate::recovery)
//! detects.
//!
//! # Signs of life
//!
//! [`heartbeats`] wait for no disk on either side. Most of them travel in a [`call_stream`],
//! whose end tells a follower that the leader may have died. [`round_trip`] measures the distance
//! to each peer, from which the election timeouts are derived, and [`failed_calls`] finds one-way
//! links.

mod append_pipeline;
mod call_stream;
mod client;
mod coalesce;
pub(crate) mod connection_failure;
mod connections;
mod divergence_check;
mod failed_calls;
mod fence;
mod handshake;
mod heartbeat_times;
mod heartbeats;
pub(crate) mod identity;
pub(crate) mod inspect;
mod keep_alive;
mod log_holds;
pub(crate) mod log_state_reply;
mod measured_connection;
mod message;
mod moves;
mod receive_snapshot;
mod reopen;
mod replication_progress;
mod resolver;
mod round_trip;
mod server;
#[cfg(any(test, feature = "simulation"))]
pub(crate) mod simulated;
mod tcp_connector;
mod transport;
pub(crate) mod warm_up;

pub(crate) use connections::Peers;
pub use handshake::{AcceptedPeer, PeerHandshake, PeerStream};
pub(crate) use heartbeats::send as send_heartbeats;
pub(crate) use message::decode_overdue;
pub(crate) use moves::follow as follow_moves;
pub(crate) use round_trip::measure as measure_round_trips;
pub(crate) use server::{PeerServiceParts, services};
pub(crate) use transport::{TcpTransport, Transport};
