//! Moves bytes between the socket to ZooKeeper's leader and the thread that decodes them.
//!
//! During a snapshot, ZooKeeper's leader queues all new transactions on its heap, without a limit.
//! A stalled decoder would endanger it. So a separate task owns the socket, and closes it when the
//! decoder stalls.
//!
//! A silent leader may be exiting, or cut off. The kernel tells the two apart, because the host of
//! an exiting process still acknowledges packets: see [`detect_outages`].
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use consensus::PeerStream;
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// How long the decoder may leave a full buffer untouched.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The buffer between the socket and the decoder has up to 1,024 chunks, one for each read.
const CHUNK_BYTES: usize = 64 << 10;
const BUFFERED_CHUNKS_MAX: usize = 1_024;

/// How long the leader's host may leave a packet unacknowledged.
const OUTAGE_MAX: Duration = Duration::from_secs(1);

/// Makes the connection fail soon after the network or the leader's host has.
pub(super) fn detect_outages(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_user_timeout(stream, OUTAGE_MAX.as_millis() as u32)?;
    sockopt::set_tcp_keepidle(stream, OUTAGE_MAX)?;
    sockopt::set_tcp_keepintvl(stream, OUTAGE_MAX)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

/// Sends packets to the leader.
pub(super) type PacketSender = mpsc::UnboundedSender<Bytes>;

/// A blocking reader of the bytes from the leader. The connection closes when this reader and all
/// senders are dropped.
pub(super) struct LeaderLink {
    chunks: mpsc::Receiver<Bytes>,
    /// The unread rest of the last chunk.
    current: Bytes,
    /// Why the task has stopped reading: `Ok` if the leader has closed the connection.
    end: oneshot::Receiver<io::Result<()>>,
}

impl LeaderLink {
    /// Starts the task on the current runtime. It ends if the leader is silent for `silence_max`,
    /// unless it `is_drained`, and so is expected to exit.
    pub(super) fn start(
        stream: Box<dyn PeerStream>,
        silence_max: Duration,
        is_drained: Arc<AtomicBool>,
    ) -> (Self, PacketSender) {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let (sender, mut packets) = mpsc::unbounded_channel::<Bytes>();
        let (chunk_sender, chunks) = mpsc::channel(BUFFERED_CHUNKS_MAX);
        let (end_sender, end) = oneshot::channel();

        tokio::spawn(async move {
            let stalled = |reason| io::Error::new(ErrorKind::TimedOut, reason);
            let read = async {
                loop {
                    let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
                    let length = match timeout(silence_max, reader.read_buf(&mut chunk)).await {
                        Ok(length) => length?,
                        Err(_) if is_drained.load(Ordering::Relaxed) => continue,
                        Err(_) => return Err(stalled("the leader is silent")),
                    };
                    if length == 0 {
                        return Ok(());
                    }
                    chunk_sender
                        .send_timeout(chunk.freeze(), STALL_MAX)
                        .await
                        .map_err(|_| stalled("this host is too slow"))?;
                }
            };

            let write = async {
                // Send packets until a write fails, or all senders are dropped.
                while let Some(packet) = packets.recv().await
                    && writer.write_all(&packet).await.is_ok()
                    && writer.flush().await.is_ok()
                {}
                // Keep reading, because the leader's last transactions may still be unread.
                chunk_sender.closed().await;
            };

            tokio::select! {
                result = read => drop(end_sender.send(result)),
                () = write => {}
            }
        });
        (Self { chunks, current: Bytes::new(), end }, sender)
    }
}

impl Read for LeaderLink {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.current.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else {
                // The task has ended. Return its error, or else the end of the stream.
                return self.end.try_recv().unwrap_or(Ok(())).map(|()| 0);
            };
            self.current = chunk;
        }
        (&mut self.current).reader().read(out)
    }
}

/// Whether this error means that the leader has closed the connection, or its process has ended.
pub(super) fn is_closed_by_leader(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref().map(io::Error::kind);
    matches!(kind, Some(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_decoder_closes_the_connection() {
        let (mut leader, stream) = tokio::io::duplex(1);
        let _unread = LeaderLink::start(Box::new(stream), Duration::from_secs(3_600), Arc::default());
        let sent = timeout(2 * STALL_MAX, leader.write_all(&[0; 2 * BUFFERED_CHUNKS_MAX])).await;
        assert_eq!(sent.unwrap().unwrap_err().kind(), ErrorKind::BrokenPipe);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_drained_leader_may_stay_silent() {
        let silence_max = Duration::from_secs(10);
        for is_drained in [false, true] {
            let (mut leader, stream) = tokio::io::duplex(1);
            let _link = LeaderLink::start(Box::new(stream), silence_max, Arc::new(is_drained.into()));
            tokio::time::sleep(3 * silence_max).await;
            assert_eq!(leader.write_all(&[0]).await.is_ok(), is_drained);
        }
    }
}
