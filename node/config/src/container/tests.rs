//! Tests configuration through the variables of the official, Bitnami and Confluent images.
use super::*;
use crate::tests::{FakeHost, describe};

const VOTERS: &str = r#"voters: ["1=zoo1:2888", "2=zoo2:2888", "3=zoo3:2888"]"#;

fn generated(variables: &[(&str, &str)]) -> String {
    let host = FakeHost(variables);
    zoo_cfg(&ContainerVariables::of(&host), &host).unwrap()
}

/// Loads a container with these variables and files, and checks that the description of the result
/// contains every string in `expected`.
#[track_caller]
fn check(host: &[(&str, &str)], expected: &[&str]) {
    let (file, id) = myid(&FakeHost(host));
    let text = describe(load(&FakeHost(&[host, &[(file.to_str().unwrap(), &id)]].concat())));
    for part in expected {
        assert!(text.contains(part), "`{part}` is not in\n{text}");
    }
}

#[test]
fn standalone_without_variables() {
    insta::assert_snapshot!(generated(&[]));
}

#[test]
fn zookeeper_compose_file_configures_an_ensemble() {
    insta::assert_snapshot!(generated(&[
        ("ZOO_MY_ID", "2"),
        (
            "ZOO_SERVERS",
            "server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181"
        ),
        ("ZOO_TICK_TIME", "1000"),
        ("ZOO_STANDALONE_ENABLED", "false"),
        ("ZOO_4LW_COMMANDS_WHITELIST", "srvr, ruok"),
        ("ZOO_CFG_EXTRA", "maxSessionTimeout=60000 skipACL=yes"),
        ("ZOO_MAX_CLIENT_CNXNS", ""),
    ]));
}

#[test]
fn port_of_old_official_images_replaces_only_the_default() {
    for (servers, address) in [
        ("", "0.0.0.0:2182"),
        ("server.1=zoo1:2888:3888", "0.0.0.0:2182"),
        ("server.1=zoo1:2888:3888;2183", "0.0.0.0:2183"),
    ] {
        check(&[("ZOO_PORT", "2182"), ("ZOO_SERVERS", servers)], &[address]);
    }
}

#[test]
fn leftovers_of_other_images_are_named() {
    let mount = ("/proc/self/mountinfo", "9 1 8:1 /x /opt/zookeeper-3.4.6/data rw");
    let old_data = ("/opt/zookeeper-3.4.6/data/version-2/log.1", "");

    check(
        &[mount],
        &["state directory: \"/opt/zookeeper-3.4.6/data", "log directory: \"/opt/zookeeper-3.4.6/data"],
    );
    check(&[mount, ("/data/state/CURRENT", "")], &["the data is not on this mount"]);
    check(&[mount, old_data], &["would begin empty in /data: set ZOO_DATA_DIR"]);
    check(&[mount, old_data, ("/data/state/CURRENT", "")], &["member: 1"]);
    check(&[("MY_ID", "1")], &["runs as a standalone server: set ZOO_MY_ID"]);
    check(&[("ZOOKEEPER_SERVERS", "server.1=zookeeper:2888:3888")], &["rename it"]);
}

#[test]
fn variables_of_bitnami_configure_an_ensemble() {
    for servers in [
        "zoo3:2888:3888::3,zoo1:2888:3888::1,zoo2:2888:3888::2",
        "zoo1:2888:3888::1 zoo2:2888:3888:participant::2 zoo3:2888:3888::3",
        "zoo1:2888:3888, zoo2:2888:3888;zoo3:2888:3888",
    ] {
        let variables = [("ZOO_SERVER_ID", "2"), ("ZOO_SERVERS", servers), ("ZOO_PORT_NUMBER", "2182")];
        check(&variables, &["member: 2", VOTERS, "0.0.0.0:2182"]);
    }
    check(
        &[("ALLOW_ANONYMOUS_LOGIN", "yes"), ("ZOO_CFG_jute_maxbuffer", "77")],
        &["mntr", "frame_bytes: 77"],
    );
}

#[test]
fn variables_of_confluent_configure_an_ensemble() {
    let variables = [
        ("ZOOKEEPER_SERVER_ID", "3"),
        ("ZOOKEEPER_SERVERS", "zoo1:2888:3888;zoo2:2888:3888;zoo3:2888:3888"),
        ("ZOOKEEPER_CLIENT_PORT", "32181"),
        ("ZOOKEEPER_JUTE_MAX_BUFFER", "77"),
        ("KAFKA_OPTS", "-Dzookeeper.4lw.commands.whitelist=ruok"),
    ];
    check(&variables, &["member: 3", VOTERS, "0.0.0.0:32181", "frame_bytes: 77", "ruok"]);
    check(&[("ZOOKEEPER_CLIENT_PORT", "tcp://10.0.0.1:2181")], &["0.0.0.0:2181"]);
}

#[test]
fn variables_that_could_split_the_ensemble_or_open_access_are_refused() {
    for (variable, expected) in [
        (("ZOO_SERVERS", "server1=zoo1:1:2 server2=zoo2:1:2"), "ZOO_SERVERS: `server1=zoo1:1:2` must"),
        (("ZOO_SERVERS", "server.1=zoo1:1:2 zoo2:1:2"), "ZOO_SERVERS: `zoo2:1:2` must"),
        (("ZOO_SERVERS", "zoo1,zoo2"), "ZOO_SERVERS: `zoo1` must"),
        (("ZOO_SERVERS_FILE", "/servers"), "ZOO_SERVERS_FILE is not supported"),
        (("ZOO_ENABLE_AUTH", "yes"), "ZOO_ENABLE_AUTH: not supported"),
        (("ZOO_TLS_CLIENT_ENABLE", "true"), "ZOO_TLS_CLIENT_ENABLE: not supported"),
        (("ZOOKEEPER_SSL_OCSP", "true"), "`ssl.ocsp=true` is not supported"),
        (("KAFKA_OPTS", "-Djava.security.auth.login.config=/jaas"), "cannot read /jaas"),
        (("ZOOCFG", "mine.cfg"), "/conf/mine.cfg: cannot read"),
        (("ZOOCFGDIR", "/etc/zk"), "/etc/zk/zoo.cfg: cannot read"),
        (("ZOOKEEPER_SERVER_2", "zoo2"), "ZOOKEEPER_SERVER_2 is not supported"),
        (("ZK_SERVERS", "zoo1,zoo2"), "ZK_SERVERS is not supported"),
        (("SERVER_ID", "2"), "SERVER_ID is not supported"),
        (("SERVER_COUNT", "3"), "SERVER_COUNT is not supported"),
    ] {
        check(&[variable], &[expected]);
    }
}

#[test]
fn variables_without_effect_are_reported() {
    check(
        &[("ZOO_LOG4J_PROP", "INFO"), ("ZK_SERVER_HEAP", "1")],
        &["note on ZOO_LOG4J_PROP", "note on ZK_SERVER_HEAP"],
    );
    let mixed = [("ZOO_SERVERS", "server.1=zoo1:1:2;2181"), ("ZOOKEEPER_CLIENT_PORT", "1")];
    check(&mixed, &["0.0.0.0:2181", "note on ZOOKEEPER_CLIENT_PORT"]);
}

#[test]
fn default_port_is_opened_only_without_a_secure_one() {
    let servers = ("ZOO_SERVERS", "server.1=zoo1:2888:3888 server.2=zoo2:2888:3888");
    check(&[servers], &["client address: \"0.0.0.0:2181\""]);
    let secure = ("ZOO_CFG_EXTRA", "secureClientPort=2281 ssl.keyStore.location=/key ssl.clientAuth=none");
    check(&[servers, secure], &["standalone: false\nTLS: "]);
}

#[test]
fn data_is_kept_on_the_volume_of_any_image() {
    for (points, data, log) in [
        ("/data /var /opt", "/data", "/datalog"),
        ("/bitnami", "/bitnami/zookeeper/data", "/bitnami/zookeeper/data"),
        (
            "/var/lib/zookeeper/data /var/lib/zookeeper/log",
            "/var/lib/zookeeper/data",
            "/var/lib/zookeeper/log",
        ),
        ("/var/lib/zookeeper/data", "/var/lib/zookeeper/data", "/var/lib/zookeeper/data"),
    ] {
        let mounts = ["/"].into_iter().chain(points.split(' ')).map(|point| format!("1 2 0:1 / {point} rw"));
        let mounts = mounts.collect::<Vec<_>>().join("\n");
        let mounts = ("/proc/self/mountinfo", mounts.as_str());

        check(&[mounts], &[&format!("state directory: {data:?}\nlog directory: {log:?}")]);
        check(&[mounts, ("/data/state/CURRENT", "")], &["state directory: \"/data\""]);
        let named = ("ZOO_DATA_DIR", data);
        check(&[mounts, named], &[&format!("log directory: {log:?}")]);
        check(&[mounts, named, ("/datalog/log/CURRENT", "")], &["log directory: \"/datalog\""]);
    }
}

#[test]
fn mounted_file_takes_precedence_over_the_variables() {
    let tick = ("ZOO_TICK_TIME", "1000");
    let text = "tickTime=700\ndataDir=/data\nclientPort=2181";
    check(&[tick], &["tick: 1s"]);
    check(&[tick, ("/conf/zoo.cfg", text)], &["tick: 700ms"]);
    check(&[tick, (OTHER_FILES[0], text)], &["tick: 700ms"]);
    check(&[tick, ("ZOOCFGDIR", "/etc"), ("ZOOCFG", "a.cfg"), ("/etc/a.cfg", text)], &["tick: 700ms"]);
    check(&[("/conf/java.env", "JVMFLAGS=-Djute.maxbuffer=77")], &["frame_bytes: 77"]);
    check(&[tick, ("ZOOCFGDIR", "/conf/")], &["tick: 1s"]);
}

#[test]
fn unreadable_file_is_an_error() {
    struct UnreadableHost;
    impl HostEnvironment for UnreadableHost {
        fn read(&self, _: &Path) -> std::io::Result<String> {
            Err(ErrorKind::PermissionDenied.into())
        }
        fn is_local_address(&self, _: &str) -> bool {
            true
        }
    }

    let error = load(&UnreadableHost).unwrap_err().to_string();
    assert!(error.starts_with("/conf/zoo.cfg: cannot read the file"), "{error}");
}

#[test]
fn installed_file_counts_only_without_the_configuration_of_a_container() {
    let [linked, own, zookeeper] = INSTALLED_FILES;
    let found = |other| installed_file(&FakeHost(&[(zookeeper, ""), other])).and_then(Path::to_str);

    assert_eq!(found(("ZOOKEEPER_HOME", "/opt")), Some(zookeeper));
    assert_eq!(found((own, "")), Some(own));
    assert_eq!(found((linked, "")), Some(linked));
    for name in ["ZOO_MY_ID", "ZOOKEEPER_CLIENT_PORT", "ZOOCFGDIR", "/conf/zoo.cfg", "/data/myid"] {
        assert_eq!(found((name, "1")), None, "{name}");
    }
}

#[test]
fn file_of_the_package_counts_also_with_data_in_a_directory_of_the_images() {
    let mount = ("/proc/self/mountinfo", "1 1 8:1 / /var/lib/zookeeper rw");
    for myid in ["/data/myid", "/var/lib/zookeeper/data/myid"] {
        for file in &INSTALLED_FILES[..2] {
            let host = [(*file, ""), (myid, "2"), mount];
            let host = FakeHost(if myid == "/data/myid" { &host[..2] } else { &host });
            assert_eq!(installed_file(&host), Some(Path::new(file)), "{myid}");
        }
    }
}
