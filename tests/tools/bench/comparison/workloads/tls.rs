//! Measures reads and writes of clients that use TLS.
//!
//! `corral bench` has no TLS, so this module has a client of its own. Each connection sends a batch
//! of requests together, and waits for all replies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::BytesMut;
use harness::certificates::Certificates;
use harness::connection::{ConnectRequest, FrameStream, Reply, decode_packet, encode_connect_request};
use harness::op::flags::SEQUENTIAL;
use harness::{Ensemble, EnsembleOptions, Op, Packet};
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::counters::Counters;
use crate::ensemble;
use crate::measure::Scale;
use crate::results::Measured;
use crate::scenarios::Figure;

const SESSION_TIMEOUT_MS: i32 = 40_000;
const VALUE: [u8; 100] = [7; 100];

/// The requests of the clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TlsLoad {
    pub(crate) is_write: bool,
    pub(crate) connections: usize,
    /// Requests in each batch.
    pub(crate) depth: usize,
}

/// Gives the members a port for clients with TLS.
pub(crate) fn with_secure_port(options: EnsembleOptions, certificates: &Certificates) -> EnsembleOptions {
    EnsembleOptions { has_secure_port: true, ..options }
        .with_config_line("serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory")
        .with_config_line(&format!("ssl.keyStore.location={}", certificates.file("server.pem").display()))
        .with_config_line("ssl.clientAuth=none")
}

/// Measures the rate of the load, and the members' CPU time for it.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn measure(
    ensemble: &Ensemble,
    certificates: &Certificates,
    load: TlsLoad,
    scale: Scale,
) -> Result<Measured> {
    let connector = connector(certificates)?;
    let mut clients = Vec::new();
    for id in ensemble::followers_first(ensemble).into_iter().cycle().take(load.connections) {
        clients.push(Client::open(ensemble.secure_address(id), &connector).await?);
    }
    let clients = run_all(clients, load, scale.warmup).await?;

    let syncs_before = ensemble::log_syncs(ensemble)?;
    let counters_before = Counters::read(ensemble)?;
    let began_at = Instant::now();
    let clients = run_all(clients, load, scale.seconds).await?;
    let elapsed = began_at.elapsed();
    let cpu_s = Counters::read(ensemble)?.cpu_s_since(&counters_before);

    let replies = clients.iter().map(|client| client.replies).sum::<usize>() as f64;
    for mut client in clients {
        client.call(&Op::close_session(), 1).await?;
    }

    let figures = BTreeMap::from([
        (Figure::Rate, replies / elapsed.as_secs_f64()),
        (Figure::CpuPerMillion, cpu_s / replies * 1e6),
    ]);
    Ok(Measured::of(figures, ensemble::log_syncs(ensemble)?.since(syncs_before)))
}

async fn run_all(clients: Vec<Client>, load: TlsLoad, time: Duration) -> Result<Vec<Client>> {
    let until = Instant::now() + time;
    let running: JoinSet<_> = clients.into_iter().map(|client| client.run(load, until)).collect();
    running.join_all().await.into_iter().collect()
}

fn connector(certificates: &Certificates) -> Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificates.file("authority.pem"))?)?;

    #[expect(deprecated, reason = "the server uses this provider")]
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    Ok(Arc::new(config.with_no_client_auth()).into())
}

/// A session with a znode of its own.
struct Client {
    frames: FrameStream<TlsStream<TcpStream>>,
    path: String,
    last_xid: i32,
    /// The replies of its last run.
    replies: usize,
}

impl Client {
    async fn open(address: SocketAddr, connector: &TlsConnector) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let stream = connector.connect(address.ip().into(), socket).await?;

        let mut client =
            Self { frames: FrameStream::new(stream), path: String::new(), last_xid: 0, replies: 0 };
        client.frames.write(&encode_connect_request(&ConnectRequest::new(SESSION_TIMEOUT_MS))).await?;
        client.frames.read_frame().await?;

        let created = client.call(&Op::create("/value-", &VALUE, SEQUENTIAL), 1).await?;
        client.path = created.path();
        Ok(client)
    }

    async fn run(mut self, load: TlsLoad, until: Instant) -> Result<Self> {
        let request = if load.is_write {
            Op::set_data(&self.path, &VALUE, -1)
        } else {
            Op::get_data(&self.path, false)
        };

        self.replies = 0;
        while Instant::now() < until {
            self.call(&request, load.depth).await?;
            self.replies += load.depth;
        }
        Ok(self)
    }

    /// Sends a request `times` times at once, and returns the last reply.
    async fn call(&mut self, request: &Op, times: usize) -> Result<Reply> {
        let mut frames = BytesMut::new();
        for _ in 0..times {
            self.last_xid += 1;
            request.put(&mut frames, self.last_xid);
        }
        self.frames.write(&frames).await?;

        loop {
            let Packet::Reply(reply) = decode_packet(self.frames.read_frame().await?)? else { continue };
            ensure!(reply.err == 0, "a request failed with the code {}", reply.err);
            if reply.xid == self.last_xid {
                return Ok(reply);
            }
        }
    }
}
