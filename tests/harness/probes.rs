//! Probes a server: opens a test session or sends a four-letter word.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::Op;
use crate::connection::{ConnectRequest, Connection};

/// How long a member may take to answer a four-letter word. A running member answers at once even
/// on a slow machine. Only a frozen one takes longer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Whether the server at `address` accepts a new session.
pub fn accepts_sessions(address: SocketAddr) -> bool {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let request = ConnectRequest::new(5_000);
    let Ok((mut connection, response)) = Connection::try_connect(address, &request, TIMEOUT) else {
        return false;
    };

    response.session != 0
        && connection.send(&Op::close_session()).is_ok()
        && connection.receive_within(TIMEOUT).is_ok()
}

/// Sends a four-letter word to the server at `address` and returns the answer.
///
/// # Errors
/// If there is no answer within 20 seconds.
pub fn four_letter(address: SocketAddr, word: &str) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, REPLY_TIMEOUT).context("connect")?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.write_all(word.as_bytes()).context("send the word")?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer).context("read the answer")?;
    if answer.is_empty() {
        bail!("the server closed the connection without an answer");
    }
    Ok(answer)
}
