//! Models the CPU time of a member's client connections, so that clients can overload it.
//!
//! In simulated time, computation is free. Here each *pass* of a connection, which tries one read
//! and one write, and each byte that it sends, occupy the member's single simulated thread.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use node_core::client::ClientStream;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// The CPU time that the work of a connection takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CpuCosts {
    pub(crate) pass: Duration,
    pub(crate) sent_byte: Duration,
    /// An injected bug: a connection does not read for as long as it has output that its stream
    /// accepts.
    pub(crate) write_starves_read: bool,
}

/// The single thread of a member. It runs the passes in the order in which they become ready.
pub(crate) struct Cpu {
    costs: CpuCosts,
    busy_until: Mutex<Instant>,
}

impl Cpu {
    pub(crate) fn new(costs: CpuCosts) -> Arc<Self> {
        Arc::new(Self { costs, busy_until: Mutex::new(Instant::now()) })
    }

    /// Queues work, and returns the time at which it will be done.
    fn spend(&self, time: Duration) -> Instant {
        let mut busy_until = self.busy_until.lock().unwrap();
        *busy_until = Instant::now().max(*busy_until) + time;
        *busy_until
    }
}

/// The member's end of a stream, which charges its work to the member's `Cpu`.
pub(crate) struct MeteredStream {
    stream: DuplexStream,
    cpu: Arc<Cpu>,
    next_pass: Option<Pin<Box<Sleep>>>,
}

impl MeteredStream {
    pub(crate) const fn new(stream: DuplexStream, cpu: Arc<Cpu>) -> Self {
        Self { stream, cpu, next_pass: None }
    }
}

impl ClientStream for MeteredStream {
    fn write_starves_read(&self) -> bool {
        self.cpu.costs.write_starves_read
    }

    fn poll_pass(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let cpu = &self.cpu;
        if !cpu.costs.pass.is_zero() {
            let pass = self.next_pass.get_or_insert_with(|| Box::pin(sleep_until(cpu.spend(cpu.costs.pass))));
            ready!(pass.as_mut().poll(cx));
            self.next_pass = None;
        }
        self.stream.poll_pass(cx)
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let bytes = ready!(Pin::new(&mut self.stream).poll_write(cx, data))?;
        self.cpu.spend(self.cpu.costs.sent_byte * u32::try_from(bytes).unwrap());
        Poll::Ready(Ok(bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
