//! Sends a connect request in steps, so that a test decides when the member handles it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::{ConnectRequest, ConnectResponse, Connection, decode_connect_response, encode_connect_request};

/// Size of the length that precedes a frame.
const LENGTH_BYTES: usize = 4;

/// A connection that has sent only the length of its connect request.
///
/// A member decides whether to serve the client once it has read these bytes. So it handles the
/// rest even if it has lost its quorum in between. A request sent in one piece reaches that state
/// only through a narrow race.
#[derive(Debug)]
pub struct PendingConnect(Connection);

impl PendingConnect {
    /// Opens a connection and sends the length.
    ///
    /// # Errors
    /// If the connection cannot be opened.
    pub fn dial(address: SocketAddr) -> io::Result<Self> {
        let mut connection = Connection::dial(address)?;
        connection.write(&encode_connect_request(&ConnectRequest::new(0))[..LENGTH_BYTES])?;
        Ok(Self(connection))
    }

    /// Sends the rest of the request, which must be as long as that of [`ConnectRequest::new`].
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn send(&mut self, request: &ConnectRequest) -> io::Result<()> {
        self.0.write(&encode_connect_request(request)[LENGTH_BYTES..])
    }

    /// Reads the connect response.
    ///
    /// # Errors
    /// If the member closes the connection instead, or does not answer in time.
    pub fn response(mut self, timeout: Duration) -> io::Result<(Connection, ConnectResponse)> {
        let response = decode_connect_response(self.0.read_frame(timeout)?)?;
        Ok((self.0, response))
    }
}
