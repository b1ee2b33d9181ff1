//! Tests which client addresses a member publishes, and what it reports about its configuration.
use super::*;

const STORES: &str = "ssl.keyStore.location=/key\nssl.trustStore.location=/trust";

/// A file with two members. The first one has this line.
fn file(own_line: &str, keys: &str) -> String {
    format!("dataDir=/data\n{keys}\nserver.1={own_line}\nserver.2=10.0.0.2:1:2;2181\n")
}

fn load_member(text: &str) -> Config {
    load(Path::new("zoo.cfg"), &FakeHost(&[("/data/myid", "1"), ("zoo.cfg", text)])).unwrap().config
}

#[test]
fn client_addresses_are_published_only_if_all_clients_can_use_them() {
    let tls = format!("secureClientPort=2281\n{STORES}");
    let unified = format!("{tls}\nclient.portUnification=true");
    for (own_line, keys, is_published) in [
        ("10.0.0.1:1:2;2181", "", true),
        ("10.0.0.1:1:2", "clientPort=2181", true),
        ("10.0.0.1:1:2;2181", "clientPortAddress=10.0.0.1", true),
        ("10.0.0.1:1:2;192.168.0.1:2181", "", true),
        ("localhost:1:2;2181", "clientPortAddress=127.0.0.1", true),
        ("10.0.0.1:1:2;2181", &unified, true),
        ("10.0.0.1:1:2;2181", &tls, false),
        ("10.0.0.1:1:2", &tls, false),
        ("10.0.0.1:1:2;2181", "clientPortAddress=127.0.0.1", false),
        ("0.0.0.0:1:2;2181", "clientPortAddress=localhost", false),
        ("10.0.0.1:1:2;[::1]:2181", "", false),
        ("10.0.0.1:1:2;2181", "clientPortAddress=192.168.0.1", false),
    ] {
        let lines = load_member(&file(own_line, keys)).consensus.servers.0;
        assert_eq!(lines.values().any(|line| line.client.is_some()), is_published, "{own_line} {keys}");
    }
}

#[test]
fn keys_of_one_host_and_secrets_are_not_shared() {
    let own = "clientPortAddress=10.0.0.1\ndataLogDir=/log\nssl.keyStore.password=secret\n\
               DigestAuthenticationProvider.superDigest=super:secret\ncorral.adminUser.a=digest:a:secret";
    let keys = format!("{own}\n{STORES}\nzookeeper.enforceQuota=true");
    let shared = load_member(&file("10.0.0.1:1:2;2181", &keys)).shared_keys;
    assert_eq!(shared, BTreeMap::from([("enforceQuota".to_owned(), "true".to_owned())]));
}

#[test]
fn edits_are_told_apart_by_what_they_wait_for() {
    let started = file("10.0.0.1:1:2;2181", "syncLimit=5");
    let config = load_member(&started);
    let waiting =
        |text: &str| unapplied_edits(&config, &config.consensus.servers, &FakeHost(&[("zoo.cfg", text)]));

    assert_eq!(
        waiting(&format!("# A comment.\n{}", started.replace('=', " = ")).replace('\n', "\r\n")),
        (vec![], false)
    );
    assert_eq!(
        waiting(&started.replace("syncLimit", "initLimit")),
        (vec!["initLimit".into(), "syncLimit".into()], false)
    );
    assert_eq!(waiting(&started.replace("10.0.0.2", "10.0.0.9")), (vec![], true));
}
