//! Defines the messages between the server and its Kerberos child process.
//!
//! Each message is one line of JSON. The child first sends a [`Greeting`], and then answers one
//! [`Request`] at a time.
//!
//! A client logs in with SASL GSSAPI (RFC 4752), and sends three tokens:
//!
//! 1. Its ticket. [`Request::Accept`] checks it, and the server answers with its *proof*, which
//!    shows the client that the server has the service's key.
//! 2. An empty token. The server answers with its signed *offer* of security layers.
//! 3. Its signed choice of a layer, which [`Request::Unwrap`] checks.
use std::io::{self, BufRead, Read as _, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The child's first argument; the second is the member's principal. After the binaries are
/// upgraded, a running server starts the child of the next release, which must still accept this
/// value.
pub const VERSION: &str = "accept-1";

/// The first argument of a child that logs a command in; the second is the server's principal. This
/// child sends [`CLIENT_TOKENS`] messages of type [`ClientToken`], and reads a server token after
/// each one but the last.
pub const LOG_IN: &str = "initiate-1";

/// The number of tokens that a client sends: its ticket, an empty token, and its choice of a
/// security layer.
pub const CLIENT_TOKENS: usize = 3;

/// The next token of a client, or why it has none.
pub type ClientToken = Result<Vec<u8>, String>;

/// The size limit of one line, which is many times what the largest token and its context need.
const LINE_BYTES_MAX: u64 = 4 << 20;

/// The service whose tickets the child accepts, or why it can accept none.
pub type Greeting = Result<Service, String>;

/// The service of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The member's principal, with its realm.
    pub principal: String,
    /// The default realm of `krb5.conf`.
    pub default_realm: Option<String>,
}

/// A step of a login.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Checks a ticket. The answer is a `Result<Accepted, Failure>`.
    Accept {
        /// The client's first token.
        token: Vec<u8>,
        /// A message to sign for the client.
        offer: Vec<u8>,
    },
    /// Checks the signature of a message. The answer is a `Result<Vec<u8>, Failure>`.
    Unwrap {
        /// [`Accepted::context`].
        context: Vec<u8>,
        /// The client's signed message.
        token: Vec<u8>,
    },
}

/// A valid ticket. It does not implement `Debug`, because it contains the session key.
#[derive(Serialize, Deserialize)]
pub struct Accepted {
    /// The client's principal.
    pub client: String,
    /// The default realm of `krb5.conf`.
    pub default_realm: Option<String>,
    /// The member's proof of its own identity. Empty unless the client has asked for it.
    pub proof: Vec<u8>,
    /// The signed offer.
    pub offer: Vec<u8>,
    /// The exported security context.
    pub context: Vec<u8>,
}

/// Why a step of a login has failed.
#[derive(Serialize, Deserialize)]
pub enum Failure {
    /// The token is not valid.
    Refused(Refusal),
    /// This host could not check the token, for the given reason.
    Unchecked(String),
}

/// Why a token is not valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// One of a few fixed sentences for the operator.
    pub cause: String,
    /// The library's error message, if any. It may quote the token.
    pub detail: String,
}

impl From<&str> for Refusal {
    fn from(cause: &str) -> Self {
        Self { cause: cause.to_owned(), detail: String::new() }
    }
}

/// Writes one message.
///
/// # Errors
/// Errors of `writer`.
pub fn send(mut writer: impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    writer.write_all(&line)
}

/// Reads one message.
///
/// # Errors
/// Errors of `reader`, the end of the input, or a line that is not a valid message.
pub fn receive<T: DeserializeOwned>(reader: &mut impl BufRead) -> io::Result<T> {
    let mut line = Vec::new();
    reader.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}
