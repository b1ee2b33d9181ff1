//! Relays the connections of a client library to one member, and checks them on the way.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use super::relay_tls::{RECORD_BYTES_MAX, RelayTls};
use super::stream_checker::{Findings, StreamChecker};

/// Stands between a client library and one member, and passes each connection through a
/// [`WireChecker`](super::WireChecker). Dropping it fails the test if the member has broken a rule.
///
/// The relay changes nothing, not even after a violation, and holds at most one read in each
/// direction. So the library notices a member that stalls or closes, and the member notices a
/// library that does not read. Only a member that is down looks different: the library's connection
/// is accepted and closed instead of refused.
#[derive(Debug)]
pub struct CheckingRelay {
    address: SocketAddr,
    findings: Arc<Mutex<Findings>>,
    /// The thread ends when the sender is dropped.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl CheckingRelay {
    /// Relays plain text to `member`.
    ///
    /// # Panics
    /// If no port is available.
    pub fn plain(member: SocketAddr) -> Self {
        Self::start(member, None).expect("the relay needs a port on loopback")
    }

    /// Relays TLS to `member`. Each record of the member is checked, and becomes one record for the
    /// library.
    ///
    /// # Panics
    /// If no port is available.
    pub fn tls(member: SocketAddr, tls: &RelayTls) -> Self {
        Self::start(member, Some(tls.clone())).expect("the relay needs a port on loopback")
    }

    /// Address for the library to connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// What the relay has seen so far.
    pub fn findings(&self) -> Findings {
        lock(&self.findings).clone()
    }

    /// Returns the violations so far, which then no longer fail the test.
    pub fn take_violations(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.findings).violations)
    }

    fn start(member: SocketAddr, tls: Option<RelayTls>) -> io::Result<Self> {
        // The test may have a runtime of its own, or none, so the relay runs its own in a thread.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };

        let findings = Arc::<Mutex<Findings>>::default();
        runtime.spawn(accept_all(listener, member, tls, findings.clone()));
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(move || runtime.block_on(stopped).unwrap_or_default());
        Ok(Self { address, findings, running: Some((stop, thread)) })
    }
}

impl Drop for CheckingRelay {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _ended = thread.join();
        }

        let violations = self.take_violations();
        assert!(
            violations.is_empty() || thread::panicking(),
            "a member broke the rules of the wire:\n{}",
            violations.join("\n")
        );
    }
}

async fn accept_all(
    listener: TcpListener,
    member: SocketAddr,
    tls: Option<RelayTls>,
    findings: Arc<Mutex<Findings>>,
) {
    while let Ok((library, client)) = listener.accept().await {
        let name = format!("{member} to {client}");
        let checker = StreamChecker::new(name, tls.is_some(), findings.clone());
        // An error closes both sockets, which is all that either side needs to know.
        tokio::spawn(connect(library, member, tls.clone(), checker));
    }
}

async fn connect(
    library: TcpStream,
    member: SocketAddr,
    tls: Option<RelayTls>,
    checker: StreamChecker,
) -> io::Result<()> {
    let upstream = TcpStream::connect(member).await?;
    library.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    let Some(tls) = tls else { return forward(library, upstream, checker).await };

    // The member comes first, so that the library's handshake waits while the member is frozen.
    let upstream = tls.connect(upstream, member.ip()).await?;
    forward(tls.accept(library).await?, upstream, checker).await
}

/// Copies both directions until both have ended, or the replies can no longer be delivered.
async fn forward(
    library: impl AsyncRead + AsyncWrite,
    member: impl AsyncRead + AsyncWrite,
    checker: StreamChecker,
) -> io::Result<()> {
    let (from_library, mut to_library) = tokio::io::split(library);
    let (from_member, mut to_member) = tokio::io::split(member);
    let checker = Mutex::new(checker);

    let requests = async {
        // An error must not end `replies`, because the member may have answered before it closed.
        let _ended = copy(from_library, &mut to_member, |bytes| lock(&checker).sent(bytes)).await;
        let _closed = to_member.shutdown().await;
        Ok(())
    };
    let replies = async {
        copy(from_member, &mut to_library, |bytes| lock(&checker).received(bytes)).await?;
        to_library.shutdown().await
    };
    tokio::try_join!(requests, replies).map(drop)
}

/// Shows each read to `inspect`, and then passes it on in one write. With TLS, that is one record.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    to: &mut (impl AsyncWrite + Unpin),
    inspect: impl Fn(&[u8]),
) -> io::Result<()> {
    let mut buffer = vec![0; RECORD_BYTES_MAX];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }

        inspect(&buffer[..length]);
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
