//! Exchanges frames with a member over an asynchronous stream.

use std::io::{self, ErrorKind};

use bytes::{Bytes, BytesMut};
use proto::jute::frame;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::REPLY_BYTES_MAX;
use crate::wire::WireChecker;

/// The client's side of a connection.
#[derive(Debug)]
pub struct FrameStream<S> {
    stream: S,
    receive_buffer: BytesMut,
    checker: WireChecker,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameStream<S> {
    /// Reads from the beginning of a stream.
    pub fn new(stream: S) -> Self {
        Self { stream, receive_buffer: BytesMut::new(), checker: WireChecker::default() }
    }

    /// Sends encoded frames.
    ///
    /// # Errors
    /// If the stream is broken.
    pub async fn write(&mut self, frames: &[u8]) -> io::Result<()> {
        self.checker.sent(frames);
        self.stream.write_all(frames).await?;
        self.stream.flush().await
    }

    /// Reads the next frame. Cancel-safe: received data stays in the buffer.
    ///
    /// # Errors
    /// If the stream ends or is broken.
    ///
    /// # Panics
    /// If the member breaks a [rule of the wire](crate::wire).
    pub async fn read_frame(&mut self) -> io::Result<Bytes> {
        loop {
            let taken = frame::take(&mut self.receive_buffer, REPLY_BYTES_MAX).map_err(io::Error::other)?;
            if let Some(frame) = taken {
                self.checker.received(&frame).unwrap_or_else(|violation| panic!("{violation}"));
                return Ok(frame);
            }

            self.receive_buffer.reserve(256);
            if self.stream.read_buf(&mut self.receive_buffer).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
