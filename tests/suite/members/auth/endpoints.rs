//! Calls every endpoint without credentials, and looks for a protected znode in the answers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use harness::manual::check_generated_part;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::relay::Relay;
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, http, output_text, run_corral, wait};
use node_server::admin::{Interface, Need, endpoints};

use super::{ALL, TIMEOUT_MS};

/// The name and the data of the protected znode.
const NAME: &str = "merger-with-acme";
const DATA: &str = "price-of-acme";

/// The hash in the login of the configured administrator.
const HASH: &str = "bcmERSWfjtNd5sGqPmPayJ1OqYQ=";

/// The endpoints at which ZooKeeper shows the paths of ephemeral and watched znodes to anyone.
const SHOWN_BY_ZOOKEEPER: [&str; 5] = ["dump", "watches", "watches_by_path", "wchc", "wchp"];

/// Starts a member whose protected znode is near each limit, and is watched and locked.
fn start_with_protected_znode() -> (Ensemble, Connection, i64) {
    let lines = format!(
        "4lw.commands.whitelist=*\nenforceQuota=true\ncorral.console=write\nadmin.serverAddress=0.0.0.0\n\
         jute.maxbuffer=100000\ncorral.adminUser.backup=digest:backup:{HASH}"
    );
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin().with_config_line(&lines));
    let (mut owner, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);

    let path = format!("/tenants/{NAME}");
    let quota = format!("/zookeeper/quota{path}");
    let mut requests = vec![
        Op::auth("digest", b"alice:secret"),
        Op::create_with_acl("/tenants", ALL, "auth", ""),
        Op::create_with_acl(&path, ALL, "auth", ""),
        Op::create_with_acl("/zookeeper/quota/tenants", ALL, "auth", ""),
        Op::create(&quota, b"", PERSISTENT),
        Op::create(&format!("{quota}/zookeeper_limits"), b"count=1,bytes=1", PERSISTENT),
        Op::create(&format!("{quota}/zookeeper_stats"), b"", PERSISTENT),
        Op::set_data(&path, DATA.repeat(7_000).as_bytes(), -1),
        Op::create(&format!("{path}/lock-0000000001"), DATA.as_bytes(), EPHEMERAL),
        Watch::Persistent.set_request(&path),
    ];
    requests.extend((0..9).map(|child| Op::create(&format!("{path}/{child:010000}"), b"", PERSISTENT)));
    for request in requests {
        assert_eq!(owner.call_with_events(&request).1.err, 0, "{request:?}");
    }

    wait::until("the metrics showed the limit", || {
        ensemble.page(1, "/metrics").contains(r#"corral_znode_limit_percent{key="/tenants"#).then_some(())
    });
    (ensemble, owner, session.session)
}

#[test]
fn protected_znode_appears_only_where_zookeeper_shows_it() {
    let (ensemble, _owner, session) = start_with_protected_znode();
    let server = ensemble.admin_address(1).unwrap();
    let query = format!("path=/tenants&session={session:#x}&q=merger&member=1&recursive=true&window=600");

    let mut answers = vec![("metrics", ensemble.page(1, "/metrics"))];
    for (interface, name, need) in endpoints() {
        let target = match interface {
            // The first waits for an argument, and the second has an empty answer.
            Interface::FourLetterWord if ["stmk", "hash"].contains(&name) => continue,
            Interface::FourLetterWord => {
                answers.push((name, ensemble.four_letter(1, name).unwrap()));
                continue;
            }
            // The server must not be fooled by the encoding of a name.
            Interface::Command => format!("/commands/%{:02x}{}", name.as_bytes()[0], &name[1..]),
            Interface::ConsoleRoute => format!("/api/v1/{}", name.replace("ID", &format!("{session:#x}"))),
        };

        for method in ["GET", "POST"] {
            for format in ["Accept: text/html", "Accept: text/plain", "Accept: application/json"] {
                let request = format!("{method} {target}?{query}");
                let (status, body) = http::call(server, &request, &["Authorization: ip", format], "");
                let is_write = interface == Interface::ConsoleRoute && method == "POST";
                assert_eq!(status == 403, need == Need::Administrator || is_write, "{request}: {status}");
                answers.push((name, body));
            }
        }
    }

    let showing = |secret| {
        BTreeSet::from_iter(answers.iter().filter(|(_, text)| text.contains(secret)).map(|(name, _)| *name))
    };
    assert_eq!(showing("a znode is near or above a limit"), ["ensemble"].into());
    assert_eq!(showing(NAME), SHOWN_BY_ZOOKEEPER.into());
    assert_eq!([DATA, HASH, &ensemble.admin_token(1)].map(showing), [const { BTreeSet::new() }; 3]);
}

#[test]
fn backup_needs_the_token_and_sends_it_only_to_its_member() {
    let (ensemble, ..) = start_with_protected_znode();
    let server = ensemble.admin_address(1).unwrap();
    let file = ensemble.directory(1).join("backup");
    let back_up =
        |address| run_corral(&["backup", "--server", &format!("http://{address}"), file.to_str().unwrap()]);

    // A forwarder makes any caller look local. It also passes on the path of the token's file.
    let forwarder = Relay::to(server).unwrap();
    let refused = back_up(forwarder.address());
    assert!(output_text(&refused).contains("Not authorized") && !file.exists(), "{refused:?}");

    assert!(back_up(server).status.success());
    assert!(fs::read(file).unwrap().windows(DATA.len()).any(|bytes| bytes == DATA.as_bytes()));
}

#[test]
fn backup_is_not_logged_under_a_login_that_was_not_proven() {
    let (ensemble, ..) = start_with_protected_znode();
    let headers = [&ensemble.token_header(1), "Authorization: digest backup:guess"];

    let request = "GET /commands/snapshot?streaming=false";
    assert_eq!(http::call(ensemble.admin_address(1).unwrap(), request, &headers, "").0, 200);
    ensemble.wait_for_line(1, &["sending a backup", "the holder of the token"]);
}

#[test]
fn backup_without_a_leader_has_an_error_status() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3).with_admin());
    ensemble.start_member(1);
    ensemble.wait_for_line(1, &["listening for clients"]);

    for command in ["snapshot", "digest", "feature_level"] {
        let request = format!("GET /commands/{command}");
        let (status, _) =
            http::call(ensemble.admin_address(1).unwrap(), &request, &[&ensemble.token_header(1)], "");
        assert_eq!(status, 503, "{command}");
    }
}

#[test]
fn documentation_lists_every_endpoint() {
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for (interface, name, need) in endpoints() {
        rows.entry((need, interface)).or_default().push(format!("`{name}`"));
    }

    let mut table = "| caller | interface | endpoints |\n|---|---|---|\n".to_owned();
    for ((need, interface), names) in rows {
        let caller = match need {
            Need::Nothing => "anyone",
            Need::Whitelist => "anyone, if the word is in `4lw.commands.whitelist`",
            Need::ConfiguredLogin => "anyone, unless `corral.adminLoginRequired=true`",
            Need::Administrator => "an administrator",
        };
        let interface = match interface {
            Interface::FourLetterWord => "four-letter words",
            Interface::Command => "`/commands/`",
            Interface::ConsoleRoute => "the console, `/api/v1/`",
        };
        table += &format!("| {caller} | {interface} | {} |\n", names.join(", "));
    }
    check_generated_part("docs/reference/security.md", &table);
}
