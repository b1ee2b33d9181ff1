//! Accepts client sockets, limits their number, and tells four-letter words from sessions.
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::future::{BoxFuture, OptionFuture};
use hashbrown::HashMap;
use node_config::{ClientLimits, ListenAddress};
use parking_lot::Mutex;
use proto::limits::{
    ACCEPT_RETRY_DELAY, ADMIN_REQUEST_TIMEOUT, CLIENT_UNSENT_BYTES_MAX, CONNECT_TIMEOUT, LEADER_WAIT_TIMEOUT,
    RESERVED_FILES,
};
use runtime::log_limiter::LogLimiter;
use rustix::process::{Resource, getrlimit};
use socket2::SockRef;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::TaskTracker;

use super::close::{ConnectionEnd, close_socket};
use super::connection::Inbox;
use super::incoming::IncomingConnection;
use super::refusal_log::RefusalLog;
use super::stream::{ClientStream, WordStream};
use super::{accept, tls_handshake};
use crate::context::ServerContext;
use crate::session::mailbox::CloseReason;
use node_security::auth;
use node_security::tls::{ClientTls, starts_with_tls, subject};
use node_telemetry::metrics::Metrics;
use node_telemetry::recorder::connections::RefusedConnection;

/// Answers four-letter words, so that connections do not depend on the tools for operators.
pub trait WordHandler: Send + Sync {
    /// Returns the work that writes the answer, if these first bytes of a connection are a word.
    /// The caller closes the connection afterwards.
    fn answer<'a>(
        &'a self,
        bytes: [u8; 4],
        stream: &'a mut dyn WordStream,
        peer: SocketAddr,
    ) -> Option<BoxFuture<'a, io::Result<()>>>;
}

/// A socket that accepts clients.
pub struct ClientListener {
    listener: runtime::socket::ListeningSockets,
    mode: ListenMode,
    /// Whether its clients speak the dialect of ClickHouse Keeper.
    is_keeper: bool,
}

/// Which connections a socket accepts.
#[derive(Clone)]
enum ListenMode {
    /// Only connections without TLS.
    Plain,
    /// Connections with and without TLS.
    Unified(Arc<ClientTls>),
    /// Only TLS connections.
    Secure(Arc<ClientTls>),
}

impl ClientListener {
    /// Binds the address, so that an error is reported before anything else starts. No connection
    /// is accepted yet.
    ///
    /// # Errors
    /// If the name cannot be resolved, or none of its addresses can be bound.
    pub async fn bind(listen: &ListenAddress, backlog: u32) -> io::Result<Self> {
        let listener = runtime::socket::listen((listen.host.as_str(), listen.port), backlog).await?;
        Ok(Self { listener, mode: ListenMode::Plain, is_keeper: false })
    }

    /// Accepts connections with and without TLS.
    pub fn with_optional_tls(self, tls: Arc<ClientTls>) -> Self {
        Self { mode: ListenMode::Unified(tls), ..self }
    }

    /// Accepts only TLS connections.
    pub fn with_tls(self, tls: Arc<ClientTls>) -> Self {
        Self { mode: ListenMode::Secure(tls), ..self }
    }

    /// Selects whether its clients speak the dialect of ClickHouse Keeper.
    pub fn for_keeper(self, is_keeper: bool) -> Self {
        Self { is_keeper, ..self }
    }

    /// Whether its clients speak the dialect of ClickHouse Keeper.
    pub const fn is_keeper(&self) -> bool {
        self.is_keeper
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// If the kernel cannot report it.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Accepts clients until the member shuts down. Each client is served by its own task in
    /// `tasks`.
    pub fn spawn(self, context: Arc<ServerContext>, words: Arc<dyn WordHandler>, tasks: &TaskTracker) {
        tasks.spawn(self.run(context, words, tasks.clone()));
    }

    async fn run(mut self, context: Arc<ServerContext>, words: Arc<dyn WordHandler>, tasks: TaskTracker) {
        let limits = Arc::new(ConnectionLimits::new(&context.config.clients));
        let refusal_log = RefusalLog::default();
        let file_limit_log = LogLimiter::default();

        loop {
            let accepted = tokio::select! {
                accepted = self.listener.accept() => accepted,
                () = context.shutdown.cancelled() => return,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // The usual cause is a lack of file descriptors, which ends when another
                    // connection closes.
                    tracing::warn!(%error, "cannot accept client connections; retrying");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };

            let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
            let Some(connection_permit) = ConnectionLimits::admit(&limits, peer.ip()) else {
                context.metrics.counts.connection_rejected.inc();
                let (key, _) = limits.reached_limit();
                context.recorder.refused(peer.ip(), format!("{key} is reached"));
                refusal_log.too_many_connections(peer, limits.reached_limit());
                continue;
            };
            let Ok(file_permit) = context.connection_permits.clone().try_acquire_owned() else {
                context.metrics.counts.connection_rejected.inc();
                if file_limit_log.allows(&()) {
                    tracing::warn!(
                        connections_max = connections_max(),
                        "connections rejected, because the log and the state need the other file descriptors: \
                         raise the limit of open files of this process"
                    );
                }
                continue;
            };

            let context = context.clone();
            let mode = self.mode.clone();
            let refusal_log = refusal_log.clone();
            let is_keeper = self.is_keeper;
            let words = words.clone();
            tasks.spawn(async move {
                let _permits = (connection_permit, file_permit);
                if let Err(error) = set_socket_options(&stream) {
                    tracing::debug!(%peer, %error, "cannot set the options of a socket");
                }

                let end = accept_tls(&context, stream, peer, mode, is_keeper, Some(&*words)).await;
                if let Err(end) = end {
                    count_end(&context.metrics, &end);
                    refusal_log.connection_ended(peer, &end);
                }
            });
        }
    }
}

/// Counts the end of a connection, if its reason has a metric.
fn count_end(metrics: &Metrics, end: &ConnectionEnd) {
    match end {
        ConnectionEnd::ConnectTimeout | ConnectionEnd::AttachTimeout => {
            metrics.counts.sessionless_connections_expired.inc();
        }
        ConnectionEnd::ClosedByServer(CloseReason::AuthFailed) => {
            metrics.levels.auth_failed_count.inc();
        }
        ConnectionEnd::ClientDisconnected => {
            metrics.counts.connection_drop_count.inc();
        }
        _ if end.is_slow_client() => {
            metrics.slow_clients_closed.inc();
        }
        _ => {}
    }
}

fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_notsent_lowat(CLIENT_UNSENT_BYTES_MAX)
}

/// Performs the TLS handshake if the connection uses TLS, then serves the stream.
async fn accept_tls(
    context: &Arc<ServerContext>,
    stream: TcpStream,
    peer: SocketAddr,
    mode: ListenMode,
    is_keeper: bool,
    words: Option<&dyn WordHandler>,
) -> Result<(), ConnectionEnd> {
    let connect_deadline = Instant::now() + CONNECT_TIMEOUT;
    let tls = match mode {
        ListenMode::Plain => None,
        ListenMode::Secure(tls) => Some(tls),
        ListenMode::Unified(tls) => {
            let uses_tls = timeout(tls.detection_timeout, starts_with_tls(&stream));
            let uses_tls = tokio::select! {
                uses_tls = uses_tls => uses_tls.map_err(|_| ConnectionEnd::ConnectTimeout)??,
                () = context.shutdown.cancelled() => return Ok(()),
            };
            uses_tls.then_some(tls)
        }
    };

    let Some(tls) = tls else {
        let levels = &context.metrics.levels;
        if peer.ip().is_loopback() {
            levels.non_mtls_local_conn_count.inc();
        } else {
            levels.non_mtls_remote_conn_count.inc();
        }
        return dispatch(
            context,
            stream,
            IncomingConnection { peer, uses_tls: false, is_keeper, identities: Vec::new(), connect_deadline },
            words,
        )
        .await;
    };

    let (stream, connect_deadline) = tokio::select! {
        accepted = Box::pin(tls_handshake::accept(context, &tls, stream, connect_deadline)) => accepted?,
        () = context.shutdown.cancelled() => return Ok(()),
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let identities = match certificate {
        None => Vec::new(),
        Some(certificate) => {
            let subject = subject(certificate).ok_or(ConnectionEnd::UnreadableCertificate)?;
            auth::certificate_identities(subject, &context.config.auth)
        }
    };

    // Boxed, because the future of a connection without TLS would otherwise reserve memory for a
    // TLS stream.
    Box::pin(dispatch(
        context,
        stream,
        IncomingConnection { peer, uses_tls: true, is_keeper, identities, connect_deadline },
        words,
    ))
    .await
}

/// Reads the first four bytes: a four-letter word, or the length of a connect request.
async fn dispatch(
    context: &Arc<ServerContext>,
    mut stream: impl ClientStream,
    incoming: IncomingConnection,
    words: Option<&dyn WordHandler>,
) -> Result<(), ConnectionEnd> {
    let mut first = [0; 4];
    let read = tokio::select! {
        biased;
        read = timeout_at(incoming.connect_deadline, stream.read_exact(&mut first)) => read,
        () = context.shutdown.cancelled() => return Ok(()),
    };
    read.map_err(|_| ConnectionEnd::ConnectTimeout)?.map_err(|_| ConnectionEnd::ClientDisconnected)?;

    let answering = words.and_then(|words| words.answer(first, &mut stream, incoming.peer));
    if let Some(answered) =
        OptionFuture::from(answering.map(|work| timeout(ADMIN_REQUEST_TIMEOUT, work))).await
    {
        answered.map_err(|_| ConnectionEnd::ClientDisconnected)??;
        close_socket(stream).await;
        return Ok(());
    }

    // A new client also waits during an election, because no other member has a leader either.
    // After the time limit the connection closes without a response, and the client tries another
    // member.
    let serves = tokio::select! {
        biased;
        serves = context.serves_within(LEADER_WAIT_TIMEOUT) => serves,
        () = context.shutdown.cancelled() => false,
    };
    if !serves {
        context.recorder.refused(incoming.peer.ip(), RefusedConnection::NO_SERVICE.to_owned());
        return Ok(());
    }

    let inbox = Inbox::new(&context.budget, &first);
    Err(accept::serve_client(context, stream, &incoming, inbox).await)
}

/// Serves a client over the in-memory stream of a simulation.
///
/// # Errors
/// The reason why the server closed the connection.
pub(crate) async fn serve_stream(
    context: &Arc<ServerContext>,
    stream: impl ClientStream,
    peer: SocketAddr,
) -> Result<(), String> {
    let connect_deadline = Instant::now() + CONNECT_TIMEOUT;
    dispatch(
        context,
        stream,
        IncomingConnection {
            peer,
            uses_tls: false,
            is_keeper: false,
            identities: Vec::new(),
            connect_deadline,
        },
        None,
    )
    .await
    .map_err(|end| end.to_string())
}

/// Connects a client in this process, which has the address and the identities of an operator.
/// It may use Keeper's writes.
pub fn connect_in_memory(
    context: Arc<ServerContext>,
    address: IpAddr,
    identities: Vec<proto::Id>,
) -> tokio::io::DuplexStream {
    let (near, far) = tokio::io::duplex(proto::limits::SOCKET_READ_BYTES_MAX);
    let peer = SocketAddr::new(address, 0);
    let connect_deadline = Instant::now() + CONNECT_TIMEOUT;
    let incoming =
        IncomingConnection { peer, uses_tls: false, is_keeper: true, identities, connect_deadline };

    // The client sees the end of the stream if the connection fails.
    tokio::spawn(async move { drop(dispatch(&context, far, incoming, None).await) });
    near
}

/// The number of client connections for which this process has file descriptors, on all ports
/// together. The rest is reserved for the log, the state, other members and operators.
pub(crate) fn connections_max() -> usize {
    let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
    let files = files.unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
    files - RESERVED_FILES.min(files / 2)
}

/// Limits the number of connections, in total and for each address. 0 means no limit.
#[derive(Debug)]
struct ConnectionLimits {
    per_address: usize,
    total: usize,
    counts: Mutex<ConnectionCounts>,
}

#[derive(Debug, Default)]
struct ConnectionCounts {
    total: usize,
    by_address: HashMap<IpAddr, usize, foldhash::fast::RandomState>,
}

/// One admitted connection. It is counted until it is dropped.
#[derive(Debug)]
struct ConnectionPermit {
    limits: Arc<ConnectionLimits>,
    address: IpAddr,
}

impl ConnectionLimits {
    fn new(limits: &ClientLimits) -> Self {
        Self { per_address: limits.per_address, total: limits.total, counts: Mutex::default() }
    }

    /// The key and the value of the limit that has just rejected a connection.
    fn reached_limit(&self) -> (&'static str, usize) {
        let is_full = self.total > 0 && self.counts.lock().total >= self.total;
        if is_full { ("maxCnxns", self.total) } else { ("maxClientCnxns", self.per_address) }
    }

    fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let within = |count: usize, limit: usize| limit == 0 || count < limit;
        let mut counts = self.counts.lock();
        let from_address = counts.by_address.get(&address).copied().unwrap_or(0);
        if !within(counts.total, self.total) || !within(from_address, self.per_address) {
            return None;
        }

        counts.total += 1;
        counts.by_address.insert(address, from_address + 1);
        Some(ConnectionPermit { limits: self.clone(), address })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.limits.counts.lock();
        counts.total -= 1;
        if let Some(from_address) = counts.by_address.get_mut(&self.address) {
            *from_address -= 1;
            if *from_address == 0 {
                counts.by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const THERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    fn limits(per_address: usize, total: usize) -> Arc<ConnectionLimits> {
        Arc::new(ConnectionLimits { per_address, total, counts: Mutex::default() })
    }

    #[test]
    fn connections_are_limited_by_address_and_in_total() {
        let limits = limits(2, 3);
        let first = limits.admit(HERE).unwrap();
        let _second = limits.admit(HERE).unwrap();
        assert!(limits.admit(HERE).is_none());
        let _third = limits.admit(THERE).unwrap();
        assert!(limits.admit(THERE).is_none());
        drop(first);
        assert!(limits.admit(HERE).is_some());
    }

    #[test]
    fn zero_means_no_limit_and_closed_connections_leave_no_entry() {
        let limits = limits(0, 0);
        let permits: Vec<_> = (0..1_000).map(|_| limits.admit(HERE).unwrap()).collect();
        drop(permits);
        let counts = limits.counts.lock();
        assert_eq!((counts.total, counts.by_address.len()), (0, 0));
    }
}
