//! Tests renewal, revocation and names of certificates on the client port.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use harness::certificates::{Certificates, PASSWORD};
use harness::connection::ConnectRequest;
use harness::containers::run_successfully;
use harness::{Connection, Ensemble, Op, output_text, run_corral, wait};

use super::TIMEOUT_MS;
use super::tls::{tunnel_to, unified_port_options};

fn is_accepted(ensemble: &Ensemble, certificates: &Certificates, identity: &Path) -> bool {
    let tunnel = tunnel_to(ensemble, 1, certificates, Some(identity));
    Connection::try_connect(tunnel.address(), &ConnectRequest::new(TIMEOUT_MS), wait::TIMEOUT).is_ok()
}

fn certificate_metric(ensemble: &Ensemble, name: &str, port: &str) -> i64 {
    let metrics = ensemble.page(1, "/metrics");
    let series = format!("corral_certificate_{name}{{key=\"{port}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse().unwrap()
}

/// Replaces the files of a secret as Kubernetes does, by swapping a symlink to their directory.
fn publish(certificates: &Certificates, certificate: &str, key: &str) {
    let version = certificates.file(&format!("..{certificate}-{key}"));
    fs::create_dir(&version).unwrap();
    for (source, name) in [(certificate, "tls.crt"), (key, "tls.key")] {
        fs::copy(certificates.file(source), version.join(name)).unwrap();
        let _exists = symlink(Path::new("..data").join(name), certificates.file(name));
    }

    symlink(version, certificates.file("..next")).unwrap();
    fs::rename(certificates.file("..next"), certificates.file("..data")).unwrap();
}

#[test]
fn renewal_keeps_connections_and_survives_unusable_files() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    let store = certificates.file("tls.crt");
    certificates.issue_for("next", "/CN=server", "IP:127.0.0.1", 20);
    certificates.issue_for("other", "/CN=server", "DNS:other.example", 90);
    publish(&certificates, "server.crt", "server.key");

    let lines = format!(
        "{}sslQuorum=true\nssl.keyStore.location={}",
        certificates.quorum_lines(&store),
        store.display()
    );
    let ensemble =
        Ensemble::start(&unified_port_options(3, &certificates).with_admin().with_config_line(&lines));
    let tunnel = tunnel_to(&ensemble, 1, &certificates, Some(&alice));
    let (mut connected, _) = Connection::open(tunnel.address(), 60_000);
    ensemble.wait_for_line(1, &["expires within 7 days"]);

    // The certificate does not match the key.
    publish(&certificates, "next.crt", "server.key");
    ensemble.wait_for_line(1, &["the previous ones stay", "does not match", "client"]);
    assert!(is_accepted(&ensemble, &certificates, &alice));

    certificates.issue_for("expired", "/CN=server", "IP:127.0.0.1", -1);
    publish(&certificates, "expired.crt", "expired.key");
    ensemble.wait_for_line(1, &["the previous ones stay", "has expired", "client"]);
    assert!(is_accepted(&ensemble, &certificates, &alice));

    // A valid renewal takes effect, and the existing connection survives it.
    publish(&certificates, "next.crt", "next.key");
    for port in ["client", "peer"] {
        ensemble.wait_for_line(1, &["expires within 30 days", port]);
        let days = || certificate_metric(&ensemble, "seconds_left", port) / 86_400;
        wait::until("the metric showed the new expiry", || (days() == 19).then_some(()));
    }
    assert!(is_accepted(&ensemble, &certificates, &alice));
    connected.succeed(&Op::set_data("/", b"", -1));

    // The certificate names another host.
    publish(&certificates, "other.crt", "other.key");
    wait::until("the metric showed the rejected files", || {
        (["client", "peer"].map(|port| certificate_metric(&ensemble, "files_faulty", port)) == [1, 1])
            .then_some(())
    });
    assert!(is_accepted(&ensemble, &certificates, &alice));
}

#[test]
fn certificate_only_for_clients_may_change_its_names_with_a_warning() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    let ensemble = Ensemble::start(&unified_port_options(1, &certificates));

    certificates.issue_for("server", "/CN=server", "DNS:localhost", 2);
    ensemble.wait_for_line(1, &["callers may reject", "no longer names `127.0.0.1`"]);
    ensemble.wait_for_line(1, &["certificates reloaded"]);

    assert!(!is_accepted(&ensemble, &certificates, &alice));
}

#[test]
fn revocation_takes_effect_without_a_restart() {
    let certificates = Certificates::new();
    let [alice, bob] = ["alice", "bob"].map(|name| certificates.issue(name, &format!("/CN={name}")));
    // An older list from the same authority must not hide the newer one, even if both were issued
    // in the same second.
    let list = certificates.revoke(&[]);
    let older = certificates.file("older.crl");
    fs::copy(&list, &older).unwrap();
    let lines = format!("ssl.crl=true\ncorral.crlFiles={},{}", list.display(), older.display());
    let ensemble = Ensemble::start(&unified_port_options(1, &certificates).with_config_line(&lines));
    assert!(is_accepted(&ensemble, &certificates, &bob));

    certificates.revoke(&["bob"]);
    ensemble.wait_for_line(1, &["certificates reloaded"]);
    assert_eq!([alice, bob].map(|client| is_accepted(&ensemble, &certificates, &client)), [true, false]);
    ensemble.wait_for_line(1, &["Revoked"]);
}

#[test]
fn list_of_an_unknown_authority_locks_no_client_out() {
    let certificates = Certificates::new();
    let others = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    let list = certificates.revoke(&[]);
    let line = format!("corral.crlFiles={}", list.display());
    let ensemble = Ensemble::start(&unified_port_options(1, &certificates).with_config_line(&line));

    others.openssl("req -new -x509 -key authority.key -subj /CN=unknown -out authority.pem");
    fs::copy(others.revoke(&[]), list).unwrap();
    ensemble.wait_for_line(1, &["the previous ones stay", "is from an authority in the trust store"]);
    assert!(is_accepted(&ensemble, &certificates, &alice));
}

#[test]
fn trusted_authority_keeps_its_list_until_it_is_retired() {
    let old = Certificates::new();
    let new = Certificates::new();
    new.openssl("req -new -x509 -key authority.key -subj /CN=successor -out authority.pem");
    let text = |file: &Path| fs::read_to_string(file).unwrap();
    let alice = old.issue("alice", "/CN=alice");
    let [old_list, new_list] = [&old, &new].map(|authority| text(&authority.revoke(&[])));
    let [old_root, new_root] = [&old, &new].map(|authority| text(&authority.file("authority.pem")));
    old.write("lists", &(old_list + &new_list));
    old.write("roots", &(old_root + &new_root));

    let [lists, roots] = ["lists", "roots"].map(|name| old.file(name).display().to_string());
    let lines = format!("corral.crlFiles={lists}\nssl.trustStore.location={roots}");
    let ensemble = Ensemble::start(&unified_port_options(1, &old).with_config_line(&lines));
    let zoo_cfg = ensemble.directory(1).join("zoo.cfg").display().to_string();
    let check_warns = || output_text(&run_corral(&["serve", "--check", &zoo_cfg])).contains("have no list");
    assert!(!check_warns());

    old.write("lists", &new_list);
    assert!(check_warns());
    ensemble.wait_for_line(1, &["the previous ones stay", "no longer has a list"]);
    assert!(is_accepted(&ensemble, &old, &alice));

    old.write("roots", &new_root);
    ensemble.wait_for_line(1, &["certificates reloaded"]);
    assert!(!is_accepted(&ensemble, &old, &alice));
}

#[test]
fn connections_lists_clients_with_and_without_tls_apart() {
    let certificates = Certificates::new();
    let ensemble = Ensemble::start(&unified_port_options(1, &certificates).with_admin());
    let tunnel = tunnel_to(&ensemble, 1, &certificates, Some(&certificates.issue("alice", "/CN=alice")));
    let clients =
        [ensemble.address(1), tunnel.address()].map(|address| Connection::open(address, TIMEOUT_MS));

    let lists = ensemble.page(1, "/commands/connections");
    let lists: serde_json::Value = serde_json::from_str(&lists).unwrap();
    for (name, (_, response)) in ["connections", "secure_connections"].into_iter().zip(&clients) {
        let sessions =
            lists[name].as_array().unwrap().iter().filter_map(|connection| connection["session_id"].as_i64());
        assert_eq!(sessions.filter(|id| *id != 0).collect::<Vec<_>>(), [response.session], "{name}");
    }
}

#[test]
#[ignore = "needs Java: run `make test-all`"]
fn issuer_of_a_key_in_a_trust_store_of_keytool_is_not_trusted() {
    let certificates = Certificates::new();
    let [alice, bob] = ["alice", "bob"].map(|name| certificates.issue(name, &format!("/CN={name}")));
    let store = certificates.create_pkcs12("server");
    let import = format!("-importcert -noprompt -file alice.crt -keystore server.p12 -storepass {PASSWORD}");
    run_successfully(Command::new("keytool").args(import.split(' ')).current_dir(certificates.file("")));

    let lines = format!("ssl.trustStore.location={}\nssl.trustStore.password={PASSWORD}", store.display());
    let ensemble = Ensemble::start(&unified_port_options(1, &certificates).with_config_line(&lines));
    assert_eq!([alice, bob].map(|client| is_accepted(&ensemble, &certificates, &client)), [true, false]);
}

#[test]
fn certificate_must_name_the_address_of_its_client_on_request() {
    let certificates = Certificates::new();
    let options =
        unified_port_options(1, &certificates).with_config_line("ssl.clientHostnameVerification=true");
    let ensemble = Ensemble::start(&options);

    let accepted = ["IP:127.0.0.1", "DNS:localhost", "IP:127.0.0.9"].map(|host| {
        is_accepted(&ensemble, &certificates, &certificates.issue_for("client", "/CN=client", host, 2))
    });
    assert_eq!(accepted, [true, true, false]);
    ensemble.wait_for_line(1, &["names `127.0.0.9`, not 127.0.0.1"]);
}
