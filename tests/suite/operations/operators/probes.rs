//! Tests the output that scripts, probes, monitors and alerts written for ZooKeeper rely on.

use std::fs;
use std::net::Ipv4Addr;

use harness::certificates::Certificates;
use harness::connection::ConnectRequest;
use harness::containers::run_successfully;
use harness::http::{OTHER_HOST, status_from};
use harness::{Connection, Ensemble, EnsembleOptions, Op, corral_command, output_text, wait};

use super::TIMEOUT_MS;

#[test]
fn scripts_find_the_start_line_and_the_process_id() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1));
    ensemble.wait_for_line(1, &[&format!("binding to port 127.0.0.1/{}", ensemble.address(1))]);

    let file = ensemble.directory(1).join("data/zookeeper_server.pid");
    let pid = ensemble.pid(1).unwrap();
    wait::until("the file had the process id", || {
        (fs::read_to_string(&file).ok()? == pid.to_string()).then_some(())
    });

    ensemble.stop(1);
    assert!(!file.exists());
}

#[test]
fn script_beside_the_file_places_the_audit_log_and_the_process_id() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(1).with_config_line("audit.enable=true"));
    let dir = ensemble.directory(1);
    fs::create_dir(dir.join("logs")).unwrap();
    let script = format!("export ZOO_LOG_DIR={}/logs\nZOOPIDFILE=\"$ZOO_LOG_DIR/zk.pid\"\n", dir.display());
    fs::write(dir.join("zookeeper-env.sh"), script).unwrap();

    ensemble.start_member(1);
    let read = |name| fs::read_to_string(dir.join("logs").join(name)).ok();
    let pid = ensemble.pid(1).unwrap();
    wait::until("the file had the process id", || (read("zk.pid")? == pid.to_string()).then_some(()));

    ensemble.stop(1);
    assert!(read("zookeeper_audit.log").unwrap().contains("serverStop"));
    assert_eq!(read("zk.pid"), None);
}

#[test]
fn monitors_find_the_forms_of_zookeeper() {
    let provider = "metricsProvider.className=PrometheusMetricsProvider\nmetricsProvider.httpPort=0";
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_config_line(provider));

    let srvr = ensemble.four_letter(1, "srvr").unwrap();
    assert!(
        srvr.replace(|c: char| c.is_ascii_digit(), "0").contains(", built on 0000-00-00 00:00 UTC\n"),
        "{srvr}"
    );
    assert!(srvr.contains("Node count: 5\n"), "{srvr}");

    for (name, expected) in
        [("znode_count", 5), ("diff_count", 0), ("cnt_startup_snap_load_time", 1), ("dbinittime_count", 1)]
    {
        ensemble.wait_for_metric(1, name, expected);
    }
    ensemble.wait_for_metric_in(1, "fsynctime{quantile=\"0.5\"}", 0..);
}

#[test]
fn refusals_are_logged_with_the_words_of_zookeeper() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_config_line("maxClientCnxns=10"));

    ensemble.open(1).write(&50_000_000_i32.to_be_bytes()).unwrap();
    ensemble.open(1).call(&Op::auth("no-such-scheme", b""));
    let ahead = ConnectRequest { last_zxid: 1 << 40, ..ConnectRequest::new(TIMEOUT_MS) };
    Connection::dial(ensemble.address(1)).unwrap().handshake(&ahead).unwrap();
    let _held: Vec<_> = (0..11).map(|_| Connection::dial(ensemble.address(1))).collect();

    for text in [
        "Len error",
        "Authentication failed",
        "Refusing session",
        "restart that client",
        "Too many connections from /127.0.0.1 - max is 10",
    ] {
        ensemble.wait_for_line(1, &[text]);
    }
}

#[test]
fn member_says_the_version_of_its_build_everywhere() {
    let printed = run_successfully(&mut corral_command(&["version"]));
    let version = printed.split(' ').nth(1).unwrap();
    // Parsers of `srvr`, such as that of go-zookeeper, accept no other characters.
    assert!(version.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c)), "{version}");

    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    ensemble.wait_for_line(1, &["Corral starts", version]);

    let admin = ensemble.admin_address(1).unwrap().to_string();
    for (text, expected) in [
        (ensemble.four_letter(1, "srvr").unwrap(), format!("3.9.5-corral-{version}, built on ")),
        (ensemble.ask(1, &["status"]).to_string(), format!("\"{version}\"")),
        (
            run_successfully(&mut corral_command(&["level", "--server", &admin])),
            format!("version {version},"),
        ),
    ] {
        assert!(text.contains(&expected), "`{expected}` is not in {text}");
    }
}

#[test]
fn admin_server_answers_other_hosts_only_their_probes_by_default() {
    for (line, remote_status) in [("", 403), ("admin.serverAddress=0.0.0.0", 200)] {
        let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin().with_config_line(line));
        let localhost = Ipv4Addr::LOCALHOST;
        let own_host = Ipv4Addr::new(127, 0, 0, 2);
        for (source, host, path, status) in [
            (localhost, localhost, "/commands/dump", 200),
            (own_host, own_host, "/commands/monitor", 200),
            (localhost, Ipv4Addr::new(127, 0, 1, 1), "/commands/monitor", 200),
            (OTHER_HOST, own_host, "/commands/ruok", 200),
            (OTHER_HOST, own_host, "/commands/dump", remote_status),
            (OTHER_HOST, own_host, "/metrics", remote_status),
        ] {
            let server = (host, ensemble.admin_address(1).unwrap().port()).into();
            let found = status_from(source, server, &format!("GET {path}"), &["Authorization: ip"]);
            assert_eq!(found, status, "{host}{path} from {source} with `{line}`");
        }
    }
}

#[test]
fn check_names_the_jmx_settings_that_have_no_effect() {
    let ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    let java_env = "JMXPORT=9999\nSERVER_JVMFLAGS=-javaagent:/exporter.jar=7070:/rules.yml\n";
    fs::write(ensemble.directory(1).join("java.env"), java_env).unwrap();

    let mut check = corral_command(&["serve", "--check"]);
    let output = check.arg(ensemble.directory(1).join("zoo.cfg")).output().unwrap();
    let text = output_text(&output);
    assert!(output.status.success(), "{text}");
    for setting in ["JMXPORT", "-javaagent"] {
        assert!(text.lines().any(|line| line.contains(setting) && line.contains("no JMX")), "{text}");
    }
}

#[test]
fn readiness_waits_while_another_member_recovers() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(5).with_admin());
    let wait_for_answer = |ensemble: &Ensemble, id, answer: &str, code| {
        let mut health = corral_command(&["health", "--in-sync", &ensemble.address(id).to_string()]);
        wait::until(&format!("member {id} answered `{answer}`"), || {
            let output = health.output().unwrap();
            (output_text(&output).contains(answer) && output.status.code() == Some(code)).then_some(())
        });
    };

    wait_for_answer(&ensemble, 1, "in sync", 0);
    // From level 1 on, a member with a new log needs all other voters.
    let mut raise =
        corral_command(&["level", "raise", "--server", &ensemble.admin_address(1).unwrap().to_string()]);
    wait::until("all members had level 1", || {
        raise.output().unwrap();
        ensemble
            .ids()
            .all(|id| ensemble.metric_if_serving(id, "corral_feature_level") >= Some(1))
            .then_some(())
    });

    ensemble.stop(4);
    ensemble.stop(5);
    wait_for_answer(&ensemble, 1, "in sync", 0);

    // Member 4 cannot recover its vote while member 5 is down.
    run_successfully(
        corral_command(&["recover", "--even-if-well"]).arg(ensemble.directory(4).join("zoo.cfg")),
    );
    ensemble.start_member(4);
    wait_for_answer(&ensemble, 1, "member 4 is recovering", 1);
    wait_for_answer(&ensemble, 4, "not in sync: this member", 1);

    ensemble.start_member(5);
    ensemble.ids().for_each(|id| wait_for_answer(&ensemble, id, "in sync", 0));
}

#[test]
fn readiness_of_a_rollout_needs_all_voters_to_reach_each_other() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_relays().with_slow_elections());
    let leader = ensemble.wait_for_leader();
    let followers = ensemble.others(leader);

    let expect = |ensemble: &Ensemble, scope: &str, code, answer: &str| {
        let mut health = corral_command(&["health", scope, &ensemble.address(leader).to_string()]);
        wait::until(&format!("{scope} answered `{answer}`"), || {
            let output = health.output().unwrap();
            (output_text(&output).contains(answer) && output.status.code() == Some(code)).then_some(())
        });
    };

    expect(&ensemble, "--in-sync=all", 0, "in sync");
    ensemble.relay(followers[0], followers[1]).unwrap().disconnect();
    expect(&ensemble, "--in-sync=all", 1, "not in sync: member");
    expect(&ensemble, "--in-sync", 0, "in sync");
    ensemble.reconnect(followers[0]);
    expect(&ensemble, "--in-sync=all", 0, "in sync");

    ensemble.kill(followers[0]);
    expect(&ensemble, "--in-sync=all", 1, &format!("member {} is not responding", followers[0]));
    expect(&ensemble, "--in-sync=own", 0, "in sync");

    let of_all = corral_command(&["health", &ensemble.connect_string()]).output().unwrap();
    let names_member = output_text(&of_all).contains(&ensemble.address(followers[0]).to_string());
    assert!(of_all.status.code() == Some(1) && names_member, "{of_all:?}");
}

#[test]
fn check_of_a_configuration_starts_nothing_and_rejects_what_would_be_ignored() {
    let ensemble = Ensemble::prepare(&EnsembleOptions::members(3));
    let certificates = Certificates::new();
    let expired = certificates.issue_for("expired", "/CN=server", "IP:127.0.0.1", -1);
    let expired = format!("sslQuorum=true\n{}", certificates.quorum_lines(&expired));
    let file = ensemble.directory(1).join("zoo.cfg");
    let valid = ensemble.config(1);
    let logs = ensemble.directory(1).join("audit");
    let audit =
        |dir: &std::path::Path| format!("audit.enable=true\ncorral.auditFile={}/a.log", dir.display());

    for (line, code, text) in [
        ("autopurge.purgeInterval=1", 0, "the configuration is valid"),
        (&audit(&logs), 0, "the configuration is valid"),
        (&audit(&file), 2, "cannot write the audit log"),
        ("tickTime=abc", 2, "tickTime"),
        ("tickTmie=1000", 2, "`tickTmie` would be ignored"),
        (&expired, 2, "of the peer port are faulty"),
    ] {
        ensemble.set_config(1, &format!("{valid}\n{line}\n"));
        let output = corral_command(&["serve", "--check"]).arg(&file).output().unwrap();
        assert!(
            output.status.code() == Some(code) && output_text(&output).contains(text),
            "{line}: {output:?}"
        );
    }

    assert!(!ensemble.directory(1).join("data/state").exists() && !logs.exists());
}

#[test]
fn word_that_the_whitelist_refuses_is_a_failure() {
    let ensemble =
        Ensemble::start(&EnsembleOptions::members(1).with_config_line("4lw.commands.whitelist=ruok"));
    let code =
        |word| corral_command(&["word", word, &ensemble.connect_string()]).output().unwrap().status.code();
    assert_eq!(["ruok", "cons"].map(code), [Some(0), Some(1)]);
}

#[test]
fn no_command_asks_localhost_in_the_place_of_a_missing_file() {
    let dir = tempfile::tempdir().unwrap();
    for command in [&["health"][..], &["word", "ruok"], &["status"], &["ls", "/"], &["member", "list"]] {
        let output = corral_command(command).env("ZOOCFGDIR", dir.path()).output().unwrap();
        assert!(!output.status.success() && output_text(&output).contains("ZOOCFGDIR"), "{output:?}");
    }
}

#[test]
fn bench_takes_its_servers_from_the_variable() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let mut bench =
        corral_command(&["bench", "--connections=1", "--znodes=1", "--seconds=0.1", "--warmup=0"]);

    run_successfully(bench.env("CORRAL_SERVER", ensemble.connect_string()));
    assert!(ensemble.open(1).call(&Op::exists("/", false)).stat().cversion > 0);

    let output = bench.env("CORRAL_SERVER", ensemble.connect_string() + "/app").output().unwrap();
    assert!(output_text(&output).contains("without a chroot"), "{output:?}");
}

#[test]
fn probes_take_the_option_server_like_the_other_commands() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    for command in [&["health"][..], &["word", "ruok"]] {
        run_successfully(corral_command(command).args(["--server", &ensemble.connect_string()]));
    }
}

#[test]
fn log_names_the_data_directory_and_the_timeout_of_an_expired_session() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_quick_timers());
    ensemble.wait_for_line(1, &["Corral starts", ensemble.data_dir(1).to_str().unwrap()]);

    let _silent = Connection::open(ensemble.address(1), 1_500);
    ensemble.wait_for_line(1, &["expiring session", "timeout_ms=1500", "127.0.0.1"]);
}

#[test]
fn latency_of_reads_includes_their_own_work() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    ensemble.open(1).succeed(&Op::get_children("/", false));

    wait::until("the read had taken some time", || {
        let metrics = ensemble.page(1, "/metrics");
        let sum = metrics.lines().find_map(|line| line.strip_prefix("readlatency_sum "))?;
        (sum.parse::<f64>().unwrap() > 0.0).then_some(())
    });
}

#[test]
fn failed_backup_does_not_block_the_next() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    let directory = ensemble.directory(1).join("backups");
    let mut backup = corral_command(&["backup", "--server", &ensemble.connect_string()]);
    backup.arg(directory.join("today"));

    assert!(!backup.output().unwrap().status.success());
    fs::create_dir(directory).unwrap();
    run_successfully(&mut backup);
}
