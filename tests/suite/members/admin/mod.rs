//! Tests four-letter words, the AdminServer and the metrics of real members.
//!
//! Corral replicates watches, so every member lists all of them. A session's *home member* is the
//! one to which it last connected. The metrics call a watch *armed* when a client sets it.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use harness::codes::{CREATED, DATA_CHANGED, DELETED, NO_NODE};
use harness::connection::{ConnectRequest, PING_XID};
use harness::ports::PortRange;
use harness::watches::Watch;
use harness::{ConnectResponse, Connection, Ensemble, EnsembleOptions, Op, is_apache, wait};
use serde_json::{Value, json};

mod documented;
mod formats;
mod metrics_reference;

const TIMEOUT_MS: i32 = 30_000;

/// The xid with which client libraries send their watches after a reconnect.
const SET_WATCHES_XID: i32 = -8;

const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";

/// An ensemble whose members serve HTTP on two ports each: the AdminServer's and the metrics port.
struct AdminEnsemble {
    ensemble: Ensemble,
    /// For each member, the addresses of its AdminServer and of its metrics port.
    ports: Vec<[SocketAddr; 2]>,
    _ports: PortRange,
}

impl AdminEnsemble {
    /// Prepares the members without starting them.
    fn prepare(members: usize) -> Self {
        Self::prepare_with(
            &EnsembleOptions::corral(members),
            &format!("metricsProvider.className={PROMETHEUS}\n"),
        )
    }

    /// Like `prepare`, with these options and with more configuration lines for each member.
    fn prepare_with(options: &EnsembleOptions, extra_lines: &str) -> Self {
        let ensemble = Ensemble::prepare(&options.clone().with_admin());
        let mut port_range = PortRange::reserve().unwrap();
        let mut ports = Vec::new();
        for id in ensemble.ids() {
            let metrics = SocketAddr::from((Ipv4Addr::LOCALHOST, port_range.take().unwrap()));
            let lines = format!(
                "{extra_lines}metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={}\n",
                metrics.port()
            );
            ensemble.append_config_line(id, &lines);
            ports.push([ensemble.admin_address(id).unwrap(), metrics]);
        }
        Self { ensemble, ports, _ports: port_range }
    }

    fn start(members: usize) -> Self {
        let mut cluster = Self::prepare(members);
        cluster.ensemble.start_all();
        cluster
    }

    fn admin(&self, id: usize) -> SocketAddr {
        self.ports[id - 1][0]
    }

    /// Opens a session on a member.
    fn client(&self, id: usize) -> (Connection, ConnectResponse) {
        Connection::open(self.ensemble.address(id), TIMEOUT_MS)
    }

    fn four_letter(&self, id: usize, word: &str) -> String {
        self.ensemble.four_letter(id, word).unwrap()
    }

    fn command(&self, id: usize, name: &str) -> Value {
        let (status, body) = http(self.admin(id), "GET", &format!("/commands/{name}"));
        assert_eq!(status, 200, "{name}: {body}");
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("{name}: {error} in {body}"))
    }

    /// Returns a metric of a member, by its name with labels.
    fn metric(&self, id: usize, name: &str) -> f64 {
        let (status, text) = http(self.ports[id - 1][1], "GET", "/metrics");
        assert_eq!(status, 200);
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {name} in\n{text}")).parse().unwrap()
    }

    /// Waits until a metric of a member has this value.
    #[track_caller]
    fn wait_for(&self, id: usize, name: &str, value: f64) {
        let mut last = None;
        let reached = wait::within(wait::TIMEOUT, || {
            let current = self.metric(id, name);
            last = Some(current);
            (current.total_cmp(&value).is_eq()).then_some(())
        });
        assert!(reached.is_some(), "{name} of member {id} is {last:?} instead of {value}");
    }

    /// Waits until every member gives this answer to a four-letter word.
    #[track_caller]
    fn wait_for_word(&self, word: &str, expected: &str) {
        for id in self.ensemble.ids() {
            let mut last = String::new();
            let matches = wait::within(wait::TIMEOUT, || {
                last = self.four_letter(id, word);
                (last == expected).then_some(())
            });
            assert!(matches.is_some(), "{word} of member {id}:\n{last}instead of\n{expected}");
        }
    }
}

/// Sends an HTTP request without a body. Returns status and body of the response.
fn http(address: SocketAddr, method: &str, path: &str) -> (u16, String) {
    harness::http::call(address, &format!("{method} {path}"), &[], "")
}

#[test]
fn every_member_lists_all_watches_and_their_home_members() {
    let cluster = AdminEnsemble::start(3);
    let (mut one, first) = cluster.client(1);
    let (mut two, second) = cluster.client(2);
    one.create("/made");
    one.succeed(&Op::get_data("/made", true));
    assert_eq!(one.call(&Op::exists("/missing", true)).err, NO_NODE);
    assert_eq!(one.call(&Watch::Recursive.set_request("/tree")).err, 0);
    two.succeed(&Op::sync("/made"));
    two.succeed(&Op::get_children("/", true));
    two.succeed(&Op::exists("/made", true));

    // The top byte of a session id is the member that created it, so the first session is listed
    // first.
    let a = first.session;
    let b = second.session;
    cluster.wait_for_word("wchc", &format!("{a:#x}\n\t/made\n\t/missing\n\t/tree\n{b:#x}\n\t/\n\t/made\n\n"));
    cluster.wait_for_word(
        "wchp",
        &format!("/\n\t{b:#x}\n/made\n\t{a:#x}\n\t{b:#x}\n/missing\n\t{a:#x}\n/tree\n\t{a:#x}\n\n"),
    );
    cluster.wait_for_word(
        "wchs",
        "2 connections watching 4 paths\nTotal watches:5\n\
         Member 1: 1 connections, 3 watches\nMember 2: 1 connections, 2 watches\n",
    );

    let a_text = a.to_string();
    let b_text = b.to_string();
    for id in cluster.ensemble.ids() {
        let homes = json!({ &a_text: 1, &b_text: 2 });
        assert_eq!(
            cluster.command(id, "watches"),
            json!({
                "command": "watches",
                "error": null,
                "session_id_to_home_member": homes,
                "session_id_to_watched_paths": {
                    &a_text: ["/made", "/missing", "/tree"],
                    &b_text: ["/", "/made"],
                },
            })
        );
        assert_eq!(
            cluster.command(id, "wchp"),
            json!({
                "command": "watches_by_path",
                "error": null,
                "session_id_to_home_member": homes,
                "path_to_session_ids": { "/": [b], "/made": [a, b], "/missing": [a], "/tree": [a] },
            })
        );
        assert_eq!(
            cluster.command(id, "watch_summary"),
            json!({
                "command": "watch_summary",
                "error": null,
                "num_connections": 2,
                "num_paths": 4,
                "num_total_watches": 5,
                "home_members": {
                    "1": { "num_connections": 1, "num_total_watches": 3 },
                    "2": { "num_connections": 1, "num_total_watches": 2 },
                },
            })
        );
    }

    // A fired watch is no longer listed, even while its client is disconnected. A client that
    // reconnects elsewhere has another home member.
    drop(one);
    let (mut writer, _) = cluster.client(3);
    let changed = writer.call(&Op::set_data("/made", b"new", -1));
    assert_eq!(changed.err, 0);
    assert_eq!(two.expect_event(), (DATA_CHANGED, "/made".to_owned()));
    cluster.wait_for_word("wchc", &format!("{a:#x}\n\t/missing\n\t/tree\n{b:#x}\n\t/\n\n"));

    let resume = ConnectRequest::resume(&first, changed.zxid - 1);
    let (mut one, response) = Connection::connect(cluster.ensemble.address(3), &resume);
    assert_eq!(response.session, a);
    one.send(&Op::ping()).unwrap();
    assert_eq!(one.expect_event(), (DATA_CHANGED, "/made".to_owned()));
    assert_eq!(one.expect_reply().xid, PING_XID);
    cluster.wait_for_word(
        "wchs",
        "2 connections watching 3 paths\nTotal watches:3\n\
         Member 2: 1 connections, 1 watches\nMember 3: 1 connections, 2 watches\n",
    );
    assert_eq!(cluster.command(1, "wchc")["session_id_to_home_member"], json!({ &a_text: 3, &b_text: 2 }));

    // Watches of a closed session are not listed.
    one.succeed(&Op::close_session());
    cluster.wait_for_word("wchc", &format!("{b:#x}\n\t/\n\n"));
}

#[test]
fn metrics_count_armed_fired_and_replayed_watches() {
    let cluster = AdminEnsemble::start(3);
    let (mut client, response) = cluster.client(1);
    let (mut writer, _) = cluster.client(2);
    writer.create("/made");
    client.succeed(&Op::sync("/made"));
    client.succeed(&Op::get_data("/made", true));
    assert_eq!(client.call(&Op::exists("/missing", true)).err, NO_NODE);

    let armed =
        |id, kind: &str| cluster.metric(id, &format!("corral_watches_armed_total{{kind=\"{kind}\"}}"));
    let armed = |id| ["data", "exist", "child", "persistent", "recursive"].map(|kind| armed(id, kind));
    assert_eq!(armed(1), [1.0, 1.0, 0.0, 0.0, 0.0]);
    assert_eq!(armed(2), [0.0; 5]);
    cluster.wait_for(1, "watch_count", 2.0);
    for id in cluster.ensemble.ids() {
        cluster.wait_for(id, "corral_known_watches", 2.0);
    }

    // A note is a new or removed watch, and a report is the log command that replicates notes.
    cluster.wait_for(1, "corral_watch_notes_total", 2.0);
    cluster.wait_for(1, "corral_watch_notes_waiting", 0.0);
    assert!((1.0..=2.0).contains(&cluster.metric(1, "corral_watch_reports_total")));

    // One watch fires, and its connected client receives the event.
    writer.succeed(&Op::set_data("/made", b"new", -1));
    assert_eq!(client.expect_event(), (DATA_CHANGED, "/made".to_owned()));
    cluster.wait_for(1, "corral_watch_events_fired_total", 1.0);
    cluster.wait_for(2, "corral_watch_events_fired_total", 0.0);
    let seen = client.call(&Op::exists("/made", false)).zxid;

    // Another event is missed, and replayed by the member to which the client reconnects.
    drop(client);
    cluster.wait_for(1, "watch_count", 0.0);
    writer.create("/missing");
    let resume = ConnectRequest::resume(&response, seen);
    let (mut client, _) = Connection::connect(cluster.ensemble.address(3), &resume);
    client.send(&Op::ping()).unwrap();
    assert_eq!(client.expect_event(), (CREATED, "/missing".to_owned()));

    let replayed = |id: usize, cause: &str| {
        cluster.metric(id, &format!("corral_watch_events_replayed_total{{cause=\"{cause}\"}}"))
    };
    assert_eq!(
        ["attach", "set_watches", "late", "snapshot"].map(|cause| replayed(3, cause)),
        [1.0, 0.0, 0.0, 0.0]
    );
    cluster.wait_for(3, "corral_watch_events_fired_total", 0.0);
    cluster.wait_for(3, "corral_catch_ups_not_whole_total", 0.0);

    // Events for a client that sends its watches are counted as such.
    drop(client);
    let deleted = writer.call(&Op::delete("/made"));
    assert_eq!(deleted.err, 0);
    let resume = ConnectRequest::resume(&response, deleted.zxid - 1);
    let (mut client, _) = Connection::connect(cluster.ensemble.address(1), &resume);
    client.send_as(SET_WATCHES_XID, &Op::set_watches(deleted.zxid - 1, [&["/made"], &[], &[]])).unwrap();
    assert_eq!(client.expect_event(), (DELETED, "/made".to_owned()));
    assert_eq!(replayed(1, "set_watches"), 1.0);

    // `mntr`, `monitor` and the AdminServer's metrics have the same values.
    let mntr = cluster.four_letter(1, "mntr");
    assert!(mntr.contains("\nzk_corral_watches_armed\t2\n"), "{mntr}");
    assert!(mntr.contains("\nzk_corral_watch_events_fired\t1\n"), "{mntr}");
    assert_eq!(cluster.command(3, "monitor")["corral_watch_events_replayed"], 1);
    let (_, metrics) = http(cluster.admin(1), "GET", "/metrics");
    assert!(
        metrics.contains("corral_watch_events_fired_total 1\n") && metrics.ends_with("# EOF\n"),
        "{metrics}"
    );
}

#[test]
fn admin_server_answers_commands_and_rejects_invalid_requests() {
    let cluster = AdminEnsemble::start(3);
    let leader = cluster.ensemble.wait_for_leader();
    for id in cluster.ensemble.ids() {
        assert_eq!(cluster.command(id, "ruok"), json!({ "command": "ruok", "error": null }));
        let leader_info = cluster.command(id, "lead");
        assert_eq!(
            (&leader_info["is_leader"], &leader_info["leader_id"]),
            (&json!(id == leader), &json!(leader))
        );
        let mode = if id == leader { "leader" } else { "follower" };
        assert_eq!(cluster.command(id, "srvr")["server_stats"]["server_state"], mode);
        assert_eq!(cluster.command(id, "conf")["server_id"], id);
        assert_eq!(cluster.command(id, "isro")["read_only"], false);
    }

    let unknown = cluster.command(1, "reconfigure");
    assert_eq!(unknown, json!({ "command": "reconfigure", "error": "Unknown command: reconfigure" }));
    let (status, links) = http(cluster.admin(1), "GET", "/commands");
    assert!(status == 200 && links.contains("<a href=\"/commands/watches\">"), "{status} {links}");

    for (method, path, expected) in [
        ("POST", "/commands/ruok", 405),
        ("TRACE", "/commands/ruok", 403),
        ("OPTIONS", "/commands/ruok", 200),
        ("GET", "/nothing", 404),
        ("GET", "/commands/a/b", 200),
        ("GET", "/commands/%ff", 400),
    ] {
        assert_eq!(http(cluster.admin(1), method, path).0, expected, "{method} {path}");
    }

    // The metrics port serves no commands.
    assert_eq!(http(cluster.ports[0][1], "GET", "/commands").0, 404);

    // Silent connections and input that is not HTTP delay neither other requests nor the shutdown.
    let mut cluster = cluster;
    let silent: Vec<TcpStream> = (0..3).map(|_| TcpStream::connect(cluster.admin(1)).unwrap()).collect();
    let mut noise = TcpStream::connect(cluster.admin(1)).unwrap();
    noise.write_all(&[0xff; 4_096]).unwrap();
    assert_eq!(cluster.command(1, "ruok")["error"], Value::Null);
    assert!(cluster.ensemble.stop(1).success());
    drop(silent);
}

#[test]
fn member_serves_clients_when_its_admin_ports_are_taken() {
    let mut cluster = AdminEnsemble::prepare(1);
    let _taken = cluster.ports[0].map(|address| TcpListener::bind(address).unwrap());
    cluster.ensemble.start_all();

    let (mut client, _) = cluster.client(1);
    client.succeed(&Op::exists("/", false));
    let log = cluster.ensemble.log(1);
    assert_eq!(log.matches("the member runs without it").count(), 2, "{log}");
}
