//! Implements the ZooKeeper client that the commands, the console and migrations use.
//!
//! The server may be Corral or ZooKeeper. [`RemoteConnection`] holds a session, and [`send_word`]
//! sends a four-letter word. Pass anything that they receive through [`text`] before it reaches a
//! terminal.

mod connection;
pub mod text;
mod word;

pub use connection::{RemoteConnection, RemoteEvent, SESSION_TIMEOUT, explain_error, new_session};
pub use word::{exchange_word, send_word};
