//! Sends a four-letter word to a Corral or ZooKeeper server.
use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::connection::TLS_ALERT;

/// The most bytes of an answer that are read. A longer answer is truncated.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// Sends the word and reads until the member closes the connection.
///
/// # Errors
/// Network errors, `TimedOut` after `limit`, and `Unsupported` on a TLS port.
pub async fn send_word(word: &str, address: &str, limit: Duration) -> io::Result<String> {
    let exchange = async { exchange_word(word, TcpStream::connect(address).await?).await };
    timeout(limit, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Like [`send_word`], but over an open stream and without a timeout.
///
/// # Errors
/// Errors of the stream, and `Unsupported` if the port requires TLS and the stream is plaintext.
pub async fn exchange_word(
    word: &str,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> io::Result<String> {
    stream.write_all(word.as_bytes()).await?;
    stream.flush().await?;

    let mut answer = Vec::new();
    match stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await {
        // A server that does not know the word may close the connection before reading it, and
        // without a clean TLS shutdown.
        Err(error)
            if !matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof) =>
        {
            Err(error)
        }
        _ if answer.starts_with(&TLS_ALERT) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "this port accepts only TLS: use `clientPort`, or --tls",
        )),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}
