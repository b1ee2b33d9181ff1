//! Starts and stops a member.
//!
//! This module wires the subsystems together, and [`Server`] owns their tasks. [`ServerBuilder`]
//! creates the state that all connections share.
//!
//! [`Server::start`] takes these steps:
//!
//! 1. It checks the audit file and the keytab, loads the certificates and binds the client ports.
//!    So a wrong path or a port in use fails before the data on disk is opened.
//! 2. It starts `consensus`, which loads the state. `consensus` is given the apply listener, and
//!    the `peer_handshake` that secures the connections between members.
//! 3. It starts the background tasks, such as the one that decides whether the member serves
//!    clients, and those that reload certificates.
//! 4. It opens the operator ports. The member keeps running if that fails.
//! 5. It accepts clients.
//!
//! [`Server::shutdown`] ends the connections first and `consensus` after them, because requests in
//! flight need `consensus` for their replies.

mod differences;
mod peer_handshake;

use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use consensus::{ClusterProbe, Consensus};
use futures_util::future::OptionFuture;
use machine::Machine;
use node_config::{Config, ListenAddress, TlsConfig, version, with_brackets};
use node_core::builder::ServerBuilder;
use node_core::client::ClientListener;
use node_core::context::ServerContext;
use node_core::serving::Serving;
use node_core::session::mailbox::CloseReason;
use node_core::stuck_work;
use node_explain::responder::Inspector;
use node_security::audit::AuditLog;
use node_security::auth::TicketChecker;
use node_security::tls::{Audience, ClientTls, ReloadingTls};
use node_telemetry::recorder::series::{HandOver, MemberEventKind};
use proto::limits::{CLOSE_TIMEOUT, SHUTDOWN_TIMEOUT};
use runtime::watch_channel;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::admin::{AdminState, ClientQuestions, FourLetterWords, HttpServer, admin_routes, metrics_routes};
use crate::maintenance::{self, CallHandler};
use crate::recording::{archiver, sampler};

/// A running member.
pub struct Server {
    context: Arc<ServerContext>,
    tasks: TaskTracker,
    audit: Option<Arc<AuditLog>>,
}

impl Server {
    /// Starts a member. It answers four-letter words at once, and accepts sessions as soon as it
    /// has recovered its state and knows a leader. `in_memory` is the state taken over from
    /// ZooKeeper, if any.
    ///
    /// # Errors
    /// If an address cannot be bound, TLS cannot be configured, or the data on disk cannot be
    /// opened.
    pub async fn start(config: Config, in_memory: Option<Machine>) -> anyhow::Result<Self> {
        log_start(&config);
        let builder = ServerBuilder::new(config);
        let Some(audit) = builder.audit.clone() else { return Self::start_parts(builder, in_memory).await };

        audit.check_writable()?;
        let started = Self::start_parts(builder, in_memory).await;
        audit.server_started(started.is_ok()).await;
        started
    }

    /// Checks the files that a start will need, and returns a probe for querying the other members
    /// before the start.
    ///
    /// # Errors
    /// Names the file that cannot be used.
    pub fn prepare(config: &Config) -> anyhow::Result<ClusterProbe> {
        let [_, peer_tls, _] = load_certificates(config)?;
        TicketChecker::check(&config.auth)?;
        AuditLog::new(config, Default::default()).map_or(Ok(()), |audit| audit.check_writable())?;
        Ok(ClusterProbe::new(config.consensus.clone(), peer_handshake::configure(config, peer_tls)))
    }

    async fn start_parts(builder: ServerBuilder, in_memory: Option<Machine>) -> anyhow::Result<Self> {
        let config = &builder.config;
        let [client_tls, peer_tls, admin_tls] = load_certificates(config)?;
        TicketChecker::check(&config.auth)?;
        let sockets = bind_client_ports(config, client_tls.clone()).await?;

        let handshake = peer_handshake::configure(config, peer_tls.clone());
        let consensus =
            Consensus::start(config.consensus.clone(), handshake, builder.apply_listener(), in_memory)
                .await?;
        let audit = builder.audit.clone();
        let (context, background_tasks) = builder.build(consensus);

        let tasks = TaskTracker::new();
        let shutdown = &context.shutdown;
        tasks.spawn(background_tasks);
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(sampler::run(context.clone())));
        tasks.spawn(archiver::run(context.clone()));
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(stuck_work::log_changes(context.clone())));
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(differences::report(context.clone())));
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(maintenance::drain::run(context.clone())));
        context.consensus.set_inspector(Box::new(CallHandler::new(&context, Inspector::new(&context))));
        context.explainer.get_or_init(|| Box::new(ClientQuestions::new(&context)));

        for tls in [client_tls, peer_tls, admin_tls.clone()].into_iter().flatten() {
            tasks.spawn(shutdown.clone().run_until_cancelled_owned(tls.run(context.metrics.clone())));
        }

        let probed = context.clone();
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(async move {
            OptionFuture::from(probed.ticket_checker.as_ref().map(TicketChecker::probe)).await
        }));
        if let Some(audit) = audit.clone() {
            tasks.spawn(shutdown.clone().run_until_cancelled_owned(audit.run()));
        }

        let admin_state = Arc::new(AdminState::new(context.clone()));
        if let Some(admin) = &context.config.admin {
            let routes = admin_routes(admin_state.clone(), admin);
            if let Some(server) = open_port("AdminServer", &admin.listen, routes, admin_tls).await {
                admin_state.issue_token(&server.addresses());
                tasks.spawn(server.accept(tasks.clone(), shutdown.clone()));
            }
        }
        if let Some(listen) = &context.config.metrics
            && let Some(server) =
                open_port("metrics", listen, metrics_routes(admin_state.clone()), None).await
        {
            tasks.spawn(server.accept(tasks.clone(), shutdown.clone()));
        }

        for (listener, address) in sockets {
            let clients = if listener.is_keeper() { "ClickHouse" } else { "clients" };
            listener.spawn(context.clone(), Arc::new(FourLetterWords(admin_state.clone())), &tasks);
            // Test containers wait for this exact ZooKeeper log message.
            tracing::info!("binding to port {address}: listening for {clients}");
        }

        Ok(Self { context, tasks, audit })
    }

    /// Returns the consensus status of this member, as a channel that shows each change.
    pub fn status(&self) -> watch_channel::Receiver<consensus::Status> {
        self.context.consensus.status()
    }

    /// Whether this member serves reads and writes.
    pub fn serves(&self) -> bool {
        *self.context.serving.borrow() == Serving::ReadWrite
    }

    /// This member's part in the ensemble.
    pub fn consensus(&self) -> &Consensus {
        &self.context.consensus
    }

    /// Checks the files that a start would need, and starts nothing.
    ///
    /// # Errors
    /// Names the file that cannot be used, or the certificate that peers or clients would refuse.
    pub fn check(config: &Config) -> anyhow::Result<()> {
        load_certificates(config)?.iter().flatten().try_for_each(|tls| tls.check())?;
        TicketChecker::check(&config.auth)?;
        AuditLog::new(config, Default::default()).map_or(Ok(()), |audit| audit.check_access())
    }

    /// The upper 32 bits of this member's last zxid.
    pub fn epoch(&self) -> u64 {
        self.context.consensus.read(|machine| machine.last_zxid().epoch())
    }

    /// Whether any znode has a TTL.
    pub fn has_ttl_znodes(&self) -> bool {
        self.context.consensus.read(Machine::has_ttl_znodes)
    }

    /// Reports in the metrics whether the ZooKeeper ensemble that Corral has replaced serves again.
    pub fn set_zookeeper_serves(&self, serves: bool) {
        self.context.metrics.zookeeper_serves.set(serves.into());
    }

    /// Waits until a local fault stops consensus, or this member finds that its log has diverged
    /// from a majority's.
    pub async fn wait_for_fault(&self) {
        // An error means that the sender is gone, and with it consensus.
        let mut status = self.context.consensus.status();
        drop(status.wait_for(|status| status.stopped || status.restart.is_some()).await);
    }

    /// Stops the member. A leader first transfers its leadership. Then the member accepts no more
    /// connections, completes requests in flight within [`SHUTDOWN_TIMEOUT`], closes connections
    /// after their last reply, and stops consensus.
    pub async fn shutdown(&self) {
        if self.context.consensus.status().borrow().role == consensus::Role::Leader {
            self.context.recorder.member_event(MemberEventKind::HandsOver(HandOver::Stopped));
        }
        // Transfer first, while all clients are still being served. They see a pause of only a few
        // round trips.
        self.context.consensus.transfer_leadership().await;

        self.context.shutdown.cancel();
        self.tasks.close();
        if timeout(SHUTDOWN_TIMEOUT, self.tasks.wait()).await.is_err() {
            self.context.registry.close_all(CloseReason::Shutdown);
            if timeout(2 * CLOSE_TIMEOUT, self.tasks.wait()).await.is_err() {
                tracing::warn!(connections = self.tasks.len(), "connections did not close in time");
            }
        }

        self.context.consensus.shutdown().await;
        archiver::save_records(&self.context).await;
        if let Some(audit) = &self.audit {
            audit.server_stopped().await;
        }
    }
}

/// Logs who this member is, and which members its configuration names.
fn log_start(config: &Config) {
    let list = |observer: bool| {
        let lines = config.consensus.servers.0.iter().filter(|(_, line)| line.observer == observer);
        let members =
            Vec::from_iter(lines.map(|(id, line)| format!("{id}={}", line.address().host_and_port())));
        (!members.is_empty()).then(|| members.join(","))
    };
    tracing::info!(
        member = %config.member,
        version = version::corral(),
        data_dir = %config.consensus.data_dir.display(),
        data_log_dir = %config.consensus.log_dir.display(),
        voters = list(false),
        observers = list(true),
        "Corral starts"
    );
}

/// The certificates of the client port, the peer port and the AdminServer.
fn load_certificates(config: &Config) -> anyhow::Result<[Option<Arc<ReloadingTls>>; 3]> {
    let peer_tls = config.peer_security.tls.as_ref();
    let load = |port, tls: &TlsConfig| {
        // A port that shares its stores with the peer port must accept or refuse a renewed
        // certificate together with it.
        let is_shared = peer_tls
            .is_some_and(|peer| (&peer.key_store, &peer.trust_store) == (&tls.key_store, &tls.trust_store));
        let audience = if is_shared { peer_handshake::audience(config) } else { Audience::Clients };
        ReloadingTls::load(port, tls, audience)
    };

    Ok([
        config.tls.as_ref().map(|clients| load("client", &clients.tls)).transpose()?,
        peer_tls.map(|tls| load("peer", tls)).transpose()?,
        config.admin_security.tls.as_ref().map(|tls| load("admin", tls)).transpose()?,
    ])
}

/// Binds whichever of the TLS port, the plain port and the Keeper port are configured. The Keeper
/// port is for ClickHouse. Returns each listener with its address for the log.
async fn bind_client_ports(
    config: &Config,
    certificates: Option<Arc<ReloadingTls>>,
) -> anyhow::Result<Vec<(ClientListener, String)>> {
    let tls = config.tls.as_ref().zip(certificates);
    let tls = tls.map(|(config, certificates)| (Arc::new(ClientTls::new(config, certificates)), config));
    let secure = tls.as_ref().and_then(|(_, config)| config.listen.as_ref());
    let plain = config.client_listen.as_ref();
    // The Keeper port accepts what the client ports accept at the same address, and never more.
    let keeper =
        config.keeper_port.zip(secure.or(plain)).map(|(port, like)| ListenAddress { port, ..like.clone() });
    let is_keeper_secure =
        keeper.as_ref().is_some_and(|keeper| plain.is_none_or(|plain| plain.host != keeper.host));

    let mut sockets = Vec::new();
    // Each port has its address, whether it requires TLS, and whether it is the Keeper port.
    let ports = [(secure, true, false), (keeper.as_ref(), is_keeper_secure, true), (plain, false, false)];
    for (listen, is_secure, is_keeper) in ports {
        let Some(listen @ ListenAddress { host, port }) = listen else { continue };

        let socket = ClientListener::bind(listen, config.clients.backlog).await;
        let socket = socket.with_context(|| {
            let clients = if is_keeper { "ClickHouse (`corral.keeperPort`)" } else { "clients" };
            format!("cannot listen for {clients} on {host} port {port}")
        })?;
        let port = socket.address().context("cannot read the address of a client port")?.port();

        let socket = match &tls {
            Some((tls, _)) if is_secure => socket.with_tls(tls.clone()),
            Some((tls, config)) if config.unified || is_keeper => socket.with_optional_tls(tls.clone()),
            _ => socket,
        };

        // Format the address as Java does.
        sockets.push((socket.for_keeper(is_keeper), format!("{host}/{}:{port}", with_brackets(host))));
    }
    Ok(sockets)
}

/// Opens an operator port. A failure does not stop the start, because the ensemble needs the member
/// more than operators need the port.
async fn open_port(
    name: &str,
    listen: &ListenAddress,
    routes: Router,
    tls: Option<Arc<ReloadingTls>>,
) -> Option<HttpServer> {
    let ListenAddress { host, port } = listen;
    match HttpServer::bind(listen, routes, tls).await {
        Ok(server) => {
            let address =
                server.addresses().first().map_or_else(|| format!("{host}:{port}"), ToString::to_string);
            tracing::info!(%address, "listening for operators: {name}");
            Some(server)
        }
        Err(error) => {
            tracing::error!(%host, port, %error, "cannot open the {name} port; the member runs without it");
            None
        }
    }
}
