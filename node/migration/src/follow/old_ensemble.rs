//! Tracks the servers of the ZooKeeper ensemble, and connects to its leader.
//!
//! A migrating member connects to the leader's quorum port as an observer, with TLS and SASL if
//! ZooKeeper requires them. The servers come from ZooKeeper's `zoo.cfg` at first, and later from
//! the server lines that the leader sends. An ensemble that cannot be taken over safely is
//! rejected.
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use consensus::PeerStream;
use node_config::{ConfigError, LocalHost, Secret, ServerLine, ZooKeeperConfig};
use node_security::tls::Connector;
use proto::MemberId;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::quorum_login;
use crate::old_servers::{ServerState, client_addresses};
use crate::record::OldServer;
use crate::review::special_quorum_key;

/// A member follows ZooKeeper as the observer with this id plus its own.
const OBSERVER_ID_BASE: u64 = 1_000;

const CONNECT_WAIT: Duration = Duration::from_secs(1);
const LOGIN_WAIT: Duration = Duration::from_secs(10);

/// How long to wait for a new leader to begin serving, and how often to check.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const ELECTION_PAUSE: Duration = Duration::from_millis(50);

/// Server lines by id.
pub(super) type ServerLines = BTreeMap<MemberId, ServerLine>;

/// The configuration of the ensemble, with the credentials for its leader.
pub(crate) struct OldEnsemble {
    pub(super) config: ZooKeeperConfig,
    pub(super) observer_id: MemberId,
    tls: Option<Connector>,
    /// User and password for SASL between the servers.
    login: Option<(String, Secret)>,
}

impl OldEnsemble {
    /// # Errors
    /// The file describes an ensemble that cannot be followed, or names unreadable credentials.
    pub(crate) fn new(config: ZooKeeperConfig, member: MemberId) -> Result<Self> {
        let stores = config.quorum_tls(&LocalHost)?.and_then(|tls| Some((tls.trust_store?, tls.key_store)));
        let tls = stores.map(|(trusted, own)| Connector::load(&trusted, Some(&own))).transpose()?;
        let login = config.quorum_login(&LocalHost)?;

        let ensemble = Self {
            config,
            // ZooKeeper's ids are signed 64-bit numbers.
            observer_id: MemberId::new((OBSERVER_ID_BASE + member.get()) % (1 << 63)),
            tls,
            login,
        };
        // Validate the server lines of `zoo.cfg`.
        ensemble.server_lines("")?;
        Ok(ensemble)
    }

    /// The server with this line, with the addresses of its client port.
    pub(super) fn server(&self, line: &ServerLine) -> OldServer {
        let addresses =
            client_addresses(line, self.config.client_port(), self.config.text("clientPortAddress"));
        OldServer { host: line.address().host.clone(), addresses, is_voter: !line.observer }
    }

    /// Parses the leader's server lines, or uses those of `zoo.cfg` if there are none. A server
    /// that is in `zoo.cfg` keeps the addresses given there, because the leader may list itself as
    /// `0.0.0.0`.
    ///
    /// # Errors
    /// A server has the observer's id, so the leader would count the observer in its place. Or
    /// there is only one voter. Or a minority can commit, so the loss of a majority would prove
    /// nothing.
    pub(super) fn server_lines(&self, lines: &str) -> Result<ServerLines> {
        let mut servers = ServerLines::new();
        for (id, text) in lines.lines().filter_map(|line| line.strip_prefix("server.")?.split_once('=')) {
            let id = id.parse()?;
            let reported = ServerLine::parse(text).map_err(anyhow::Error::msg)?;
            let mut line = self.config.servers.get(&id).unwrap_or(&reported).clone();
            line.observer = reported.observer;
            line.client = line.client.take().or(reported.client);
            servers.insert(id, line);
        }
        if servers.is_empty() {
            servers.clone_from(&self.config.servers);
        }

        let id = self.observer_id;
        ensure!(
            !servers.contains_key(&id),
            ConfigError::general(format!("ZooKeeper has a server {id}: choose another `myid`"))
        );

        let voters: BTreeSet<MemberId> =
            servers.iter().filter(|(_, line)| !line.observer).map(|(id, _)| *id).collect();
        ensure!(
            voters.len() > 1,
            ConfigError::general("ZooKeeper has only one voter: stop it, and use `corral import`")
        );

        let reported = lines.lines().filter_map(|line| line.split_once('='));
        if let Some(key) =
            special_quorum_key(self.config.entries(), &voters).or(special_quorum_key(reported, &voters))
        {
            bail!(ConfigError::general(format!(
                "ZooKeeper has `{key}`, so its quorum is not a plain majority: stop it, and use \
                 `corral import`"
            )));
        }
        Ok(servers)
    }

    /// Connects to a voter's quorum port. Returns `None` if it is closed, because only a leader
    /// listens there.
    pub(super) async fn connect(&self, voter: &ServerLine) -> Result<Option<Box<dyn PeerStream>>> {
        let Ok(Ok(stream)) = timeout(CONNECT_WAIT, TcpStream::connect(voter.address().host_and_port())).await
        else {
            return Ok(None);
        };
        stream.set_nodelay(true)?;
        super::leader_link::detect_outages(&stream)?;

        if timeout(ELECTION_WAIT, self.is_established(voter)).await != Ok(true) {
            return Ok(None);
        }
        timeout(LOGIN_WAIT, self.authenticate(stream, &voter.address().host))
            .await
            .context("the login timed out")?
            .map(Some)
    }

    /// Waits until a new leader has its quorum. ZooKeeper 3.4.6 would count this observer among the
    /// servers that choose the epoch, in place of a voter that may know a higher one. Returns
    /// `false` if the address belongs to a member of Corral.
    async fn is_established(&self, voter: &ServerLine) -> bool {
        loop {
            match ServerState::at_any(&self.server(voter).addresses).await {
                ServerState::NotServing => sleep(ELECTION_PAUSE).await,
                state => return state != ServerState::Corral,
            }
        }
    }

    async fn authenticate(&self, stream: TcpStream, host: &str) -> Result<Box<dyn PeerStream>> {
        let checks_name = self
            .config
            .text("ssl.quorum.hostnameVerification")
            .is_none_or(|value| !value.eq_ignore_ascii_case("false"));

        let mut stream: Box<dyn PeerStream> = match &self.tls {
            Some(tls) => {
                Box::new(tls.connect(stream, checks_name.then_some(host)).await.context("TLS failed")?)
            }
            None => Box::new(stream),
        };

        if let Some((user, password)) = &self.login {
            quorum_login::log_in(&mut stream, user, password).await.context("SASL failed")?;
        }
        Ok(stream)
    }
}
