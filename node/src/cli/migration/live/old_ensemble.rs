//! Knows the voters of the ZooKeeper ensemble, and connects to its leader.
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use consensus::PeerStream;
use node::config::{ConfigError, LocalHost, Secret, ServerLine, ZooKeeperConfig};
use node::tls::Connector;
use proto::MemberId;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cli::migration::review::special_quorum_key;

/// An observer's id is this plus that of its member. ZooKeeper's own ids end at 255.
const OBSERVER_ID_BASE: u64 = 1_000;

const CONNECT_WAIT: Duration = Duration::from_secs(1);
const LOGIN_WAIT: Duration = Duration::from_secs(10);

/// Server lines by id.
pub(super) type Servers = BTreeMap<u64, ServerLine>;

/// The configuration of the ensemble, with the credentials for its leader.
pub(super) struct OldEnsemble {
    pub(super) config: ZooKeeperConfig,
    pub(super) observer_id: u64,
    tls: Option<Connector>,
    login: Option<(String, Secret)>,
}

impl OldEnsemble {
    pub(super) fn new(config: ZooKeeperConfig, member: MemberId) -> Result<Self> {
        let stores = config.quorum_tls(&LocalHost)?.and_then(|tls| Some((tls.trust_store?, tls.key_store)));
        let tls = stores.map(|(trusted, own)| Connector::load(&trusted, Some(&own))).transpose()?;
        let login = config.quorum_login(&LocalHost)?;
        Ok(Self { config, observer_id: OBSERVER_ID_BASE + member.get(), tls, login })
    }

    /// The voters by the leader's server lines, or without any by the file. A server in the file
    /// keeps its addresses from there: the leader may know itself as `0.0.0.0`.
    ///
    /// # Errors
    /// A server has the observer's id, so the leader would count the observer in its place. Or
    /// a minority may commit, so the end of a majority would prove nothing.
    pub(super) fn voters(&self, lines: &str) -> Result<Servers> {
        let mut servers = Servers::new();
        for (id, text) in lines.lines().filter_map(|line| line.strip_prefix("server.")?.split_once('=')) {
            let (id, reported) = (id.parse()?, ServerLine::parse(text).map_err(anyhow::Error::msg)?);
            let mut line = self.config.servers.get(&id).unwrap_or(&reported).clone();
            (line.observer, line.client) = (reported.observer, line.client.take().or(reported.client));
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
        servers.retain(|_, line| !line.observer);
        ensure!(
            servers.len() > 1,
            ConfigError::general("ZooKeeper has only one voter: stop it, and use `corral import`")
        );
        let voters = servers.keys().copied().collect();
        let reported = lines.lines().filter_map(|line| line.split_once('='));
        if let Some(key) =
            special_quorum_key(self.config.entries(), &voters).or(special_quorum_key(reported, &voters))
        {
            bail!(ConfigError::general(format!(
                "ZooKeeper has `{key}`, so its quorum is no plain majority: stop it, and use `corral import`"
            )));
        }
        Ok(servers)
    }

    /// Connects to a voter's quorum port. `None` if that is closed: only a leader listens there.
    pub(super) async fn connect(&self, voter: &ServerLine) -> Result<Option<Box<dyn PeerStream>>> {
        let Ok(Ok(stream)) = timeout(CONNECT_WAIT, TcpStream::connect(voter.address().host_and_port())).await
        else {
            return Ok(None);
        };
        stream.set_nodelay(true)?;
        timeout(LOGIN_WAIT, self.authenticate(stream, &voter.address().host))
            .await
            .context("the login timed out")?
            .map(Some)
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
            node::log_in_to_zookeeper(&mut stream, user, password).await.context("SASL failed")?;
        }
        Ok(stream)
    }
}
