//! Serves client connections, from the accepted socket to the last reply.
//!
//! Each connection is one task. A client expects its replies in the order of its requests, and a
//! watch event before any reply that shows the change. Two structures keep these orders:
//!
//! * The [`pipeline`] decides when a request may start. Writes follow each other into the log
//!   without waiting, and a read waits until the requests before it are answered. If a write
//!   follows it, the read is *interleaved*: apply answers it between the two writes.
//! * The [`Mailbox`](crate::session::mailbox::Mailbox) holds all replies for the client. The
//!   connection adds replies to reads, and [`crate::apply_listener`] adds replies to writes and the
//!   events of one-shot watches. Both hold the replica's lock meanwhile, so the mailbox has the
//!   order of the log. The [events](crate::events) of persistent watches are merged in by zxid.
//!
//! # One connection
//!
//! 1. [`listener`] accepts the socket within the connection limits, and [`tls_handshake`] secures
//!    it if the client uses TLS. From here on it is a [`stream`]. If its first four bytes are a
//!    four-letter word, the handler that the server has supplied answers it. The port selects the
//!    dialect of the protocol: ZooKeeper's, or on its own port that of Keeper, ClickHouse's
//!    replacement for ZooKeeper, which has additional requests.
//! 2. [`accept`] reads the connect request. [`handshake`] proposes to open a new session, or to
//!    *attach* an existing one, which moves it to this connection. It waits until this member has
//!    applied that entry. If the log is slow, [`revalidation`] asks the leader to confirm that the
//!    session is alive, so that the connect response can be sent before the attach is applied.
//!    Meanwhile [`attach_wait`] answers requests that need no log. The connection now has a
//!    [`client_state`], with the identities and the watches of its client.
//! 3. [`connection`] runs the loop. Each pass decodes the received frames into the pipeline, starts
//!    the requests that the pipeline and the [`request_permits`] allow, and turns the mailbox into
//!    frames. Then it waits for the socket, the mailbox or a deadline. It
//!    starts nothing unless the [`session_lease`] shows that the session is alive.
//! 4. The client logs in, and [`authenticate`] adds the identities that it proves.
//! 5. The client sends `setData` and `getData` together. The connection proposes the write with its
//!    body unparsed, and the read stays in the pipeline.
//! 6. This member applies the write, and its reply enters the mailbox. When the reply is encoded,
//!    the pipeline releases the read. [`read`] answers it from the local replica, and its watch
//!    enters the table of [`crate::watch`] under the same lock.
//! 7. The connection ends, for one of the reasons in [`close`], which [`refusal_log`] logs. It
//!    proposes the watches that are not replicated yet. The session lives on until its client
//!    closes it or the leader expires it.
//!
//! # After a reconnect
//!
//! A client that reconnects, to this or another member, may have missed events. [`catch_up`] sends
//! them before the reply to its first request that is not a login. They begin after the last zxid
//! that the client reports having seen.
//!
//! The client may have received events after that zxid, which should not be sent twice. The
//! protocol has no acknowledgement, so [`delivery_ack`] infers how far the events have arrived, and
//! the catch-up skips those.
//!
//! # Backpressure
//!
//! The loop answers no read while the client does not take its replies, unless the client may be
//! blocked in a write to its socket. It starts no request while too many of the client's watches
//! wait for replication. It stops reading the socket when the pipeline is full, so a backlog stays
//! with its client. The [events](crate::events) of persistent watches wait in their queues until
//! the client reads. All connections share one [`budget`](crate::overload::budget) of memory and
//! time.

mod accept;
mod attach_wait;
mod authenticate;
mod catch_up;
mod client_state;
mod close;
mod connection;
mod delivery_ack;
mod handshake;
mod incoming;
mod listener;
mod own_requests;
mod pipeline;
mod read;
mod refusal_log;
mod request_permits;
mod revalidation;
mod session_lease;
mod stream;
mod tls_handshake;

pub(crate) use listener::connections_max;
pub(crate) use listener::serve_stream;
pub use listener::{ClientListener, WordHandler, connect_in_memory};
pub use stream::{ClientStream, WordStream};
