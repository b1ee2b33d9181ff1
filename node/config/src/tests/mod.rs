//! Tests which configuration or error results from the lines of a `zoo.cfg`.
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::Path;
use std::time::Duration;

use proto::Code;

use super::*;

/// A host with these files and variables, which owns the names `zoo1`, `localhost` and `::1`.
pub(super) struct FakeHost<'a>(pub(super) &'a [(&'a str, &'a str)]);

impl HostEnvironment for FakeHost<'_> {
    fn read(&self, file: &Path) -> io::Result<String> {
        let found = self.0.iter().find(|(name, _)| Path::new(name) == file);
        found.map(|(_, text)| (*text).to_owned()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn variables(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn has_directory(&self, path: &Path) -> bool {
        self.0.iter().any(|(name, _)| Path::new(name).starts_with(path))
    }

    fn resolve(&self, host: &str) -> Vec<std::net::IpAddr> {
        host.replace("localhost", "127.0.0.1").parse().into_iter().collect()
    }

    fn is_local_address(&self, host: &str) -> bool {
        ["zoo1", "localhost", "::1"].contains(&host)
    }
}

/// Describes a configuration, with one fact per line.
pub(super) fn describe(loaded: Result<LoadedConfig, ConfigError>) -> String {
    let LoadedConfig { config, notes } = match loaded {
        Ok(loaded) => loaded,
        Err(error) => return error.to_string(),
    };

    let mut text = String::new();
    let mut fact = |name: &str, value: &dyn std::fmt::Debug| {
        let _ = writeln!(text, "{name}: {value:?}");
    };

    let Config {
        member,
        standalone,
        client_listen,
        keeper_port,
        tls,
        peer_security,
        admin_security,
        audit,
        session,
        clients,
        throttle,
        slow_sync_threshold,
        read_only_mode,
        linearizable_reads,
        four_letter_words,
        admin,
        metrics,
        auth,
        consensus,
        ensemble,
        text: _,
        file: _,
        migrate_from: _,
        lenient: _,
        shared_keys: _,
        zookeeper_passwords: _,
        metrics_total_suffix,
        recorder_bytes: _,
        reloads_server_lines: _,
        infers_delivery,
        limit_error,
        pid_file,
    } = config;

    fact("member", &member.get());
    fact("standalone", &standalone);
    if let Some(ListenAddress { host, port }) = client_listen {
        fact("client address", &format!("{host}:{port}"));
    }
    if let Some(port) = keeper_port {
        fact("Keeper port", &port);
    }
    if let Some(tls) = tls {
        fact("TLS", &tls);
    }
    if peer_security != PeerSecurity::default() || admin_security != AdminSecurity::default() {
        fact("security", &(peer_security, admin_security));
    }
    if let Some(audit) = audit {
        fact("audit", &audit);
    }

    fact("tick", &session.tick);
    fact("session timeout", &(session.timeout_min..=session.timeout_max));
    fact("limits", &clients);
    fact("outstanding requests", &throttle.outstanding);
    fact("connection throttle", &throttle.connections);
    fact("request throttle", &throttle.requests);
    fact("large requests", &throttle.large);
    if !consensus.sync_delay.is_zero() {
        fact("sync delay", &consensus.sync_delay);
    }
    if slow_sync_threshold != Duration::from_secs(1) {
        fact("slow sync warning", &slow_sync_threshold);
    }
    if read_only_mode {
        fact("read-only mode", &true);
    }
    if linearizable_reads {
        fact("linearizable reads", &true);
    }

    fact("four-letter words", &four_letter_words);
    fact(
        "AdminServer address",
        &admin.map(|AdminConfig { listen: ListenAddress { host, port }, commands_url, .. }| {
            format!("{host}:{port}{commands_url}")
        }),
    );
    fact("metrics address", &metrics.map(|ListenAddress { host, port }| format!("{host}:{port}")));
    if metrics_total_suffix {
        fact("metrics total suffix", &true);
    }
    if !infers_delivery {
        fact("infers delivery", &false);
    }
    if limit_error != Code::SystemError {
        fact("limit error", &limit_error);
    }
    if let Some(file) = pid_file {
        fact("process id file", &file);
    }

    fact("auth", &describe_auth(&auth));
    let address = |id| format!("{id}={}", consensus.servers.listed_address(id).unwrap_or_default());
    fact("voters", &Vec::from_iter(consensus.voters().into_iter().map(address)));
    let observers = consensus.servers.0.keys().copied().filter(|id| consensus.servers.is_observer(*id));
    let observers = Vec::from_iter(observers.map(address));
    if !observers.is_empty() {
        fact("observers", &observers);
    }

    fact("peer address", &consensus.listen);
    fact("state directory", &consensus.data_dir);
    fact("log directory", &consensus.log_dir);
    fact("timing", &consensus.timeouts);
    fact("retention", &consensus.retention);
    fact("entry flags", &consensus.entry_flags);
    fact("container cleanup", &consensus.container_cleanup);
    if let Some(bytes) = consensus.state_bytes_max {
        fact("memory limit", &bytes);
    }
    if consensus.disk_reserve != proto::limits::DISK_RESERVE_BYTES {
        fact("disk reserve", &consensus.disk_reserve);
    }

    if let Some(ensemble) = ensemble {
        fact("init limit", &ensemble.init_limit);
        fact("sync limit", &ensemble.sync_limit);
        for (id, line) in ensemble.servers {
            fact(&format!("server.{id}"), &line.to_string());
        }
    }

    for Note { key, text, .. } in notes {
        fact(&format!("note on {key}"), &text);
    }
    text
}

/// Describes the authentication settings that differ from the defaults.
fn describe_auth(auth: &AuthConfig) -> String {
    let AuthConfig {
        skip_acl,
        digest,
        super_digest,
        sasl,
        x509_super,
        ensemble,
        required_schemes,
        sasl_acls,
        x509_acls,
    } = auth;

    let mut differences = Vec::new();
    let mut add = |is_set: bool, text: String| {
        if is_set {
            differences.push(text);
        }
    };

    add(*skip_acl, "no ACLs".to_owned());
    add(*digest != Some(DigestAlgorithm::Sha1), format!("digest {digest:?}"));
    add(super_digest.is_some(), format!("super digest {super_digest:?}"));
    add(sasl.is_some(), format!("{sasl:?}"));
    add(x509_super.is_some(), format!("super subject {x509_super:?}"));
    add(ensemble.is_some(), format!("ensemble names {ensemble:?}"));
    add(!required_schemes.is_empty(), format!("enforced {required_schemes:?}"));
    add(*sasl_acls, "SASL in ACLs".to_owned());
    add(*x509_acls, "X.509 in ACLs".to_owned());
    differences.join("; ")
}

fn read(zoo_cfg: &str, files: &[(&str, &str)]) -> String {
    describe(load(Path::new("zoo.cfg"), &FakeHost(&[files, &[("zoo.cfg", zoo_cfg)]].concat())))
}

const STANDALONE: &str = "dataDir=/data\nclientPort=2181\n";
const THREE: &str = "dataDir=/data\nclientPort=2181\n\
    server.1=zoo1:2888:3888\nserver.2=zoo2:2888:3888\nserver.3=zoo3:2888:3888\n";

/// Checks that a standalone server with these additional lines has `expected` in its description.
#[track_caller]
fn check(lines: &str, expected: &str) {
    let text = read(&format!("{STANDALONE}{lines}"), &[]);
    assert!(text.lines().any(|line| line == expected), "`{expected}` is not in\n{text}");
}

/// Like [`check`], for member 1 of a three-member ensemble.
#[track_caller]
fn check_member(lines: &str, expected: &str) {
    let text = read(&format!("{THREE}{lines}"), &[("/data/myid", "1\n")]);
    assert!(text.lines().any(|line| line == expected), "`{expected}` is not in\n{text}");
}

#[test]
fn two_lines_configure_a_standalone_server() {
    insta::assert_snapshot!(read(STANDALONE, &[]));
}

#[test]
fn existing_zookeeper_configuration_is_accepted() {
    let text = "\
# The number of milliseconds of each tick
tickTime=2000
initLimit=10
syncLimit=5
dataDir=/var/lib/zookeeper
dataLogDir=/var/log/zookeeper
clientPort=2181
maxClientCnxns=300
minSessionTimeout=4000
maxSessionTimeout=60000
autopurge.snapRetainCount=5
autopurge.purgeInterval=24
4lw.commands.whitelist=stat, ruok, conf, isro
admin.serverPort=8081
metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
metricsProvider.httpPort=7070
leaderServes=yes
zookeeper.snapCount=50000
server.1=zk-a.example.com:2888:3888
server.2=zk-b.example.com:2888:3888
server.3=[2001:db8::3]:2888:3888:participant
";
    insta::assert_snapshot!(read(text, &[("/var/lib/zookeeper/myid", "2")]));
}

#[test]
fn values_have_units_and_limits() {
    check("tickTime=2000", "tick: 2s");
    check("tickTime=2000", "session timeout: 4s..=40s");
    check("zookeeper.tickTime=2000", "tick: 2s");
    check("minSessionTimeout=-1\nmaxSessionTimeout=90000", "session timeout: 6s..=90s");
    check("tickTime=0", "zoo.cfg:3: `tickTime=0`: the value must be a number from 1 to 107374182");
    check("tickTime=2s", "zoo.cfg:3: `tickTime=2s`: the value must be a number from 1 to 107374182");
    check(
        "minSessionTimeout=90000",
        "zoo.cfg:3: minSessionTimeout (90000 ms) is longer than maxSessionTimeout (60000 ms)",
    );

    check("skipACL=yes", "auth: \"no ACLs\"");
    check("skipACL=true", "auth: \"\"");
    check("skipACL=true", r#"note on skipACL: "ACLs are still checked: only `yes` disables the checks""#);
    check(
        "zookeeper.DigestAuthenticationProvider.superDigest=super:xQJm=",
        r#"auth: "super digest Some(\"super:xQJm=\")""#,
    );

    check(
        "jute.maxbuffer=0x9fffff\nmaxClientCnxns=0\nmaxCnxns=5\nclientPortListenBacklog=7",
        "limits: ClientLimits { per_address: 0, total: 5, frame_bytes: 10485759, backlog: 7 }",
    );
}

#[test]
fn reads_throttle_settings() {
    check("", "outstanding requests: 1000");
    check("globalOutstandingLimit=70", "outstanding requests: 70");

    let three = "globalOutstandingLimit=70\nserver.1=zoo1:1:2\nserver.2=zoo2:1:2\nserver.3=zoo3:1:2";
    let text = read(&format!("{STANDALONE}{three}"), &[("/data/myid", "1")]);
    assert!(text.contains("outstanding requests: 35\n"), "{text}");

    let four = format!("{three}\nserver.4=zoo4:1:2:observer");
    for (member, requests) in [("1", 35), ("4", 70)] {
        let text = read(&format!("{STANDALONE}{four}"), &[("/data/myid", member)]);
        assert!(text.contains(&format!("outstanding requests: {requests}\n")), "{text}");
    }

    check("", "connection throttle: None");
    for key in ["zookeeper.connection_throttle_tokens", "connection_throttle_tokens", "connectionMaxTokens"] {
        check(
            &format!("{key}=5"),
            "connection throttle: Some(ConnectionThrottleConfig { tokens: 5, fill_time: 1ms, \
             fill_count: 1, freeze_time: None, drop_increase: 0.02, drop_decrease: 0.002, \
             decrease_ratio: 0.0, open_weight: 1, renew_weight: 1 })",
        );
    }
    check(
        "connectionMaxTokens=9\nconnection_throttle_fill_time=100\nconnection_throttle_fill_count=2\n\
         connection_throttle_freeze_time=50\nconnection_throttle_drop_increase=0.5\n\
         connection_throttle_drop_decrease=0.25\nconnection_throttle_decrease_ratio=1\n\
         connection_throttle_weight_enabled=true\nconnection_throttle_renew_session_weight=1",
        "connection throttle: Some(ConnectionThrottleConfig { tokens: 9, fill_time: 100ms, fill_count: \
         2, freeze_time: Some(50ms), drop_increase: 0.5, drop_decrease: 0.25, decrease_ratio: 1.0, \
         open_weight: 3, renew_weight: 1 })",
    );

    check("", "request throttle: None");
    check("throttled_op_wait_time=7", "request throttle: None");
    check(
        "request_throttle_max_requests=7",
        "request throttle: Some(RequestThrottleConfig { max: 7, stall: 100ms, wait_max: None, \
         stale_latency: false, drop_stale: true })",
    );
    check(
        "requestThrottleLimit=7\nrequestThrottleStallTime=20\nthrottled_op_wait_time=300\n\
         requestThrottleDropStale=false\nrequest_stale_latency_check=true",
        "request throttle: Some(RequestThrottleConfig { max: 7, stall: 20ms, wait_max: Some(300ms), \
         stale_latency: true, drop_stale: false })",
    );

    check("largeRequestThreshold=-1\nlargeRequestMaxBytes=5", "large requests: None");
    check(
        "largeRequestThreshold=100",
        "large requests: Some(LargeRequestLimit { threshold: 100, bytes: 104857600 })",
    );
}

#[test]
fn reads_admin_server_and_metrics_addresses() {
    check("", "AdminServer address: Some(\"0.0.0.0:8080/commands\")");
    check("admin.enableServer=false", "AdminServer address: None");
    check(
        "zookeeper.admin.serverPort=9090\nadmin.serverAddress=0.0.0.0\nadmin.commandURL=/zk/ask",
        "AdminServer address: Some(\"0.0.0.0:9090/zk/ask\")",
    );

    for url in ["commands", "/", "/a/", "/{name}", "/metrics", "//"] {
        check(
            &format!("admin.commandURL={url}"),
            &format!("zoo.cfg:3: `admin.commandURL={url}`: the value must be a path such as `/commands`"),
        );
    }
    check(
        "admin.forceHttps=true",
        "TLS needs `ssl.quorum.keyStore.location`, the file with this member's key and certificates",
    );

    check("corral.linearizableReads=true", "linearizable reads: true");
    check("corral.inferDelivery=false", "infers delivery: false");
    check("corral.limitError=ThrottledOp", "limit error: ThrottledOp");
    check("corral.limitError=-7", "limit error: OperationTimeout");

    check("", "metrics address: None");
    check("corral.metricsTotalSuffix=true", "metrics total suffix: true");
    let provider = "metricsProvider.className=org.apache.zookeeper.metrics";
    check(
        &format!("{provider}.prometheus.PrometheusMetricsProvider"),
        "metrics address: Some(\"0.0.0.0:7000\")",
    );
    check(
        &format!(
            "{provider}.prometheus.PrometheusMetricsProvider\nmetricsProvider.httpHost=::1\n\
             metricsProvider.httpPort=7"
        ),
        "metrics address: Some(\"::1:7\")",
    );
    check(&format!("{provider}.impl.DefaultMetricsProvider"), "metrics address: None");
    check(
        "metricsProvider.className=com.example.Mine",
        "note on metricsProvider.className: \"unknown class: only PrometheusMetricsProvider is \
         supported. `mntr` and the AdminServer also show the metrics\"",
    );
}

#[test]
fn validates_corral_keys_together() {
    check(
        "corral.heartbeatMs=100\ncorral.electionTimeoutMinMs=500\ncorral.electionTimeoutMaxMs=1000",
        "timing: ElectionTimeouts { heartbeat: 100ms, election_min: 500ms, election_max: 1s }",
    );
    check(
        "corral.electionTimeoutMinMs=80",
        "timing: ElectionTimeouts { heartbeat: 60ms, election_min: 80ms, election_max: 200ms }",
    );
    check(
        "corral.heartbeatMs=200",
        "corral.heartbeatMs (200) must be less than corral.electionTimeoutMinMs (120), and that less than \
         corral.electionTimeoutMaxMs (200)",
    );
    check(
        "corral.snapshotEvery=1000\ncorral.logKeep=100\ncorral.logMaxMiB=64",
        "retention: LogRetention { snapshot_every: 1000, keep: 100, bytes_max: 67108864 }",
    );
    check(
        "corral.logMaxMiB=7",
        "zoo.cfg:3: `corral.logMaxMiB=7`: the value must be a number from 8 to 17592186044415",
    );
}

#[test]
fn memory_limit_is_configurable() {
    check("corral.memoryMaxMiB=64", "memory limit: 67108864");
    check(
        "corral.memoryMaxMiB=-1",
        "zoo.cfg:3: `corral.memoryMaxMiB=-1`: the value must be a number from 0 to 17592186044415",
    );

    let memory_limit = |line: &str, host: &dyn HostEnvironment| {
        let text = format!("dataDir=/data\nclientPort=2181\n{line}");
        let loaded =
            load_text(&text, Path::new("zoo.cfg"), JavaFlags::default(), host).expect("a configuration");
        loaded.config.consensus.state_bytes_max
    };

    let machine = FakeHost(&[("/proc/meminfo", "MemTotal: 10485760 kB\n")]);
    assert_eq!(memory_limit("", &machine), Some((4 << 30) - (256 << 20)));
    assert_eq!(memory_limit("corral.memoryMaxMiB=0", &machine), None);
    assert_eq!(memory_limit("", &FakeHost(&[])), None, "without information about the memory");
}

#[test]
fn disk_reserve_is_configurable() {
    check("corral.diskReserveMiB=64", "disk reserve: 67108864");
    check("corral.diskReserveMiB=0", "disk reserve: 0");
}

#[test]
fn sync_delay_may_have_decimals() {
    for (value, expected) in [("2", "2ms"), ("0.5", "500µs"), ("1.25", "1.25ms"), ("10000.000", "10s")] {
        check(&format!("corral.syncDelayMs={value}"), &format!("sync delay: {expected}"));
    }
    for value in ["-1", "10000.001", "1.", ".5", "0.0005", "1,5", "1.5.0", "+1", "99999999999999999999"] {
        check(
            &format!("corral.syncDelayMs={value}"),
            &format!(
                "zoo.cfg:3: `corral.syncDelayMs={value}`: the value must be a number of milliseconds \
                 from 0 to 10000, such as 0.5"
            ),
        );
    }
}

#[test]
fn unknown_keys_are_reported_and_unsupported_ones_rejected() {
    check("tickTmie=2000", "note on tickTmie: \"did you mean `tickTime`?\"");
    check("zookeeper.tickTmie=2", "note on zookeeper.tickTmie: \"did you mean `tickTime`?\"");
    check(
        "linearizableReads=true",
        "note on linearizableReads: \"did you mean `corral.linearizableReads`?\"",
    );
    check("foo=bar", "note on foo: \"no known key has a similar name\"");
    check("foo=bar\ntickTmie=2000", "tick: 3s");
    check(
        "ssl.ocsp=true",
        "zoo.cfg:3: `ssl.ocsp=true` is not supported: certificates are not checked by OCSP",
    );
    check("ssl.ocsp=false", "standalone: true");
    check("forceSync=no", "note on forceSync: \"the log is always synced before a write is acknowledged\"");
    check("tickTime=1000\ntickTime=500", "tick: 500ms");
    check("tickTime=1000\ntickTime=500", "note on tickTime: \"set more than once; the last value applies\"");
}

#[test]
fn prefix_of_ignored_keys_hides_no_misspelled_protection() {
    for (key, note) in [
        ("admin.needClientauth", "did you mean `admin.needClientAuth`?"),
        ("admin.serverAdress", "did you mean `admin.serverAddress`?"),
        ("ssl.hostnameVerifcation", "did you mean `ssl.hostnameVerification`?"),
        ("admin.idleTimeout", "the AdminServer takes one request per connection, and trusts no proxy"),
        ("ssl.quorum.clientAuth", "members always need a certificate"),
    ] {
        check(&format!("{key}=true"), &format!("note on {key}: {note:?}"));
    }
}

#[test]
fn missing_settings_are_reported() {
    let read_with = |text: &str| read(text, &[]);
    assert_eq!(read_with("clientPort=2181"), "`dataDir` is missing: set the directory for the state");
    assert_eq!(
        read_with("dataDir=/data"),
        "`clientPort` is missing, and this member's server line has no client port"
    );
    assert_eq!(
        read_with("dataDir=/data\nclientPortAddress=127.0.0.1"),
        "zoo.cfg:2: `clientPortAddress` needs `clientPort`"
    );
    assert_eq!(
        read_with(THREE),
        "/data/myid: cannot read the file (entity not found): it must contain the number of this \
         member's server line"
    );

    let read_with = |myid: &str| read(THREE, &[("/data/myid", myid)]);
    assert_eq!(read_with("two"), "/data/myid: `two` is not a member id");
    assert_eq!(
        read_with("4\n"),
        "/data/myid: the member id is 4, but the configured members are server.1, server.2, server.3"
    );
}

#[test]
fn single_server_line_is_standalone_by_default() {
    let one = "dataDir=/data\nserver.1=localhost:2888:3888;2181\n";
    let read_with = |text: &str| read(text, &[("/data/myid", "1")]);
    assert!(
        read_with(one).contains("standalone: true\nclient address: \"0.0.0.0:2181\"\n"),
        "{}",
        read_with(one)
    );

    let ensemble = format!("{one}standaloneEnabled=false");
    assert!(read_with(&ensemble).contains("standalone: false\n"), "{}", read_with(&ensemble));
}

#[test]
fn client_port_must_match_the_server_line() {
    let read_with = |lines: &str| {
        let text = format!("dataDir=/data\n{lines}\nserver.2=zoo2:2888:3888\n");
        read(&text, &[("/data/myid", "1")])
    };

    let line = "server.1=zoo1:2888:3888;10.0.0.1:2181";
    assert!(read_with(line).contains("client address: \"10.0.0.1:2181\""), "{}", read_with(line));
    let agreed = format!("clientPort=2181\n{line}");
    assert!(read_with(&agreed).contains("client address: \"10.0.0.1:2181\""), "{}", read_with(&agreed));

    assert_eq!(
        read_with(&format!("clientPort=2182\n{line}")),
        "zoo.cfg:2: `clientPort` is 2182, but this member's server line has 2181"
    );
    assert_eq!(
        read_with(&format!("clientPort=2181\nclientPortAddress=10.0.0.2\n{line}")),
        "zoo.cfg:3: `clientPortAddress` is 10.0.0.2, but this member's server line has 10.0.0.1"
    );
}

#[test]
fn listens_for_peers_on_own_address_or_all_interfaces() {
    check_member("", "peer address: Some(\"zoo1:2888\")");
    check_member("quorumListenOnAllIPs=true", "peer address: Some(\"0.0.0.0:2888\")");

    let read_with = |own: &str| {
        let text = format!("{STANDALONE}server.1={own}\nserver.2=zoo2:2888:3888\n");
        read(&text, &[("/data/myid", "1")])
    };

    let elsewhere = read_with("proxy:2888:3888");
    assert!(elsewhere.contains("peer address: Some(\"0.0.0.0:2888\")"), "{elsewhere}");
    let ipv6 = read_with("[::1]:2888:3888");
    assert!(ipv6.contains("peer address: Some(\"[::1]:2888\")"), "{ipv6}");
    let ipv6_elsewhere = read_with("[2001:db8::1]:2888:3888");
    assert!(ipv6_elsewhere.contains("peer address: Some(\"[::]:2888\")"), "{ipv6_elsewhere}");
}

#[test]
fn duplicate_server_addresses_are_rejected() {
    check_member("server.4=zoo3:2888:3889", "zoo.cfg:6: server.4: zoo3:2888 is already used by server.3");
    check_member(
        "server.x=zoo4:2888:3888",
        "zoo.cfg:6: server.x: the member id must be a number from 0 to 9223372036854775807",
    );
    check_member("server.4=zoo4", "zoo.cfg:6: server.4: `zoo4` has no port");
}

#[test]
fn numbers_have_the_ranges_of_zookeeper() {
    for line in [
        "server.1001=zoo4:2888:3888",
        "server.9223372036854775807=zoo4:2888:3888",
        "tickTime=100000000",
        "clientPortListenBacklog=100000",
        "clientPortListenBacklog=-2",
        "maxSessionTimeout=2147483647",
        "initLimit=2147483647\nsyncLimit=2147483647",
    ] {
        let text = read(&format!("{THREE}{line}"), &[("/data/myid", "1")]);
        assert!(text.contains("voters: ") && !text.contains("zoo.cfg:"), "{line}: {text}");
    }
}

#[test]
fn observers_are_not_voters() {
    let observer = "server.4=zoo4:2888:3888:observer";
    check_member(observer, "voters: [\"1=zoo1:2888\", \"2=zoo2:2888\", \"3=zoo3:2888\"]");
    check_member(observer, "observers: [\"4=zoo4:2888\"]");

    let text = read(&format!("{THREE}{observer}"), &[("/data/myid", "4")]);
    assert!(text.contains("observers: [\"4=zoo4:2888\"]"), "{text}");
    check_member(
        "peerType=king",
        "zoo.cfg:6: `peerType=king`: the value must be `participant` or `observer`",
    );
}

#[test]
fn reads_members_from_dynamic_configuration_file() {
    let text = format!("{STANDALONE}dynamicConfigFile=/conf/zoo.cfg.dynamic.100000000\n");
    let read_with =
        |members: &str| read(&text, &[("/data/myid", "2"), ("/conf/zoo.cfg.dynamic.100000000", members)]);

    let members =
        read_with("server.1=zoo1:2888:3888:participant;2181\nserver.2=zoo2:2888:3888:participant;2181\n");
    assert!(members.starts_with("member: 2\nstandalone: false\n"), "{members}");

    assert_eq!(
        read_with("server.1=zoo1:2888:3888\nversion=100000000"),
        "/conf/zoo.cfg.dynamic.100000000:2: `version` is not allowed in the dynamic configuration \
         file, which contains only members"
    );
    assert_eq!(read(&text, &[]), "zoo.cfg:3: cannot read /conf/zoo.cfg.dynamic.100000000 (entity not found)");
    assert_eq!(
        read(&format!("{text}server.1=zoo1:2888:3888"), &[]),
        "zoo.cfg:4: `server.1` is not allowed here: `dynamicConfigFile` contains the members"
    );
}

#[test]
fn reads_quota_and_container_cleanup_settings() {
    check("enforceQuota=true", "entry flags: EntryFlags(1)");
    check("zookeeper.enforceQuota=false", "entry flags: EntryFlags(0)");
    check("extendedTypesEnabled=true", "entry flags: EntryFlags(0)");
    check("extendedTypesEnabled=false", "entry flags: EntryFlags(2)");
    check(
        "znode.container.checkIntervalMs=500\nzookeeper.znode.container.maxPerMinute=7",
        "container cleanup: ContainerCleanup { check_interval: 500ms, per_minute_max: 7, never_used_ms: 0 }",
    );
    check(
        "znode.container.maxNeverUsedIntervalMs=300000",
        "container cleanup: ContainerCleanup { check_interval: 60s, per_minute_max: 10000, \
         never_used_ms: 300000 }",
    );
}

#[test]
fn reads_slow_sync_threshold() {
    check("fsync.warningthresholdms=20", "slow sync warning: 20ms");
    check("zookeeper.fsync.warningthresholdms=0", "slow sync warning: 0ns");
}

#[test]
fn read_only_mode_allows_isro() {
    check("readonlymode.enabled=true", "read-only mode: true");
    check("readonlymode.enabled=true", r#"four-letter words: Whitelist { words: ["srvr", "isro"] }"#);
    check("readonlymode.enabled=false", r#"four-letter words: Whitelist { words: ["srvr"] }"#);
    let text = read(STANDALONE, &[("JVMFLAGS", "-Dreadonlymode.enabled=true")]);
    assert!(text.contains("read-only mode: true\n"), "{text}");
}

#[test]
fn file_of_java_arguments_is_named() {
    assert!(read(STANDALONE, &[("JVMFLAGS", "-Xmx1g @/etc/flags")]).contains("`@/etc/flags` are not read"));
}

#[test]
fn file_takes_precedence_over_java_flags() {
    let flags = ("JVMFLAGS", "-Xmx1g -Dcom.sun.management.jmxremote -Dzookeeper.skipACL=yes -DtickTime=1000");
    let text = read(&format!("{STANDALONE}tickTime=500"), &[flags]);
    assert!(text.matches("note on").count() == 1 && text.contains("only from the file"), "{text}");
    assert!(text.contains("tick: 500ms\n"), "{text}");
    assert!(text.contains("no ACLs"), "{text}");
}

mod auth;
mod existing_files;
mod members;
mod security;

#[test]
fn keeper_port_must_be_a_port_of_its_own() {
    check("corral.keeperPort=9181", "Keeper port: 9181");
    for port in [2181, 8080] {
        check(
            &format!("corral.keeperPort={port}"),
            &format!(
                "zoo.cfg:3: `corral.keeperPort={port}`: the value must differ from the member's other ports"
            ),
        );
    }
}
