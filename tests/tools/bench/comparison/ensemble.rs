//! Configures the measured ensembles, and reads their addresses and processes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bench::Servers;
use harness::certificates::Certificates;
use harness::{Ensemble, EnsembleOptions, ServerKind};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// Heap size of the JVMs.
pub(crate) const HEAP: &str = "-Xmx2g";

/// What the members of a row need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) voters: usize,
    pub(crate) observers: usize,
    /// Whether clients connect with TLS.
    pub(crate) has_tls: bool,
    /// Whether the members connect through relays, which can add a round-trip time.
    pub(crate) uses_relays: bool,
    pub(crate) has_disk_faults: bool,
    /// Whether Corral has `corral.linearizableReads`. ZooKeeper has no such option.
    pub(crate) has_linearizable_reads: bool,
}

impl Layout {
    /// Returns the options of the members, with the timeouts of ZooKeeper's sample configuration.
    pub(crate) fn options(self, server: ServerKind, certificates: &Certificates) -> EnsembleOptions {
        let Self { voters, observers, has_tls, uses_relays, has_disk_faults, has_linearizable_reads } = self;
        let mut options = EnsembleOptions {
            server,
            observers,
            uses_relays,
            has_disk_faults,
            has_secure_port: has_tls,
            tick_ms: 2_000,
            ..EnsembleOptions::members(voters + observers).on_disk()
        };
        options = options.with_config_line("initLimit=10").with_config_line("syncLimit=5");

        if server.is_apache() {
            // The CPU time of a compiler thread can be left out only while the thread exists.
            options = options.with_jvm_flag(HEAP).with_jvm_flag("-XX:-UseDynamicNumberOfCompilerThreads");
        } else if has_linearizable_reads {
            options = options.with_config_line("corral.linearizableReads=true");
        }

        if has_tls {
            options = options
                .with_config_line("serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory")
                .with_config_line(&format!(
                    "ssl.keyStore.location={}",
                    certificates.file("server.pem").display()
                ))
                .with_config_line("ssl.clientAuth=none");
        }
        options
    }
}

/// Returns the members as servers of a load, with TLS if there are certificates. The leader is the
/// last one, so a single client uses a follower with both servers, and two of three clients do.
pub(crate) fn servers(ensemble: &Ensemble, certificates: Option<&Certificates>) -> Result<Servers> {
    let leader = ensemble.wait_for_leader();
    let ids = ensemble.others(leader).into_iter().chain([leader]);
    let Some(certificates) = certificates else {
        return Servers::resolve(ids.map(|id| ensemble.address(id).to_string()));
    };

    let config = client_config(certificates)?;
    let servers = Servers::resolve(ids.map(|id| ensemble.secure_address(id).to_string()))?;
    Ok(servers.with_tls(move |_, socket| {
        let name = socket.peer_addr()?.ip().into();
        let mut tls = ClientConnection::new(Arc::clone(&config), name).map_err(io::Error::other)?;
        tls.complete_io(socket).map(|_| tls)
    }))
}

fn client_config(certificates: &Certificates) -> Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificates.file("authority.pem"))?)?;

    #[expect(deprecated, reason = "the server uses this provider")]
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    Ok(Arc::new(
        builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth(),
    ))
}

/// Returns the process ids of the running members.
pub(crate) fn pids(ensemble: &Ensemble) -> Vec<u32> {
    ensemble.ids().filter_map(|id| ensemble.pid(id)).collect()
}

/// Sets the round trip between all members, if they are connected through relays.
pub(crate) fn set_distance(ensemble: &Ensemble, round_trip: Duration) {
    for from in ensemble.ids() {
        ensemble
            .ids()
            .filter_map(|to| ensemble.relay(from, to))
            .for_each(|relay| relay.set_round_trip(round_trip));
    }
}
