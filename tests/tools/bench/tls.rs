//! Measures reads and writes over TLS and in plain text, with Corral and ZooKeeper.
//!
//! `tls [OTHER_BINARY]` prints the rate of each load, and the members' CPU time for a request. The
//! argument adds another build of Corral, such as the one before a change. The servers take turns
//! and keep their members, so that ZooKeeper's JVMs stay warm.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::BytesMut;
use harness::certificates::Certificates;
use harness::connection::{ConnectRequest, FrameStream, Reply, decode_packet, encode_connect_request};
use harness::op::flags::SEQUENTIAL;
use harness::{Ensemble, EnsembleOptions, Op, Packet, ServerKind, process};
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

const TURNS: usize = 9;
const MEASUREMENT: Duration = Duration::from_secs(2);

/// For each load, before the first turn. Together, ZooKeeper's JVMs get 80 s.
const JVM_WARM_UP: Duration = Duration::from_secs(10);

const SESSION_TIMEOUT_MS: i32 = 40_000;
const VALUE: [u8; 100] = [7; 100];

/// Each connection sends `depth` requests together, and waits for all replies.
#[derive(Clone, Copy)]
struct Load {
    is_write: bool,
    connections: usize,
    depth: usize,
    uses_tls: bool,
}

/// One of the compared servers.
struct Side {
    name: &'static str,
    ensemble: Ensemble,
}

/// The figures of one load in one turn.
#[derive(Clone, Copy)]
struct Sample {
    per_second: f64,
    cpu_micros: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let certificates = Certificates::new();
    let connector = connector(&certificates)?;
    let mut sides = vec![
        Side::start("Corral", ServerKind::Corral, None, &certificates),
        Side::start("ZooKeeper", ServerKind::Apache39, None, &certificates),
    ];
    let other_binary = std::env::args_os().nth(1).map(PathBuf::from);
    sides.extend(
        other_binary
            .map(|binary| Side::start("other build", ServerKind::Corral, Some(&binary), &certificates)),
    );

    for load in Load::all() {
        sides[1].measure(load, &connector, JVM_WARM_UP).await?;
    }

    println!("| load | server | per second | CPU µs for each | Corral's rate is | Corral's CPU time is |");
    println!("|---|---|---:|---:|---:|---:|");
    for load in Load::all() {
        let mut samples = vec![Vec::new(); sides.len()];
        for _ in 0..TURNS {
            for (side, samples) in sides.iter().zip(&mut samples) {
                samples.push(side.measure(load, &connector, MEASUREMENT).await?);
            }
        }
        for (side, own) in sides.iter().zip(&samples) {
            print_row(load, side, own, &samples[0]);
        }
    }
    Ok(())
}

/// Prints medians. A ratio is the median of the turns' ratios, so a drift in the machine's speed
/// cancels out.
fn print_row(load: Load, side: &Side, own: &[Sample], corral: &[Sample]) {
    let median = |figure: &dyn Fn(&Sample, &Sample) -> f64| {
        let mut values: Vec<_> = own.iter().zip(corral).map(|(own, corral)| figure(own, corral)).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };

    println!(
        "| {}, {} × {}, {} | {} | {:.0} | {:.1} | {:.2} | {:.2} |",
        if load.is_write { "set" } else { "get" },
        load.connections,
        load.depth,
        if load.uses_tls { "TLS" } else { "plain" },
        side.name,
        median(&|own, _| own.per_second),
        median(&|own, _| own.cpu_micros),
        median(&|own, corral| corral.per_second / own.per_second),
        median(&|own, corral| corral.cpu_micros / own.cpu_micros),
    );
}

fn connector(certificates: &Certificates) -> Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificates.file("authority.pem"))?)?;

    #[expect(deprecated, reason = "the server uses this provider")]
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    Ok(Arc::new(config.with_no_client_auth()).into())
}

impl Load {
    fn all() -> Vec<Self> {
        let mut loads = Vec::new();
        for uses_tls in [true, false] {
            for (connections, depth) in [(1, 1), (32, 16)] {
                loads.extend([false, true].map(|is_write| Self { is_write, connections, depth, uses_tls }));
            }
        }
        loads
    }
}

impl Side {
    fn start(
        name: &'static str,
        server: ServerKind,
        binary: Option<&Path>,
        certificates: &Certificates,
    ) -> Self {
        let options =
            EnsembleOptions { tick_ms: 2_000, server, has_secure_port: true, ..EnsembleOptions::members(3) };
        let options = options
            .on_disk()
            .with_jvm_flag("-Xmx2g")
            .with_config_line("serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory")
            .with_config_line(&format!("ssl.keyStore.location={}", certificates.file("server.pem").display()))
            .with_config_line("ssl.clientAuth=none");

        let mut ensemble = Ensemble::prepare(&options);
        for id in ensemble.ids() {
            ensemble.set_binary(id, binary.map(Path::to_owned));
        }
        ensemble.start_all();
        Self { name, ensemble }
    }

    async fn measure(&self, load: Load, connector: &TlsConnector, time: Duration) -> Result<Sample> {
        // A single client is at a follower, as two of three clients are.
        let leader = self.ensemble.wait_for_leader();
        let mut members: Vec<_> = self.ensemble.ids().collect();
        members.sort_by_key(|id| *id == leader);

        let mut clients = Vec::new();
        for &id in members.iter().cycle().take(load.connections) {
            clients.push(if load.uses_tls {
                Client::open(self.ensemble.secure_address(id), Some(connector)).await?
            } else {
                Client::open(self.ensemble.address(id), None).await?
            });
        }

        let began_at = Instant::now();
        let cpu_before = self.cpu_time();
        let running: JoinSet<_> =
            clients.into_iter().map(|client| client.run(load, began_at + time)).collect();
        let clients = running.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
        let elapsed = began_at.elapsed();
        let cpu_time = self.cpu_time().saturating_sub(cpu_before);

        let replies = clients.iter().map(|client| client.replies).sum::<usize>() as f64;
        for mut client in clients {
            client.call(&Op::close_session(), 1).await?;
        }
        Ok(Sample {
            per_second: replies / elapsed.as_secs_f64(),
            cpu_micros: cpu_time.as_secs_f64() * 1e6 / replies,
        })
    }

    fn cpu_time(&self) -> Duration {
        let threads = self.ensemble.ids().filter_map(|id| process::threads(self.ensemble.pid(id)?));
        threads.flatten().map(|thread| thread.cpu_time).sum()
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A session with a znode of its own.
struct Client {
    frames: FrameStream<Box<dyn Stream>>,
    path: String,
    last_xid: i32,
    replies: usize,
}

impl Client {
    async fn open(address: SocketAddr, tls: Option<&TlsConnector>) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match tls {
            Some(connector) => Box::new(connector.connect(address.ip().into(), socket).await?),
            None => Box::new(socket),
        };

        let mut client =
            Self { frames: FrameStream::new(stream), path: String::new(), last_xid: 0, replies: 0 };
        client.frames.write(&encode_connect_request(&ConnectRequest::new(SESSION_TIMEOUT_MS))).await?;
        client.frames.read_frame().await?;

        let created = client.call(&Op::create("/value-", &VALUE, SEQUENTIAL), 1).await?;
        client.path = created.path();
        Ok(client)
    }

    async fn run(mut self, load: Load, until: Instant) -> Result<Self> {
        let request = if load.is_write {
            Op::set_data(&self.path, &VALUE, -1)
        } else {
            Op::get_data(&self.path, false)
        };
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
