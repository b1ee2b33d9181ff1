//! Serves client connections.
//!
//! The listener accepts a socket, and the handshake opens or attaches the session. Then one loop
//! turns requests into proposals and reads, and sends replies and events.

mod accept;
mod catch_up;
mod client_state;
mod close;
mod connection;
mod delivery_ack;
mod encode;
mod handshake;
mod listener;
mod pipeline;
mod read;
mod refusal_log;
mod request_permits;
mod stream;
mod tls_handshake;
mod wait;

#[cfg(simulation)]
pub(crate) use listener::serve_stream;
pub(crate) use listener::{ClientListener, connections_max};
