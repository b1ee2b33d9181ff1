//! Runs a [mixed workload](checkers::mixed_workload) against three real members with 1 GiB each.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use checkers::mixed_workload::{self, Dialing, Network, WorkloadSettings, WorkloadStream};
use fastrand::Rng;
use harness::certificates::Certificates;
use harness::faults::{FaultKind, inject_faults};
use harness::idle_sessions::take_all_file_descriptors;
use harness::{Ensemble, EnsembleOptions, is_apache};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpSocket;
use tokio_rustls::TlsConnector;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A majority keeps serving through each of these.
const FAULTS: [FaultKind; 5] =
    [FaultKind::Kill, FaultKind::KillAndWait, FaultKind::Freeze, FaultKind::Isolate, FaultKind::Restart];

/// Runs one workload, and prints what its clients have seen. Every second seed has faults, and
/// every third has TLS. Returns whether all guarantees have held.
pub(crate) fn run(seed: u64) -> bool {
    take_all_file_descriptors();
    let mut random = Rng::with_seed(seed);
    let has_faults = seed % 2 == 1;
    // The jars that start ZooKeeper cannot speak TLS.
    let certificates = (seed.is_multiple_of(3) && !is_apache()).then(Certificates::new);
    let mut ensemble = Ensemble::start(&options(certificates.as_ref()));

    let settings = WorkloadSettings {
        members: 3,
        overloaded_member: random.usize(..3),
        clients: random.usize(100..1_000),
        heavy_clients: random.usize(..60),
        timeout: TIMEOUT,
        value_bytes: 900_000,
        watches: random.usize(1_000..10_000),
        changes: random.usize(5_000..40_000),
        slow_bytes_per_second: 300_000..1_000_000,
        has_faults,
    };
    let clients = settings.clients;
    let sockets = Sockets { addresses: ensemble.addresses(), tls: certificates.as_ref().map(connector) };

    // The faults are injected on this thread, which may block. The future `faults` tells it when
    // the load begins, and then waits until the faults are over.
    let (begin, has_begun) = std::sync::mpsc::channel();
    let (end, has_ended) = tokio::sync::oneshot::channel::<()>();
    let faults = async move {
        begin.send(()).expect("the thread of the faults waits");
        let _dropped = has_ended.await;
    };

    let began_at = Instant::now();
    let report = std::thread::scope(|scope| {
        let workload = scope.spawn(|| {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
            runtime.block_on(mixed_workload::run(seed, settings, Box::new(sockets), faults))
        });
        if has_begun.recv().is_ok() && has_faults {
            inject_faults(&mut ensemble, &FAULTS, &mut random, TIMEOUT / 2, |_| {});
        }
        drop(end);
        workload.join().expect("the workload does not panic")
    });

    println!(
        "workload {seed}{}{}: {clients} clients, {} events, {} disconnects, {} sessions ended, \
         {} MiB, {} s, {} violations",
        if has_faults { ", faults" } else { "" },
        if certificates.is_some() { ", TLS" } else { "" },
        report.events,
        report.disconnects,
        report.ended_sessions,
        ensemble.ids().map(|id| ensemble.peak_memory_mib(id)).max().unwrap_or(0),
        began_at.elapsed().as_secs(),
        report.violations.len(),
    );
    if !report.violations.is_empty() {
        report.violations.iter().take(10).for_each(|violation| println!("  {violation}"));
        println!("the logs are in {}", ensemble.keep_files().display());
        println!("to repeat: make faults ARGS=\"--minutes 0 --workloads 1 --seed {seed}\"");
    }
    report.violations.is_empty()
}

fn options(certificates: Option<&Certificates>) -> EnsembleOptions {
    let options = EnsembleOptions { tick_ms: 2_000, ..EnsembleOptions::members(3) }
        .with_relays()
        .with_jvm_flag("-Xmx4g")
        .with_config_line("initLimit=10\nsyncLimit=5\nmaxClientCnxns=0\ncorral.memoryMaxMiB=204");
    let Some(certificates) = certificates else { return options };

    options
        .with_config_line(&certificates.config_lines(&certificates.file("server.pem")).join("\n"))
        .with_config_line("client.portUnification=true\nssl.clientAuth=none")
}

fn connector(certificates: &Certificates) -> TlsConnector {
    let authority = CertificateDer::from_pem_file(certificates.file("authority.pem"));
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authority);

    #[expect(deprecated, reason = "the server uses this provider")]
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("the provider has them");
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into()
}

struct Sockets {
    addresses: Vec<SocketAddr>,
    tls: Option<TlsConnector>,
}

impl Network for Sockets {
    fn dial(&self, member: usize, _is_narrow: bool) -> Dialing<'_> {
        Box::pin(async move {
            // All streams are narrow. Otherwise the kernel would hold seconds of old events for a
            // client that this process is too busy to run.
            let socket = TcpSocket::new_v4().ok()?;
            socket.set_recv_buffer_size(128 << 10).ok()?;
            socket.set_send_buffer_size(128 << 10).ok()?;
            socket.set_nodelay(true).ok()?;

            let address = self.addresses[member];
            let stream = socket.connect(address).await.ok()?;
            Some(match &self.tls {
                Some(tls) => Box::new(tls.connect(address.ip().into(), stream).await.ok()?),
                None => Box::new(stream) as Box<dyn WorkloadStream>,
            })
        })
    }
}
