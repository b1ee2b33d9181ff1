//! Tests how members authenticate each other and encrypt their traffic.

use std::fs;
use std::process::Command;

use harness::certificates::{Certificates, PASSWORD};
use harness::containers::run_successfully;
use harness::load_check::check_load;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, EnsembleOptions, Load, Op};

use crate::open;

const REJECTED: &str = "rejected a connection to the peer port";

fn with_stores(certificates: &Certificates) -> EnsembleOptions {
    EnsembleOptions::members(3).with_config_line(&certificates.quorum_lines(&certificates.file("server.pem")))
}

fn start_with_votes(options: &EnsembleOptions) -> Ensemble {
    let ensemble = Ensemble::start(options);
    ensemble.wait_until_recovered();
    ensemble
}

/// Writes a file with secrets, and returns the line that names it.
fn secret_line(folder: &Certificates, secrets: &[&str]) -> String {
    let name = secrets.concat();
    folder.write(&name, &secrets.iter().map(|secret| secret.repeat(8) + "\n").collect::<String>());
    format!("corral.peerSecretFile={}", folder.file(&name).display())
}

fn restart_with(ensemble: &mut Ensemble, id: usize, lines: &str) {
    ensemble.stop(id);
    ensemble.append_config_line(id, lines);
    ensemble.start_member(id);
}

/// Whether a write can be read in the traffic between the members.
fn traffic_shows_data(ensemble: &Ensemble) -> bool {
    let pairs = ensemble.ids().flat_map(|from| ensemble.ids().map(move |to| (from, to)));
    let relays: Vec<_> = pairs.filter_map(|(from, to)| ensemble.relay(from, to)).collect();
    relays.iter().for_each(|relay| relay.start_capture());
    let data = "confidential".repeat(100);
    assert_eq!(open(ensemble, ensemble.follower()).call(&Op::set_data("/", data.as_bytes(), -1)).err, 0);
    let traffic: Vec<u8> = relays.iter().flat_map(|relay| relay.take_capture()).collect();
    assert!(traffic.len() > data.len());
    String::from_utf8_lossy(&traffic).contains("confidential")
}

/// Adds the lines of each step in a rolling restart under load. The flag says whether the traffic
/// is encrypted afterwards.
fn check_rollout(options: EnsembleOptions, steps: &[(&str, bool)]) {
    let mut ensemble = start_with_votes(&options.with_relays());
    let load = Load::start(&ensemble.addresses(), 3);
    for (lines, is_encrypted) in steps {
        for id in ensemble.ids() {
            restart_with(&mut ensemble, id, lines);
            ensemble.wait_until_serving();
            load.wait_for_progress(10);
        }
        assert_eq!(traffic_shows_data(&ensemble), !is_encrypted, "{lines}");
    }
    check_load(&ensemble.addresses(), &load.pause());
}

#[test]
fn change_to_tls_and_back_loses_no_write_and_no_session() {
    let certificates = Certificates::new();
    let steps = [
        ("portUnification=true", false),
        ("sslQuorum=true", true),
        ("portUnification=false", true),
        ("portUnification=true", true),
        ("sslQuorum=false", false),
        ("portUnification=false", false),
    ];
    check_rollout(with_stores(&certificates), &steps);
}

#[test]
fn secret_is_introduced_changed_and_replaced_by_tls_under_load() {
    let folder = Certificates::new();
    let steps: [(&str, bool); 6] = [
        (&(secret_line(&folder, &["old"]) + "\ncorral.peerSecretMode=accept"), false),
        ("corral.peerSecretMode=send", false),
        (&(secret_line(&folder, &["old", "new"]) + "\ncorral.peerSecretMode=require"), false),
        (&secret_line(&folder, &["new", "old"]), false),
        (&(secret_line(&folder, &["new"]) + "\nportUnification=true"), false),
        ("sslQuorum=true", true),
    ];
    check_rollout(with_stores(&folder), &steps);
}

#[test]
fn wrong_certificates_are_rejected_in_both_directions_until_they_are_renewed() {
    let (certificates, others) = (Certificates::new(), Certificates::new());
    let rows = [
        (certificates.issue_for("web", "/CN=127.0.0.1", "DNS:web.example", 2), "names `web.example`"),
        (certificates.issue_for("old", "/CN=old", "IP:127.0.0.1", -1), "Expired"),
        (certificates.issue("stolen", "/CN=stolen"), "Revoked"),
        (others.file("server.pem"), "BadSignature"),
    ];
    let lines = format!("sslQuorum=true\ncorral.crlFiles={}", certificates.revoke(&["stolen"]).display());
    let mut ensemble = start_with_votes(&with_stores(&certificates).with_config_line(&lines));
    for (store, cause) in rows {
        restart_with(&mut ensemble, 3, &certificates.quorum_lines(&store));
        ensemble.wait_for_line(1, &["rejected a", cause]);
        ensemble.wait_for_line(1, &["handshake with a peer failed", cause]);
        assert_eq!(ensemble.four_letter(3, "isro").unwrap(), "null", "{cause}");
    }
    fs::copy(certificates.file("server.pem"), others.file("server.pem")).unwrap();
    ensemble.wait_until_serving();

    restart_with(&mut ensemble, 3, "sslQuorum=false");
    ensemble.wait_for_line(1, &[REJECTED, "does not use TLS"]);
}

#[test]
fn member_of_another_ensemble_is_rejected_despite_its_certificate() {
    let certificates = Certificates::new();
    let mut ensemble = start_with_votes(&with_stores(&certificates).with_config_line("sslQuorum=true"));
    // Member 3 keeps the data of the first ensemble, and all three begin another one.
    ensemble.stop_all();
    let [data, kept] = ["data", "kept"].map(|name| ensemble.directory(3).join(name));
    run_successfully(Command::new("cp").arg("-r").args([&data, &kept]));
    for id in ensemble.ids() {
        for part in ["data/log", "data/state"] {
            fs::remove_dir_all(ensemble.directory(id).join(part)).unwrap();
        }
        ensemble.start_member(id);
    }
    ensemble.wait_until_serving();
    ensemble.wait_until_recovered();

    restart_with(&mut ensemble, 3, &format!("dataDir={}", kept.display()));
    ensemble.wait_for_line(1, &["rejected a call from a member of another ensemble"]);
    assert_eq!(ensemble.four_letter(3, "isro").unwrap(), "null");
}

#[test]
fn member_without_the_secret_is_rejected_and_warns_of_its_open_port() {
    let folder = Certificates::new();
    let options = EnsembleOptions::members(3).with_config_line("quorumListenOnAllIPs=true");
    let mut ensemble = start_with_votes(&options.with_config_line(&secret_line(&folder, &["right"])));
    for (line, cause) in [
        (&*secret_line(&folder, &["wrong"]), "has another secret"),
        ("corral.peerSecretFile=", "does not prove the secret"),
    ] {
        restart_with(&mut ensemble, 3, line);
        ensemble.wait_for_line(1, &[REJECTED, cause]);
        assert_eq!(ensemble.four_letter(3, "isro").unwrap(), "null", "{cause}");
    }
    assert_eq!([1, 3].map(|id| ensemble.log(id).matches("do not authenticate each other").count()), [0, 1]);
}

/// The guide has self-signed RSA certificates that name the host only as their common name.
#[test]
fn jks_stores_from_the_guide_of_zookeeper_work() {
    let folder = Certificates::new();
    for command in [
        "-genkeypair -keyalg RSA -dname cn=127.0.0.1 -keystore key.jks",
        "-exportcert -keystore key.jks -file own.cer",
        "-importcert -noprompt -keystore trust.jks -file own.cer",
    ] {
        let options =
            format!("{command} -alias own -storetype JKS -storepass {PASSWORD} -keypass {PASSWORD}");
        run_successfully(Command::new("keytool").args(options.split(' ')).current_dir(folder.file("")));
    }
    let trust =
        format!("sslQuorum=true\nssl.quorum.trustStore.location={}", folder.file("trust.jks").display());
    let lines = folder.quorum_lines(&folder.file("key.jks")) + &trust;
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_config_line(&lines));
    assert_eq!(open(&ensemble, 1).call(&Op::create("/a", b"", PERSISTENT)).err, 0);

    restart_with(&mut ensemble, 3, "ssl.quorum.keyStore.password=wrong");
    assert!(!ensemble.wait_for_exit(3).success());
    ensemble.wait_for_line(3, &["key.jks: the password is wrong"]);
}
