//! Tests how members authenticate each other and encrypt their traffic.
//!
//! Members prove their identity with TLS certificates or with a shared secret. A member that its
//! peers reject does not serve, so it answers the four-letter word `isro` with `null`.

use std::fs;
use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use harness::certificates::{Certificates, PASSWORD};
use harness::containers::run_successfully;
use harness::load_check::check_load;
use harness::relay::Relay;
use harness::{Ensemble, EnsembleOptions, Load, Op, wait};

const REJECTED: &str = "rejected a connection to the peer port";

fn with_stores(certificates: &Certificates) -> EnsembleOptions {
    EnsembleOptions::members(3).with_config_line(&certificates.quorum_lines(&certificates.file("server.pem")))
}

/// Writes a file with secrets, and returns the line that names it.
fn secret_line(directory: &Certificates, secrets: &[&str]) -> String {
    let name = secrets.concat();
    directory.write(&name, &secrets.iter().map(|secret| secret.repeat(8) + "\n").collect::<String>());
    format!("corral.peerSecretFile={}", directory.file(&name).display())
}

/// Whether the data of a write appears as plain text in the traffic between the members.
fn traffic_shows_data(ensemble: &Ensemble) -> bool {
    let pairs = ensemble.ids().flat_map(|from| ensemble.ids().map(move |to| (from, to)));
    let relays: Vec<_> = pairs.filter_map(|(from, to)| ensemble.relay(from, to)).collect();
    relays.iter().for_each(|relay| relay.start_capture());

    let data = "confidential".repeat(100);
    assert_eq!(ensemble.open(ensemble.follower()).call(&Op::set_data("/", data.as_bytes(), -1)).err, 0);

    let traffic: Vec<u8> = relays.iter().flat_map(|relay| relay.take_capture()).collect();
    assert!(traffic.len() > data.len());
    String::from_utf8_lossy(&traffic).contains("confidential")
}

/// Adds the configuration lines of each step in a rolling restart under load. The step's flag says
/// whether the traffic must be encrypted afterwards.
fn check_rollout(options: EnsembleOptions, steps: &[(&str, bool)]) {
    let mut ensemble = Ensemble::start(&options.with_relays());
    let load = Load::start(&ensemble.addresses(), 3);

    for (lines, is_encrypted) in steps {
        for id in ensemble.ids() {
            ensemble.restart_with(id, lines);
            ensemble.wait_until_serving();
            load.wait_for_progress(harness::size(2, 10));
        }
        assert_eq!(traffic_shows_data(&ensemble), !is_encrypted, "{lines}");
    }

    check_load(&ensemble.addresses(), &load.pause());
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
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
#[ignore = "a load test: run `make test-integration`"]
fn secret_is_introduced_changed_and_replaced_by_tls_under_load() {
    let directory = Certificates::new();
    let steps: [(&str, bool); 6] = [
        (&(secret_line(&directory, &["old"]) + "\ncorral.peerSecretMode=accept"), false),
        ("corral.peerSecretMode=send", false),
        (&(secret_line(&directory, &["old", "new"]) + "\ncorral.peerSecretMode=require"), false),
        (&secret_line(&directory, &["new", "old"]), false),
        (&(secret_line(&directory, &["new"]) + "\nportUnification=true"), false),
        ("sslQuorum=true", true),
    ];
    check_rollout(with_stores(&directory), &steps);
}

#[test]
fn wrong_certificates_are_rejected_in_both_directions_until_they_are_renewed() {
    let certificates = Certificates::new();
    let others = Certificates::new();
    let rows = [
        (certificates.issue_for("web", "/CN=127.0.0.1", "DNS:web.example", 2), "names `web.example`"),
        (certificates.issue_for("old", "/CN=old", "IP:127.0.0.1", -1), "Expired"),
        (certificates.issue("stolen", "/CN=stolen"), "Revoked"),
        (others.file("server.pem"), "UnknownIssuer"),
    ];
    let lines = format!("sslQuorum=true\ncorral.crlFiles={}", certificates.revoke(&["stolen"]).display());
    let mut ensemble = Ensemble::start(&with_stores(&certificates).with_config_line(&lines));

    for (store, cause) in rows {
        ensemble.restart_with(3, &certificates.quorum_lines(&store));
        ensemble.wait_for_line(1, &["rejected a", cause]);
        ensemble.wait_for_line(1, &["handshake with a peer failed", cause]);
        ensemble.wait_for_line(3, &["certificates are faulty", cause]);
        assert_eq!(ensemble.four_letter(3, "isro").unwrap(), "null", "{cause}");
    }

    // Renewing the last of these certificates lets member 3 rejoin without a restart.
    fs::copy(certificates.file("server.pem"), others.file("server.pem")).unwrap();
    ensemble.wait_until_serving();

    ensemble.restart_with(3, "sslQuorum=false");
    ensemble.wait_for_line(1, &[REJECTED, "does not use TLS"]);
}

#[test]
fn renewal_that_peers_would_reject_is_not_used() {
    let certificates = Certificates::new();
    let others = Certificates::new();
    let store = certificates.file("server.pem");
    let list = certificates.file("current.crl");
    let stolen = certificates.issue("stolen", "/CN=stolen");
    fs::copy(certificates.revoke(&["stolen"]), &list).unwrap();
    let lines = format!("sslQuorum=true\ncorral.crlFiles={}", list.display());
    let mut ensemble = Ensemble::start(&with_stores(&certificates).with_config_line(&lines));

    let for_servers = "IP:127.0.0.1\nextendedKeyUsage=serverAuth";
    for (file, renewed, cause) in [
        (
            &store,
            certificates.issue_for("web", "/CN=web", "DNS:web.example", 2),
            "`web.example`, not 127.0.0.1",
        ),
        (&store, certificates.issue_for("dns", "/CN=dns", "DNS:127.0.0.1", 2), "`127.0.0.1`, not 127.0.0.1"),
        (&store, certificates.issue_for("half", "/CN=half", for_servers, 2), "lacks clientAuth"),
        (&store, others.file("server.pem"), "UnknownIssuer"),
        (&store, stolen, "Revoked"),
        (&list, others.revoke(&[]), "is not signed by the authority"),
    ] {
        let good = fs::read(file).unwrap();
        fs::copy(renewed, file).unwrap();
        for id in ensemble.ids() {
            ensemble.wait_for_line(id, &["the previous ones stay", cause]);
        }

        // Member 3 opens new connections to members that have seen the bad files.
        let own = certificates.file("member-3");
        fs::write(&own, &good).unwrap();
        let key = if *file == store { "ssl.quorum.keyStore.location" } else { "corral.crlFiles" };
        ensemble.restart_with(3, &format!("{key}={}", own.display()));
        ensemble.wait_until_serving();

        fs::write(file, good).unwrap();
        ensemble.restart_with(3, &format!("{key}={}", file.display()));
        ensemble.wait_until_serving();
    }
}

#[test]
fn common_name_cannot_escape_name_constraints() {
    let certificates = Certificates::new();
    let new_key = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc";
    certificates.openssl(&format!(
        "{new_key} -subj /CN=apps -CA authority.pem -CAkey authority.key -keyout apps.key -out apps.crt \
         -addext nameConstraints=critical,permitted;DNS:apps.example,permitted;IP:10.0.0.0/255.0.0.0"
    ));
    let mut ensemble = Ensemble::start(&with_stores(&certificates).with_config_line("sslQuorum=true"));

    for (name, cause) in [
        ("127.0.0.1", "permitted subtree violation"),
        ("localhost", "names no host"),
        ("a.apps.example", "names `a.apps.example`"),
    ] {
        certificates.openssl(&format!(
            "{new_key} -subj /CN={name} -CA apps.crt -CAkey apps.key -keyout app.key -out app.crt \
             -addext basicConstraints=CA:FALSE"
        ));
        let parts = ["app.key", "app.crt", "apps.crt"]
            .map(|file| fs::read_to_string(certificates.file(file)).unwrap());
        certificates.write(name, &parts.concat());

        ensemble.restart_with(3, &certificates.quorum_lines(&certificates.file(name)));
        ensemble.wait_for_line(1, &["handshake with a peer failed", cause]);
    }
}

#[test]
fn connections_without_a_call_of_a_member_are_closed() {
    let certificates = Certificates::new();
    let application = certificates.issue_for("application", "/CN=application", "DNS:application", 2);
    for line in ["sslQuorum=true", "sslQuorum=false"] {
        let mut ensemble = Ensemble::start(&with_stores(&certificates).with_config_line(line));
        let peer_port = SocketAddr::from(([127, 0, 0, 1], ensemble.peer_ports().0));
        let tunnel = Relay::tunnel(peer_port, certificates.client_config(Some(&application)));
        let address = if line.ends_with("true") { tunnel.address() } else { peer_port };

        drop(TcpStream::connect(peer_port));
        let idle: Vec<_> = (0..200).map(|_| TcpStream::connect(address).unwrap()).collect();
        ensemble.restart_with(3, "");
        ensemble.wait_until_serving();

        for mut connection in idle {
            connection.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
            let end = connection.read_to_end(&mut Vec::new());
            assert!(
                !end.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock),
                "{line}: still open"
            );
        }
        assert!(
            !ensemble.log(1).contains("does not use TLS"),
            "a port probe was logged as a rejected caller"
        );
    }
}

#[test]
fn member_of_another_ensemble_is_rejected_despite_its_certificate() {
    let certificates = Certificates::new();
    let mut ensemble = Ensemble::start(&with_stores(&certificates).with_config_line("sslQuorum=true"));
    // Save member 3's data from the first ensemble, and bootstrap a second one with all three
    // members.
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

    ensemble.restart_with(3, &format!("dataDir={}", kept.display()));
    ensemble.wait_for_line(1, &["rejected a request from a member of another ensemble"]);
    assert_eq!(ensemble.four_letter(3, "isro").unwrap(), "null");
}

#[test]
fn member_without_the_secret_is_rejected_and_warns_of_its_open_port() {
    let directory = Certificates::new();
    let options = EnsembleOptions::members(3).with_config_line("quorumListenOnAllIPs=true");
    let mut ensemble = Ensemble::start(&options.with_config_line(&secret_line(&directory, &["right"])));

    for (line, cause) in [
        (&*secret_line(&directory, &["wrong"]), "secret does not match"),
        ("corral.peerSecretFile=", "has not proved the secret"),
    ] {
        ensemble.restart_with(3, line);
        ensemble.wait_for_line(1, &[REJECTED, cause]);
        assert_eq!(ensemble.four_letter(3, "isro").unwrap(), "null", "{cause}");
    }

    assert_eq!([1, 3].map(|id| ensemble.log(id).matches("do not authenticate each other").count()), [0, 1]);
}

/// ZooKeeper's guide uses self-signed RSA certificates that name the host only in their common
/// name.
#[test]
#[ignore = "needs Java: run `make test-all`"]
fn jks_stores_from_the_guide_of_zookeeper_work() {
    let directory = Certificates::new();
    for command in [
        "-genkeypair -keyalg RSA -dname cn=127.0.0.1 -keystore key.jks",
        "-exportcert -keystore key.jks -file own.cer",
        "-importcert -noprompt -keystore trust.jks -file own.cer",
    ] {
        let options =
            format!("{command} -alias own -storetype JKS -storepass {PASSWORD} -keypass {PASSWORD}");
        run_successfully(Command::new("keytool").args(options.split(' ')).current_dir(directory.file("")));
    }

    let trust =
        format!("sslQuorum=true\nssl.quorum.trustStore.location={}", directory.file("trust.jks").display());
    let lines = directory.quorum_lines(&directory.file("key.jks")) + &trust;
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_config_line(&lines));
    ensemble.open(1).create("/a");

    ensemble.restart_with(3, "ssl.quorum.keyStore.password=wrong");
    assert!(!ensemble.wait_for_exit(3).success());
    ensemble.wait_for_line(3, &["key.jks: the password is wrong"]);
}
