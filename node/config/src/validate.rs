//! Builds a valid configuration from the keys that are set.
//!
//! [`validate`] first works out who this member is and where it listens, because other settings
//! depend on that. It then fills the [`Config`], mostly with one function per topic. Each key is
//! read together with its range and its default, for example:
//!
//! ```text
//! settings.number("initLimit", 1..=i32::MAX)?.unwrap_or(10)
//! ```
//!
//! The first error ends the validation, whereas warnings collect in [`Settings`].
use std::path::{Path, PathBuf};
use std::time::Duration;

use machine::EntryFlags;
use proto::server_line::{ServerLine, with_brackets};
use proto::server_list::ServerList;
use proto::{Code, limits};
use runtime::{ContainerCleanup, ElectionTimeouts, FeatureLevelConfig, LogRetention};

use super::config::{AdminConfig, ClientLimits, Config, ConsoleAccess, EnsembleConfig, SessionConfig};
use super::drift::shared_keys;
use super::error::ConfigError;
use super::host::HostEnvironment;
use super::java_flags::JavaFlags;
use super::listen_address::{ListenAddress, listen_address};
use super::members::{check_peer_type, member, servers};
use super::published::lines_to_publish;
use super::settings::Settings;
use super::throttle::throttle;
use super::{AdminSecurity, PeerSecurity, RolloutStage, Whitelist, auth, memory, security, version};

/// Default for the shortest time between two backups. ZooKeeper's documentation says five minutes,
/// but its code treats the value as microseconds, which results in this interval.
const BACKUP_INTERVAL_MS: u64 = 300;

/// Validates all keys, and reads the files that they name from `host`.
pub(super) fn validate(
    settings: &mut Settings,
    flags: &JavaFlags,
    host: &dyn HostEnvironment,
) -> Result<Config, ConfigError> {
    let data_dir = directory(settings, "dataDir", host)?
        .ok_or_else(|| ConfigError::general("`dataDir` is missing: set the directory for the state"))?;
    let log_dir = directory(settings, "dataLogDir", host)?.unwrap_or_else(|| data_dir.clone());

    // The longest session timeout is 20 ticks by default, and clients receive it in 32 bits.
    let tick_ms = settings.number("tickTime", 1..=i32::MAX as u64 / 20)?.unwrap_or(3000);
    let tick = Duration::from_millis(tick_ms);
    if tick_ms <= 10 {
        settings.warn(
            "tickTime",
            "this value is in milliseconds, so sessions will expire at once; 2000 is usual",
        );
    }

    // Find the members, and this member's own server line.
    let servers = servers(settings, host)?;
    let standalone_enabled = settings.flag("standaloneEnabled")?.unwrap_or(true);
    if servers.is_empty() && !standalone_enabled {
        return Err(settings.invalid("standaloneEnabled", "needs `server.N` lines, and there are none"));
    }

    let standalone = servers.is_empty() || (servers.len() == 1 && standalone_enabled);
    let member = member(&servers, standalone, &data_dir, host)?;
    // As in ZooKeeper, a standalone server uses its only server line, whatever `myid` contains.
    let own_line = servers.get(&member).or_else(|| servers.values().next().filter(|_| standalone));

    let client_line = own_line.and_then(|line| line.client.as_ref());
    let client_listen = listen_address(settings, ["clientPort", "clientPortAddress"], client_line, host)?;
    if let Some(own_line) = own_line.filter(|_| !standalone) {
        check_peer_type(settings, own_line)?;
    }

    let secure_line = own_line.and_then(|line| line.secure.clone());
    let tls = security::clients::validate(settings, host, secure_line.as_ref())?;
    let has_secure_port = tls.as_ref().is_some_and(|tls| tls.listen.is_some());
    if client_listen.is_none() && !has_secure_port {
        return Err(ConfigError::general(
            "`clientPort` is missing, and this member's server line has no client port",
        ));
    }

    let auth = auth::validate(settings, flags, host, has_secure_port)?;
    let auth_flags = auth.entry_flags();

    let slow_sync_ms = settings.number("fsync.warningthresholdms", 0..=u64::from(u32::MAX))?;
    let read_only_mode = settings.flag("readonlymode.enabled")?.unwrap_or(false);
    let whitelist = Whitelist::parse(settings.text("4lw.commands.whitelist").unwrap_or("srvr"));
    let admin = admin(settings)?;

    // A standalone server ignores the key, as in ZooKeeper.
    let sync_limit = if standalone { None } else { settings.number("syncLimit", 1..=i32::MAX)? }.unwrap_or(5);
    let session = session(settings, tick_ms)?;
    let session_timeout_min = session.timeout_min;

    // The port for ClickHouse must differ from all others.
    let keeper_port = settings.number("corral.keeperPort", 1..=u16::MAX)?;
    let others = [
        client_listen.as_ref(),
        tls.as_ref().and_then(|tls| tls.listen.as_ref()),
        admin.as_ref().map(|admin| &admin.listen),
    ];
    let peer_port = own_line.map(|line| line.address().peer_port);
    let other_ports = others.into_iter().flatten().map(|address| address.port);
    let is_taken = other_ports.chain(peer_port).any(|port| Some(port) == keeper_port);
    if is_taken {
        return Err(settings.invalid("corral.keeperPort", "must differ from the member's other ports"));
    }

    // `globalOutstandingLimit` is shared among the voters, but an observer gets all of it.
    let voters = servers.values().filter(|line| !line.observer).count();
    let sharing_members = if standalone || own_line.is_some_and(|line| line.observer) { 1 } else { voters };
    let lines = match own_line.filter(|_| !standalone) {
        Some(own_line) => lines_to_publish(&servers, own_line, client_listen.as_ref(), tls.as_ref(), host),
        None => ServerList::default(),
    };

    // The caller fills in `text`, `file` and `lenient`.
    Ok(Config {
        text: String::new(),
        file: None,
        member,
        standalone,
        client_listen,
        keeper_port,
        tls,
        peer_security: if standalone {
            PeerSecurity::default()
        } else {
            security::peers::validate(settings, host)?
        },
        admin_security: if admin.is_some() {
            security::admin::validate(settings, host)?
        } else {
            AdminSecurity::default()
        },
        audit: security::audit::validate(settings, flags, host, &data_dir)?,
        pid_file: flags.variable("ZOOPIDFILE", settings).map(Into::into),
        session,
        lenient: Vec::new(),
        shared_keys: shared_keys(settings),
        migrate_from: settings.text("corral.migrateFrom").map(Into::into),
        zookeeper_passwords: zookeeper_passwords(settings)?,
        clients: clients(settings)?,
        throttle: throttle(settings, sharing_members)?,
        slow_sync_threshold: Duration::from_millis(slow_sync_ms.unwrap_or(1_000)),
        read_only_mode,
        linearizable_reads: settings.flag("corral.linearizableReads")?.unwrap_or(false),
        // Read-only clients use this word to find a member that also accepts writes.
        four_letter_words: if read_only_mode { whitelist.with("isro") } else { whitelist },
        admin,
        metrics: metrics(settings)?,
        reloads_server_lines: settings.flag("corral.reloadServerLines")?.unwrap_or(false),
        infers_delivery: settings.flag("corral.inferDelivery")?.unwrap_or(true),
        limit_error: limit_error(settings)?,
        recorder_bytes: settings
            .number("corral.recorderMiB", 0..=4_096_u64)?
            .map_or(limits::RECORDER_BYTES, |mebibytes| mebibytes << 20) as usize,
        metrics_total_suffix: settings.flag("corral.metricsTotalSuffix")?.unwrap_or(false),
        auth,
        consensus: runtime::Config {
            member,
            boot: rand::random(),
            servers: lines,
            listen: if standalone { None } else { peer_address(settings, own_line, host)? },
            data_dir,
            log_dir,
            timeouts: election_timeouts(settings)?,
            tick,
            session_timeout_min,
            sync_limit: tick * sync_limit.unsigned_abs(),
            retention: retention(settings)?,
            sync_delay: settings.millis("corral.syncDelayMs", 10_000)?.unwrap_or_default(),
            entry_flags: entry_flags(settings)? | auth_flags,
            container_cleanup: container_cleanup(settings)?,
            state_bytes_max: memory::memory_limit(settings, host)?,
            feature_levels: feature_levels(settings)?,
            disk_reserve: settings
                .number("corral.diskReserveMiB", 0..=u64::MAX >> 20)?
                .map_or(limits::DISK_RESERVE_BYTES, |mebibytes| mebibytes << 20),
        },
        ensemble: if standalone {
            None
        } else {
            Some(EnsembleConfig {
                init_limit: settings.number("initLimit", 1..=i32::MAX)?.unwrap_or(10),
                sync_limit,
                servers,
                dynamic_file: settings.text("dynamicConfigFile").map(Into::into),
            })
        },
    })
}

/// Reads the highest feature level that a leader may choose on its own.
fn feature_levels(settings: &Settings) -> Result<FeatureLevelConfig, ConfigError> {
    let defaults = FeatureLevelConfig::default();
    let allowed = settings.number("corral.featureLevelMax", 0..=u32::MAX)?.unwrap_or(defaults.allowed);
    let allowed = allowed.max(machine::FeatureLevel::OLDEST_SERVED.number());
    Ok(FeatureLevelConfig { allowed, release: version::corral(), ..defaults })
}

/// The settings that this member writes into log entries as the leader.
fn entry_flags(settings: &Settings) -> Result<EntryFlags, ConfigError> {
    let reconfig = settings.flag("reconfigEnabled")?.unwrap_or(false);
    let standalone = settings.flag("standaloneEnabled")?.unwrap_or(true);
    let quota_enforced = settings.flag("enforceQuota")?.unwrap_or(false);
    // ZooKeeper enables TTL znodes only on request, because they reduce the range of its server
    // ids. Corral has no such restriction.
    let has_extended_types = settings.flag("extendedTypesEnabled")?.unwrap_or(true);
    Ok(EntryFlags::RECONFIG_ENABLED.when(reconfig)
        | EntryFlags::STANDALONE_DISABLED.when(!standalone)
        | EntryFlags::QUOTA_ENFORCED.when(quota_enforced)
        | EntryFlags::EXTENDED_TYPES_DISABLED.when(!has_extended_types))
}

/// Reads `dataDir` or `dataLogDir`.
fn directory(
    settings: &Settings,
    key: &str,
    host: &dyn HostEnvironment,
) -> Result<Option<PathBuf>, ConfigError> {
    let must_exist = settings.flag("datadir.autocreate")? == Some(false);
    match settings.text(key) {
        Some(text) if text.contains('\0') => Err(settings.invalid(key, "must be a path")),
        Some(text) if must_exist && !host.has_directory(Path::new(text)) => Err(settings.invalid(
            key,
            "must exist, because `datadir.autocreate` is false: mount the disk, or create the directory",
        )),
        text => Ok(text.map(PathBuf::from)),
    }
}

/// Returns the address at which to listen for other members. It is a wildcard if the member's host
/// name is not a local address, as in a container network where the name belongs to a proxy.
fn peer_address(
    settings: &Settings,
    own: Option<&ServerLine>,
    host: &dyn HostEnvironment,
) -> Result<Option<String>, ConfigError> {
    let all_interfaces = settings.flag("quorumListenOnAllIPs")?.unwrap_or(false);
    Ok(own.map(|line| {
        let address = line.address();
        let needs_wildcard = all_interfaces || !host.is_local_address(&address.host);
        let is_ipv6 = address.host.contains(':');
        let listen_host = match (needs_wildcard, is_ipv6) {
            (false, _) => with_brackets(&address.host),
            (true, false) => "0.0.0.0".to_owned(),
            (true, true) => "[::]".to_owned(),
        };
        format!("{listen_host}:{}", address.peer_port)
    }))
}

/// Reads the bounds of session timeouts, which are 2 and 20 ticks if they are missing or -1.
fn session(settings: &Settings, tick_ms: u64) -> Result<SessionConfig, ConfigError> {
    let longest = i64::from(i32::MAX);
    let or_default = |key: &str, ticks: u64| -> Result<Duration, ConfigError> {
        let given = settings.number(key, -1..=longest)?.and_then(|ms| u64::try_from(ms).ok());
        Ok(Duration::from_millis(given.unwrap_or(ticks * tick_ms)))
    };
    let timeout_min = or_default("minSessionTimeout", 2)?;
    let timeout_max = or_default("maxSessionTimeout", 20)?;

    if timeout_min > timeout_max {
        let min = timeout_min.as_millis();
        let max = timeout_max.as_millis();
        let key = if settings.text("minSessionTimeout").is_some() {
            "minSessionTimeout"
        } else {
            "maxSessionTimeout"
        };
        let message = format!("minSessionTimeout ({min} ms) is longer than maxSessionTimeout ({max} ms)");
        return Err(ConfigError::at(settings.location(key), message));
    }

    Ok(SessionConfig { tick: Duration::from_millis(tick_ms), timeout_min, timeout_max })
}

fn zookeeper_passwords(settings: &Settings) -> Result<RolloutStage, ConfigError> {
    let key = "corral.zookeeperPasswords";
    match settings.text(key) {
        None | Some("off") => Ok(RolloutStage::Off),
        Some("accept") => Ok(RolloutStage::Accept),
        Some("send") => Ok(RolloutStage::Send),
        Some(_) => Err(settings.invalid(key, "must be `off`, `accept` or `send`")),
    }
}

/// Reads `corral.limitError`. The default is `SystemError` (-1), which every client treats as the
/// failure of one request. Older clients crash on `ThrottledOp` (-127), and Curator gives up its
/// leadership on `OperationTimeout` (-7).
fn limit_error(settings: &Settings) -> Result<Code, ConfigError> {
    let key = "corral.limitError";
    match settings.text(key).map(str::to_ascii_lowercase).as_deref() {
        None | Some("systemerror" | "-1") => Ok(Code::SystemError),
        Some("operationtimeout" | "-7") => Ok(Code::OperationTimeout),
        Some("throttledop" | "-127") => Ok(Code::ThrottledOp),
        Some(_) => Err(settings.invalid(key, "must be `SystemError`, `OperationTimeout` or `ThrottledOp`")),
    }
}

/// The AdminServer. It listens on all interfaces by default, because probes rely on that.
fn admin(settings: &Settings) -> Result<Option<AdminConfig>, ConfigError> {
    let configured_host = settings.host("admin.serverAddress");
    let host = configured_host.unwrap_or("0.0.0.0").to_owned();
    let port = settings.number("admin.serverPort", 0..=u16::MAX)?.unwrap_or(8080);
    let published_port = settings.number("corral.adminPublishedPort", 0..=u16::MAX)?;

    let commands_url = settings.text("admin.commandURL").unwrap_or("/commands").to_owned();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~/".contains(c);
    let has_valid_segments =
        commands_url.strip_prefix('/').is_some_and(|rest| rest.split('/').all(|segment| !segment.is_empty()));
    if !has_valid_segments || !commands_url.chars().all(is_plain) || commands_url == "/metrics" {
        return Err(settings.invalid("admin.commandURL", "must be a path such as `/commands`"));
    }

    let is_enabled = settings.flag("admin.enableServer")?.unwrap_or(true);
    let backups_enabled = settings.flag("admin.snapshot.enabled")?.unwrap_or(true);
    let interval = settings.number("admin.rateLimiterIntervalInMS", 0..=u64::from(u32::MAX))?;
    let backup_interval = Duration::from_millis(interval.unwrap_or(BACKUP_INTERVAL_MS));

    let names = settings.text("corral.adminHosts").unwrap_or_default().split([',', ' ']);
    let hosts: Vec<String> = names.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    let is_host_character = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if !hosts.iter().flat_map(|name| name.chars()).all(is_host_character) {
        return Err(settings.invalid("corral.adminHosts", "must be host names without ports or wildcards"));
    }

    let console = match settings.text("corral.console") {
        // The console exposes the same data as a backup, so its default follows that of backups.
        None if backups_enabled => ConsoleAccess::Read,
        None | Some("off") => ConsoleAccess::Off,
        Some("read") => ConsoleAccess::Read,
        Some("write") => ConsoleAccess::Write,
        Some(_) => return Err(settings.invalid("corral.console", "must be `off`, `read` or `write`")),
    };

    let listen = ListenAddress { host, port };
    Ok(is_enabled.then_some(AdminConfig {
        listen,
        published_port: published_port.filter(|published| ![0, port].contains(published)),
        serves_other_hosts: configured_host.is_some(),
        hosts,
        commands_url,
        backups_enabled,
        backup_interval,
        console,
    }))
}

/// The address of the metrics server, if the Prometheus provider is configured.
fn metrics(settings: &Settings) -> Result<Option<ListenAddress>, ConfigError> {
    let host = settings.host("metricsProvider.httpHost").unwrap_or("0.0.0.0").to_owned();
    let port = settings.number("metricsProvider.httpPort", 0..=u16::MAX)?.unwrap_or(7000);

    let Some(class) = settings.text("metricsProvider.className") else { return Ok(None) };
    match class.rsplit('.').next() {
        Some("PrometheusMetricsProvider") if settings.text("metricsProvider.httpsPort").is_some() => {
            let has_plain_port = settings.text("metricsProvider.httpPort").is_some();
            let text = "this port stays closed: for metrics by TLS, use `/metrics` of the AdminServer \
                        with `admin.forceHttps`";
            settings.warn("metricsProvider.httpsPort", text);
            Ok(has_plain_port.then_some(ListenAddress { host, port }))
        }
        Some("PrometheusMetricsProvider") => Ok(Some(ListenAddress { host, port })),
        Some("DefaultMetricsProvider" | "NullMetricsProvider") => Ok(None),
        _ => {
            let text = "unknown class: only PrometheusMetricsProvider is supported. `mntr` and the \
                        AdminServer also show the metrics";
            settings.add_hint("metricsProvider.className", text);
            Ok(None)
        }
    }
}

fn clients(settings: &Settings) -> Result<ClientLimits, ConfigError> {
    // A client request must fit into one message between members, with space for the fields around
    // it.
    let frame_max = limits::PEER_MESSAGE_BYTES_MAX / 2;
    // A negative value means no limit, as 0 does.
    let bound = |key: &str| -> Result<Option<usize>, ConfigError> {
        let given = settings.number(key, i64::MIN..=i64::MAX)?;
        Ok(given.map(|limit| usize::try_from(limit).unwrap_or(0)))
    };

    Ok(ClientLimits {
        per_address: bound("maxClientCnxns")?.unwrap_or(60),
        total: bound("maxCnxns")?.unwrap_or(0),
        frame_bytes: frame_bytes(settings, frame_max)?.unwrap_or(limits::REQUEST_BYTES_MAX),
        backlog: settings
            .number("clientPortListenBacklog", i32::MIN..=i32::MAX)?
            .and_then(|backlog| u32::try_from(backlog).ok())
            .filter(|backlog| *backlog > 0)
            .unwrap_or(limits::LISTEN_BACKLOG),
    })
}

fn frame_bytes(settings: &Settings, max: usize) -> Result<Option<usize>, ConfigError> {
    let key = "jute.maxbuffer";
    let bytes = settings.number(key, 0..=max)?;
    if bytes == Some(0) {
        settings.warn(key, "no request would fit into 0 bytes: the default is used");
    }
    Ok(bytes.filter(|bytes| *bytes > 0))
}

fn container_cleanup(settings: &Settings) -> Result<ContainerCleanup, ConfigError> {
    let defaults = ContainerCleanup::default();
    let key = |name: &str| format!("znode.container.{name}");
    let interval = settings.number(&key("checkIntervalMs"), 1..=u64::from(u32::MAX))?;
    Ok(ContainerCleanup {
        check_interval: interval.map_or(defaults.check_interval, Duration::from_millis),
        per_minute_max: settings
            .number(&key("maxPerMinute"), 1..=u32::MAX)?
            .unwrap_or(defaults.per_minute_max),
        never_used_ms: settings
            .number(&key("maxNeverUsedIntervalMs"), 0..=i64::MAX)?
            .unwrap_or(defaults.never_used_ms),
    })
}

fn election_timeouts(settings: &Settings) -> Result<ElectionTimeouts, ConfigError> {
    let defaults = ElectionTimeouts::default();
    let millis = |key: &str, default: Duration| -> Result<Duration, ConfigError> {
        Ok(settings.number(key, 1..=600_000)?.map_or(default, Duration::from_millis))
    };
    let election_min = millis("corral.electionTimeoutMinMs", defaults.election_min)?;
    let election_max = millis("corral.electionTimeoutMaxMs", defaults.election_max)?;

    // If the election timeouts are shortened, the default heartbeat interval shrinks in proportion.
    let fitting = (election_min * 3 / 4).min(election_max * 9 / 20).max(Duration::from_millis(1));
    let heartbeat = millis("corral.heartbeatMs", defaults.heartbeat.min(fitting))?;

    if heartbeat >= election_min || election_min >= election_max {
        let beat = heartbeat.as_millis();
        let min = election_min.as_millis();
        let max = election_max.as_millis();
        return Err(ConfigError::general(format!(
            "corral.heartbeatMs ({beat}) must be less than corral.electionTimeoutMinMs ({min}), and \
             that less than corral.electionTimeoutMaxMs ({max})"
        )));
    }

    Ok(ElectionTimeouts { heartbeat, election_min, election_max })
}

fn retention(settings: &Settings) -> Result<LogRetention, ConfigError> {
    let defaults = LogRetention::default();
    let snapshot_every = match settings.number("corral.snapshotEvery", 1..=u64::MAX / 4)? {
        Some(every) => every,
        None => settings.number("snapCount", 2..=u64::MAX / 4)?.unwrap_or(defaults.snapshot_every),
    };
    let keep = settings.number("corral.logKeep", 0..=u64::MAX / 4)?.unwrap_or(defaults.keep);
    let mebibytes = settings.number("corral.logMaxMiB", 8..=u64::MAX >> 20)?;
    let bytes_max = mebibytes.map_or(defaults.bytes_max, |mebibytes| mebibytes << 20);
    Ok(LogRetention { snapshot_every, keep, bytes_max })
}
