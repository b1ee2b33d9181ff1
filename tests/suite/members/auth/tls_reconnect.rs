//! Tests many TLS clients that return at the same moment, after a restart of their server.
//!
//! Each client must need only one handshake. By default the clients wait for minutes, so only the
//! member can cause a second one. It may rightly do so if this process gets too little CPU time to
//! answer within the member's connect timeout.
//!
//! For a *measured run*, use
//! `CORRAL_STORM_SESSIONS=10000 cargo test --test members tls_reconnect -- --nocapture`. It has the
//! documented number of clients, which abandon a slow connection as ZooKeeper's clients do.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use harness::certificates::Certificates;
use harness::connection::{AsyncConnection, ConnectRequest};
use harness::idle_sessions::take_all_file_descriptors;
use harness::{Ensemble, ServerKind, wait};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use super::tls::unified_port_options;

/// Long enough for every session to survive the restart.
const SESSION_TIMEOUT_MS: i32 = 40_000;

/// How long a client waits for a connection before it retries, in a measured run.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Counts {
    /// TCP connections on which a handshake began.
    handshakes: AtomicUsize,
    connected: AtomicUsize,
    /// Set if a client has found its session expired.
    has_expiry: AtomicBool,
    /// Keeps clients from connecting. A member that does not serve yet disconnects them after a
    /// second, so a slow start would cause a second handshake.
    is_restarting: AtomicBool,
}

#[test]
fn clients_that_return_together_shake_hands_once() {
    if ServerKind::under_test().is_apache() {
        return; // Tests Corral's queue.
    }

    let measured = std::env::var("CORRAL_STORM_SESSIONS").ok().map(|clients| clients.parse().unwrap());
    let count: usize = measured.unwrap_or(harness::size(100, 1_000));
    let connect_timeout = if measured.is_some() { CONNECT_TIMEOUT } else { wait::TIMEOUT };
    assert!(take_all_file_descriptors() > 500 + count as u64, "{count} clients need more open files");

    let certificates = Certificates::new();
    let identity = certificates.issue("client", "/CN=client");
    let options = unified_port_options(1, &certificates).with_config_line("maxClientCnxns=0");
    let mut ensemble = Ensemble::start(&options);
    let config = certificates.client_config(Some(&identity));

    let runtime = Runtime::new().unwrap();
    let counts = Arc::new(Counts::default());
    for _ in 0..count {
        runtime.spawn(run_client(
            config.clone().into(),
            ensemble.address(1),
            counts.clone(),
            connect_timeout,
        ));
    }
    let wait_for_connected = |expected: usize| {
        wait::until("all clients were connected, or none", || {
            assert!(!counts.has_expiry.load(Ordering::SeqCst), "the handshakes have outlasted a session");
            (counts.connected.load(Ordering::SeqCst) == expected).then_some(())
        });
    };
    wait_for_connected(count);

    counts.is_restarting.store(true, Ordering::SeqCst);
    ensemble.kill(1);
    wait_for_connected(0);
    counts.handshakes.store(0, Ordering::SeqCst);

    let start = Instant::now();
    ensemble.start_and_wait(1);
    counts.is_restarting.store(false, Ordering::SeqCst);
    wait_for_connected(count);

    let handshakes = counts.handshakes.load(Ordering::SeqCst);
    eprintln!("{count} clients returned within {:?}, with {handshakes} handshakes", start.elapsed());
    assert_eq!(handshakes, count);
    ensemble.wait_for_metric(1, "unsuccessful_handshake", 0);
}

/// Keeps one session connected. A connection attempt may take up to `connect_timeout`.
async fn run_client(tls: TlsConnector, server: SocketAddr, counts: Arc<Counts>, connect_timeout: Duration) {
    let mut request = ConnectRequest::new(SESSION_TIMEOUT_MS);
    loop {
        let connect = async {
            let stream = TcpStream::connect(server).await.ok()?;
            stream.set_nodelay(true).ok()?;
            counts.handshakes.fetch_add(1, Ordering::SeqCst);
            let stream = tls.connect(server.ip().into(), stream).await.ok()?;
            AsyncConnection::connect(stream, &request, connect_timeout).await.ok()
        };

        if !counts.is_restarting.load(Ordering::SeqCst)
            && let Ok(Some((mut connection, response))) = timeout(connect_timeout, connect).await
        {
            counts.has_expiry.fetch_or(request.accept(&response).is_err(), Ordering::SeqCst);
            counts.connected.fetch_add(1, Ordering::SeqCst);
            connection.keep_alive(request.timeout(), Instant::now() + CONNECT_TIMEOUT, drop).await;
            counts.connected.fetch_sub(1, Ordering::SeqCst);
        }
        sleep(Duration::from_millis(50)).await;
    }
}
