//! Tests that the files of existing ZooKeeper installations keep working.
use super::*;

/// Checks that member 1 with this `zoo.cfg`, and these files and variables, has `expected`
/// somewhere in its description.
#[track_caller]
fn check_with(zoo_cfg: &str, host: &[(&str, &str)], expected: &str) {
    let text = read(zoo_cfg, &[host, &[("/data/myid", "1")]].concat());
    assert!(text.contains(expected), "`{expected}` is not in\n{text}");
}

#[test]
fn invalid_system_property_gives_a_warning_and_a_usable_value() {
    for (line, effect) in [
        ("jute.maxbuffer=50000000", "frame_bytes: 33554432"),
        ("jute.maxbuffer=0x20000000", "frame_bytes: 33554432"),
        ("jute.maxbuffer=50M", "frame_bytes: 1048575"),
        ("jute.maxbuffer=0", "frame_bytes: 1048575"),
        ("snapCount=1", "snapshot_every: 2,"),
        ("snapCount=500  # transactions", "snapshot_every: 500,"),
        ("admin.serverPort=9090 # default 8080", "0.0.0.0:9090"),
        ("globalOutstandingLimit=0", "outstanding requests: 1\n"),
        ("enforceQuota=on", "EntryFlags(0)"),
        ("skipACL=maybe", "auth: \"\""),
        ("admin.enableServer=0", "AdminServer address: Some"),
    ] {
        let zoo_cfg = format!("{STANDALONE}{line}");
        let key = line.split('=').next().unwrap();
        check_with(&zoo_cfg, &[], effect);
        check_with(&zoo_cfg, &[], &format!("note on {key}: \"zoo.cfg:3: "));
    }
}

#[test]
fn empty_switch_gives_a_warning_and_its_default() {
    for key in ["audit.enable", "reconfigEnabled", "extendedTypesEnabled", "corral.inferDelivery"] {
        check_with(
            &format!("{STANDALONE}{key}="),
            &[],
            &format!("note on {key}: \"zoo.cfg:3: the value is empty"),
        );
    }
}

#[test]
fn peer_type_that_contradicts_the_server_line_gives_a_warning() {
    check_with(&format!("{THREE}peerType=Observer"), &[], "by its server line this member votes");

    let with_observer = format!("{THREE}server.4=zoo4:2888:3888:observer\npeerType=");
    for (peer_type, is_warned) in [("participant", true), ("observer", false)] {
        let text = read(&format!("{with_observer}{peer_type}"), &[("/data/myid", "4")]);
        assert_eq!(text.contains("this member has no vote"), is_warned, "{text}");
    }
}

#[test]
fn scripts_beside_the_file_name_the_audit_directory_and_the_process_id_file() {
    let zoo_cfg = format!("{STANDALONE}audit.enable=true");
    for (script, expected) in [
        ("BASE=/var\nexport ZOO_LOG_DIR=\"$BASE/log\"", "\"/var/log/zookeeper_audit.log\""),
        ("ZOO_LOG_DIR=/absent", "`/absent` is missing or not writable"),
        ("ZOO_LOG_DIR=/absent", "\"/data/zookeeper_audit.log\""),
        ("ZOO_LOG_DIR=$(pwd)/log", "note on ZOO_LOG_DIR: \"ignored, because a command computes"),
        ("export ZOOPIDFILE=/run/zookeeper.pid", "process id file: \"/run/zookeeper.pid\""),
    ] {
        check_with(&zoo_cfg, &[("./zookeeper-env.sh", script), ("/var/log/other.log", "")], expected);
    }
}

#[test]
fn line_that_could_lose_data_or_open_access_is_refused() {
    for (line, expected) in [
        ("tickTime=2000 # ms", "the value must be a number"),
        ("enforce.auth.enabled=on", "the value must be `true` or `false`"),
        ("ssl.ocsp=true # for the audit", "is not supported"),
        ("standaloneEnabled=false", "needs `server.N` lines"),
        ("dataLogDir=/log\ndatadir.autocreate=false", "zoo.cfg:3: `dataLogDir=/log`: the value must exist"),
    ] {
        check_with(&format!("{STANDALONE}{line}"), &[], expected);
    }

    for variable in
        [("JVMFLAGS", "-Dzookeeper.datadir.autocreate=false"), ("ZOO_DATADIR_AUTOCREATE_DISABLE", "1")]
    {
        check_with("dataDir=/other\nclientPort=1", &[variable], "the value must exist");
        check_with(STANDALONE, &[variable], "standalone: true");
    }
}

#[test]
fn misplaced_prefix_never_opens_access() {
    check("zookeeper.skipACL=yes", "auth: \"\"");
    check_with(STANDALONE, &[("JVMFLAGS", "-DskipACL=yes")], "auth: \"\"");
    check("zookeeper.enforce.auth.enabled=true\nenforce.auth.schemes=ip", r#"auth: "enforced [\"ip\"]""#);
    check("zookeeper.dataDir=/other", "state directory: \"/data\"");
}

#[test]
fn flags_that_resemble_server_lines_are_ignored() {
    let flags = ("JVMFLAGS", "-Dzookeeper.server.principal=zk/host -Dserver.port=8080");
    check_with(&format!("{STANDALONE}zookeeper.server.realm=A"), &[flags], "standalone: true");
}

#[test]
fn flags_are_read_from_the_other_scripts_of_zookeeper() {
    let script = "JAVA_OPTS=-Djute.maxbuffer=77";
    check_with(STANDALONE, &[("ZOOCFGDIR", "/conf"), ("/conf/java.env", script)], "frame_bytes: 77");

    for (file, is_read) in [("/etc/zookeeper/conf/zoo.cfg", true), ("/etc/corral/zoo.cfg", false)] {
        let host = [(file, STANDALONE), ("/etc/default/zookeeper", script)];
        let text = describe(load(Path::new(file), &FakeHost(&host)));
        assert_eq!(text.contains("frame_bytes: 77"), is_read, "{text}");
    }
}

#[test]
fn flags_are_read_from_the_scripts_beside_the_file() {
    for script in [
        ("./java.env", "export SERVER_JVMFLAGS=\"-Xmx512m -Djute.maxbuffer=77 $SERVER_JVMFLAGS\""),
        ("./zookeeper-env.sh", "SIZE=77\nJVMFLAGS=\"-Xloggc:$(date) -Djute.maxbuffer=${SIZE}\""),
        ("./environment", "JAVA_OPTS='-Djute.maxbuffer=77'"),
        ("./java.env", "JVMFLAGS=-Djute.maxbuffer=77\nif x; then\n JVMFLAGS=\"$JVMFLAGS -Xmx1g\"\nfi"),
    ] {
        check_with(STANDALONE, &[script], "frame_bytes: 77");
    }

    for script in [
        "if x; then\nJVMFLAGS=-Djute.maxbuffer=77\nfi",
        "\nJVMFLAGS=-Djute.maxbuffer=$(cat size)",
        "SIZE=1; x && SIZE=2\nJVMFLAGS=-Djute.maxbuffer=$SIZE",
        ". /sizes\nJVMFLAGS=-Djute.maxbuffer=$SIZE",
    ] {
        check_with(STANDALONE, &[("./java.env", script)], "java.env:2: `-Djute.maxbuffer` depends on");
    }

    check_with(STANDALONE, &[("./java.env", ". /etc/flags")], "java.env:1: other scripts are not read");
}

#[test]
fn groups_and_weights_must_describe_a_plain_majority() {
    for (lines, expected) in [
        ("group.1=1:2:3", "standalone: false"),
        ("group.7=3:1:2\nweight.1=2\nweight.2=2\nweight.3=2", "standalone: false"),
        ("group.1=1:2\ngroup.2=3", "zoo.cfg:6: `group.1=1:2`: the value must name all voters"),
        ("weight.1=1\nweight.2=3", "zoo.cfg:7: `weight.2=3`: the value must be equal"),
    ] {
        check_with(&format!("{THREE}{lines}"), &[], expected);
    }
}

#[test]
fn only_the_first_line_of_myid_counts() {
    for myid in ["2\n2\n", "2\r\n# by provisioning\r\n", " 2 "] {
        check_with(THREE, &[("/data/myid", myid)], "member: 2");
    }

    check_with(
        &THREE.replace("server.3", "server.0"),
        &[("/data/myid", "0")],
        "member: 0\nstandalone: false",
    );
}

#[test]
fn addresses_agree_if_they_mean_the_same() {
    for (lines, expected) in [
        ("clientPortAddress=[::]", "\":::2181\""),
        ("admin.serverAddress=[::1]", "\"::1:8080/commands\""),
        ("clientPortAddress=0.0.0.0\nserver.1=a:1:2;10.0.0.1:2181", "\"10.0.0.1:2181\""),
        ("clientPortAddress=10.0.0.1\nserver.1=a:1:2;2181", "\"10.0.0.1:2181\""),
        ("clientPortAddress=localhost\nserver.1=a:1:2;127.0.0.1:2181", "\"127.0.0.1:2181\""),
    ] {
        check_with(&format!("{STANDALONE}{lines}"), &[], expected);
    }
}

#[test]
fn jaas_file_may_be_a_url_and_contain_system_properties() {
    let password = |flags: &str| {
        let flags = format!("-Djava.security.auth.login.config={flags}");
        let jaas = ("/jaas.conf", "Server { a.B required user_bob=\"a${one}$c\"; };");
        let loaded =
            load(Path::new("zoo.cfg"), &FakeHost(&[("zoo.cfg", STANDALONE), ("JVMFLAGS", &flags), jaas]));
        loaded.map(|loaded| loaded.config.auth.sasl.unwrap().users["bob"].0.clone())
    };

    for file in ["/jaas.conf", "=/jaas.conf", "file:/jaas.conf", "file:///jaas.conf"] {
        assert_eq!(password(&format!("{file} -Done=b")).as_deref(), Ok("ab$c"), "{file}");
    }

    let error = password("/jaas.conf").unwrap_err().to_string();
    assert!(error.starts_with("/jaas.conf: `user_bob` contains"), "{error}");
}

#[test]
fn rare_keys_of_zookeeper_are_known() {
    for key in
        ["client.secure", "pathStats.slotCapacity", "snapshotSizeFactor", "jvm.pause.info-threshold.ms"]
    {
        assert!(keys::look_up(key).is_some(), "{key}");
    }
}

#[test]
fn spelling_that_zookeeper_ignores_gives_a_warning() {
    let jaas = ("/jaas.conf", "Server { a.B required user_bob=x; };");
    for (line, flag, is_lenient) in [
        ("kerberos.removeHostFromPrincipal=True", "", true),
        ("kerberos.removeHostFromPrincipal=true", "", false),
        ("zookeeper.kerberos.removeRealmFromPrincipal=true", "", true),
        ("enforceQuota=yes", "", true),
        ("enforceQuota=True", "", false),
        ("", "-Dkerberos.removeHostFromPrincipal=true", true),
        ("", "-Dzookeeper.kerberos.removeHostFromPrincipal=true", false),
        ("", "-Dzookeeper.maxClientCnxns=5", true),
        ("", "-Dzookeeper.jute.maxbuffer=77", true),
        ("", "-Djute.maxbuffer=\"77\"", true),
        ("", "-Djute.maxbuffer=77", false),
    ] {
        let file = format!("{STANDALONE}{line}");
        let flags = format!("-Djava.security.auth.login.config=/jaas.conf {flag}");
        let loaded =
            load(Path::new("zoo.cfg"), &FakeHost(&[("zoo.cfg", &file), ("JVMFLAGS", &flags), jaas])).unwrap();

        let is_warned = loaded.notes.iter().any(|note| note.text.contains("although ZooKeeper"));
        assert_eq!((is_warned, loaded.config.lenient.len()), (is_lenient, is_lenient.into()), "{line}{flag}");
    }
}

#[test]
fn flags_of_any_variable_count_or_are_named() {
    for variable in ["_JAVA_OPTIONS", "JDK_JAVA_OPTIONS"] {
        check_with(
            STANDALONE,
            &[("./java.env", &format!("export {variable}=-Djute.maxbuffer=77"))],
            "frame_bytes: 77",
        );
    }

    check_with(STANDALONE, &[("EXTRA_ARGS", "-name a -Djute.maxbuffer=77")], "note on EXTRA_ARGS");
}

#[test]
fn jaas_file_has_the_properties_of_java_but_not_the_output_of_commands() {
    let with = |password: &str| {
        let script = "JVMFLAGS=\"-Djava.security.auth.login.config=/jaas.conf -Dhost=$(hostname)\"";
        let jaas = format!("Server {{ a.B required user_bob=\"{password}\"; }};");
        let host = [("zoo.cfg", STANDALONE), ("./java.env", script), ("/jaas.conf", &jaas)];
        load(Path::new("zoo.cfg"), &FakeHost(&host))
            .map(|loaded| loaded.config.auth.sasl.unwrap().users["bob"].0.clone())
    };

    assert_eq!(
        with("${user.dir}${/}a").unwrap(),
        std::env::current_dir().unwrap().join("a").to_str().unwrap()
    );
    assert!(with("${host}").unwrap_err().to_string().contains("without a value"));
}

#[test]
fn metrics_for_tls_only_open_no_plain_port() {
    let file = format!(
        "{STANDALONE}metricsProvider.className=PrometheusMetricsProvider\nmetricsProvider.httpsPort=1\n"
    );

    for (line, port) in [("", None), ("metricsProvider.httpPort=2", Some(2))] {
        let loaded = load(Path::new("zoo.cfg"), &FakeHost(&[("zoo.cfg", &format!("{file}{line}"))])).unwrap();
        assert_eq!(loaded.config.metrics.map(|address| address.port), port);
        assert!(loaded.notes.iter().any(|note| note.key == "metricsProvider.httpsPort"));
    }
}
