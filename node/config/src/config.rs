//! Defines the valid configuration of a member, which is all that the rest of the server sees.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use proto::server_line::ServerLine;
use proto::{Code, MemberId};

use crate::auth::AuthConfig;
use crate::listen_address::ListenAddress;
use crate::security::admin::AdminSecurity;
use crate::security::audit::AuditConfig;
use crate::security::clients::ClientTlsConfig;
use crate::security::peers::{PeerSecurity, RolloutStage};
use crate::spelling::LenientSetting;
use crate::throttle::ThrottleConfig;
use crate::whitelist::Whitelist;

/// The configuration of a member. Each part is moved to the component that needs it.
#[derive(Clone, Debug)]
pub struct Config {
    /// The text of `zoo.cfg` without passwords. Every client of the AdminServer can read it.
    pub text: String,
    /// The path of `zoo.cfg`; `None` if the text comes from the variables of a container.
    pub file: Option<PathBuf>,
    /// The settings that ZooKeeper would ignore as they are written.
    pub lenient: Vec<LenientSetting>,
    /// The keys that are set and should be equal on all members, with their values. None is secret.
    pub shared_keys: BTreeMap<String, String>,
    /// This member's id from `myid`, which names one of the `server.N` lines. 0 for a standalone
    /// server without `myid`.
    pub member: MemberId,
    /// Whether this is a standalone server, rather than a member of an ensemble.
    pub standalone: bool,
    /// Address for client connections; `None` if there is only a TLS port.
    pub client_listen: Option<ListenAddress>,
    /// The port for ClickHouse, with the extensions of its Keeper.
    pub keeper_port: Option<u16>,
    /// TLS for clients; `None` if it is disabled.
    pub tls: Option<ClientTlsConfig>,
    /// The protection of connections between members.
    pub peer_security: PeerSecurity,
    /// The protection of the AdminServer.
    pub admin_security: AdminSecurity,
    /// The audit log; `None` if it is disabled.
    pub audit: Option<AuditConfig>,
    /// Bounds of session timeouts.
    pub session: SessionConfig,
    /// The `zoo.cfg` of the ZooKeeper ensemble that a member without data follows.
    pub migrate_from: Option<PathBuf>,
    /// Whether sessions have the passwords that ZooKeeper would give them, so that they survive
    /// an export. Never `Require`.
    pub zookeeper_passwords: RolloutStage,
    /// Limits on connections and frames.
    pub clients: ClientLimits,
    /// Limits on requests and new connections, over all clients.
    pub throttle: ThrottleConfig,
    /// Duration of an fsync of the log above which a warning is logged.
    pub slow_sync_threshold: Duration,
    /// Whether a member without a leader serves reads to clients that set `readOnly`.
    pub read_only_mode: bool,
    /// Whether each read waits for a read index, as if its client had called `sync` first.
    pub linearizable_reads: bool,
    /// The four-letter words that are answered.
    pub four_letter_words: Whitelist,
    /// The AdminServer; `None` if it is disabled.
    pub admin: Option<AdminConfig>,
    /// Address of a separate metrics server for Prometheus; `None` if it is disabled. The
    /// AdminServer has the metrics too.
    pub metrics: Option<ListenAddress>,
    /// Whether Prometheus counter names end in `_total`, as in ZooKeeper 3.10 and later. Dashboards
    /// for older versions need the names without the suffix.
    pub metrics_total_suffix: bool,
    /// Whether to skip events that a reconnected client has evidently received, even though the
    /// zxid that it reports is older.
    pub infers_delivery: bool,
    /// The error for requests beyond the limits of memory and disk space.
    pub limit_error: Code,
    /// An additional pid file: `ZOOPIDFILE` in ZooKeeper's scripts.
    pub pid_file: Option<PathBuf>,
    /// Whether edited server lines take effect without a restart.
    pub reloads_server_lines: bool,
    /// Memory budget of the flight recorder, in bytes; 0 disables it.
    pub recorder_bytes: usize,
    /// Authentication schemes and super users.
    pub auth: AuthConfig,
    /// Configuration of the consensus layer: members, directories and election timeouts.
    pub consensus: runtime::Config,
    /// The ensemble as configured in ZooKeeper's terms; `None` for a standalone server.
    pub ensemble: Option<EnsembleConfig>,
}

impl Config {
    /// The port for clients without TLS, as ZooKeeper reports it: -1 if there is none.
    pub fn client_port(&self) -> i32 {
        self.client_listen.as_ref().map_or(-1, |listen| listen.port.into())
    }
}

/// Bounds of session timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionConfig {
    /// ZooKeeper's time unit, `tickTime`.
    pub tick: Duration,
    /// The shortest timeout that a session gets.
    pub timeout_min: Duration,
    /// The longest timeout that a session gets.
    pub timeout_max: Duration,
}

/// Limits on connections and frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientLimits {
    /// Connections from one IP address; 0 for no limit. Further connections are closed at once.
    pub per_address: usize,
    /// Connections of all clients; 0 for no limit. Further connections are closed at once.
    pub total: usize,
    /// Bytes of one request frame. A larger frame closes the connection.
    pub frame_bytes: usize,
    /// Connections that the kernel queues until they are accepted.
    pub backlog: u32,
}

/// Configuration of the AdminServer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminConfig {
    /// Address for HTTP connections.
    pub listen: ListenAddress,
    /// The host port to which a container engine maps the port of `listen`, if it differs.
    pub published_port: Option<u16>,
    /// Whether other hosts may use commands other than `ruok`. True only if an address is
    /// configured.
    pub serves_other_hosts: bool,
    /// Additional host names under which the AdminServer may be reached: `corral.adminHosts`.
    pub hosts: Vec<String>,
    /// Path of its commands, such as `/commands`.
    pub commands_url: String,
    /// Whether it serves backups.
    pub backups_enabled: bool,
    /// Shortest time between two backups: `admin.rateLimiterIntervalInMS`.
    pub backup_interval: Duration,
    /// What the console allows.
    pub console: ConsoleAccess,
}

/// The values of `corral.console`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleAccess {
    /// Only the overview of the members is served.
    Off,
    /// Operators see znodes, sessions and explanations.
    Read,
    /// They can also change znodes and end sessions.
    Write,
}

/// The ensemble as configured in ZooKeeper's terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnsembleConfig {
    /// `initLimit`: ticks that a member may take to join.
    pub init_limit: i32,
    /// `syncLimit`: ticks that a member may lag behind.
    pub sync_limit: i32,
    /// The `server.N` lines, as they were written at the start.
    pub servers: BTreeMap<MemberId, ServerLine>,
    /// The file with these lines, if it is not `zoo.cfg` itself.
    pub dynamic_file: Option<PathBuf>,
}
