//! Carries messages between members: connections, the client and server of the peer protocol.

mod client;
mod coalesce;
mod connections;
mod data_probe;
mod fence;
mod handshake;
mod identity;
mod log_holds;
mod message;
mod receive_snapshot;
mod reopen;
mod replication_progress;
mod resolver;
mod revocable;
mod round_trip;
mod server;
#[cfg(any(test, simulation))]
pub(crate) mod simulated;
mod tcp_connector;
mod transport;

pub(crate) use connections::Peers;
pub(crate) use data_probe::has_data;
pub use handshake::{AcceptedPeer, HostNames, PeerHandshake, PeerStream};
pub(crate) use round_trip::measure as measure_round_trips;
pub(crate) use server::{PeerServiceParts, services};
pub(crate) use transport::{TcpTransport, Transport};
