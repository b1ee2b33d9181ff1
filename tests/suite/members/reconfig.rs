//! Tests `reconfig`: permissions, invalid requests, and membership changes under load.

use bytes::BufMut;
use harness::codes::{
    BAD_ARGUMENTS, BAD_VERSION, DATA_CHANGED, MALFORMED, NEW_CONFIG_NO_QUORUM, NO_AUTH, RECONFIG_DISABLED,
    UNIMPLEMENTED,
};
use harness::faults::replace_member;
use harness::load_check::check_load;
use harness::ports::PortRange;
use harness::{Connection, Ensemble, EnsembleOptions, Load, Op, ServerKind, corral_command, output_text};
use proto::jute::write::Writer;

use crate::opcode;

/// Fields of a `reconfig` request: joining servers, ids of leaving ones, the complete new list, and
/// the configuration version to replace.
#[derive(Clone, Copy, Debug, Default)]
struct Reconfig<'a> {
    joining: Option<&'a str>,
    leaving: Option<&'a str>,
    members: Option<&'a str>,
    version: Option<i64>,
}

impl Reconfig<'_> {
    fn to_op(self) -> Op {
        Op::raw(opcode::RECONFIG, |out| {
            for list in [self.joining, self.leaving, self.members] {
                match list {
                    Some(list) => out.text(list),
                    None => out.put_i32(-1),
                }
            }
            out.long(self.version.unwrap_or(-1));
        })
    }
}

fn join(line: &str) -> Reconfig<'_> {
    Reconfig { joining: Some(line), ..Reconfig::default() }
}

fn leave(ids: &str) -> Reconfig<'_> {
    Reconfig { leaving: Some(ids), ..Reconfig::default() }
}

fn replace_all(lines: &str) -> Reconfig<'_> {
    Reconfig { members: Some(lines), ..Reconfig::default() }
}

/// The member list that the ensemble publishes.
#[track_caller]
fn config(client: &mut Connection) -> String {
    let (data, _) = client.call(&Op::get_data("/zookeeper/config", false)).data();
    String::from_utf8(data.unwrap_or_default().to_vec()).unwrap()
}

#[test]
fn reconfig_is_rejected_when_disabled() {
    let ensemble = Ensemble::start_three();
    let mut client = ensemble.open(1);
    assert_eq!(client.call(&leave("3").to_op()).err, RECONFIG_DISABLED);
}

#[test]
fn standalone_server_does_not_support_reconfig() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_config_line("reconfigEnabled=true"));
    let mut client = ensemble.open(1);
    assert_eq!(client.call(&leave("3").to_op()).err, UNIMPLEMENTED);
}

#[test]
fn invalid_reconfig_is_rejected_without_effect() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(3).with_config_line("reconfigEnabled=true"));
    let mut client = ensemble.open(2);
    harness::wait::until("the member list was published", || (!config(&mut client).is_empty()).then_some(()));
    let before = config(&mut client);
    let (_, version) = before.rsplit_once("\nversion=").unwrap();
    let version = i64::from_str_radix(version, 16).unwrap();

    let rows = [
        (Reconfig { version: Some(version + 1), ..leave("3") }, BAD_VERSION),
        (Reconfig { version: Some(version), ..leave("3") }, NO_AUTH),
        (leave("3"), NO_AUTH),
        (leave("9"), NO_AUTH),
        (join("server.4"), BAD_ARGUMENTS),
        (join("server.4=127.0.0.1:5"), BAD_ARGUMENTS),
        (join("server.4=127.0.0.1:5:6"), BAD_ARGUMENTS),
        (join("server.4=127.0.0.1:5:6:voter;7"), BAD_ARGUMENTS),
        (join("server.4=127.0.0.1:5:6;7"), NO_AUTH),
        (replace_all("nonsense"), BAD_ARGUMENTS),
        (replace_all("server.1=127.0.0.1:5:6;7"), BAD_ARGUMENTS),
        (leave("2,3"), BAD_ARGUMENTS),
        (leave("1,2,3"), BAD_ARGUMENTS),
    ];

    for (request, expected) in rows {
        let err = client.call(&request.to_op()).err;
        assert_eq!(err, expected, "{request:?}");
    }

    // Corral reports an invalid id as bad arguments. ZooKeeper reports a malformed request.
    let err = client.call(&leave("three").to_op()).err;
    assert_eq!(err, if ServerKind::under_test().is_apache() { MALFORMED } else { BAD_ARGUMENTS });
    assert_eq!(config(&mut client), before);
    client.succeed(&Op::ping());
}

/// Credentials of the super user, and their digest for the configuration.
const SUPER: &str = "digest:super:secret";
const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// Opens a session that may reconfigure, and waits until the member list is published.
fn open_as_super_user(ensemble: &Ensemble, id: usize) -> Connection {
    let mut client = ensemble.open(id);
    client.succeed(&Op::auth("digest", b"super:secret"));
    harness::wait::until("the member list was published", || (!config(&mut client).is_empty()).then_some(()));
    client
}

#[test]
fn reconfig_to_unreachable_majority_is_rejected() {
    // The leader must not change, because a leader does not connect to its own new address.
    // ZooKeeper accepts the change and then never has a quorum again.
    let ensemble = start_first_with(3, EnsembleOptions::corral(3).with_slow_elections());
    let leader = ensemble.wait_for_leader();
    let mut client = open_as_super_user(&ensemble, leader);
    let before = config(&mut client);

    // No member listens on the ports 1 to 3.
    let moved = |id: usize| {
        let own = ensemble.server_line(id, "participant");
        let (prefix, rest) = own.split_once(":").unwrap();
        let (_, rest) = rest.split_once(":").unwrap();
        format!("{prefix}:{id}:{rest}")
    };
    let lines: Vec<String> = ensemble.ids().filter(|id| *id != leader).map(moved).collect();

    assert_eq!(client.call(&join(&lines.join(",")).to_op()).err, NEW_CONFIG_NO_QUORUM);
    assert_eq!(config(&mut client), before);
    client.create("/after");

    // A single member may move to any address, as the others are a majority.
    assert_eq!(client.call(&join(&lines[0]).to_op()).err, 0);
    client.create("/after/that");
}

#[test]
fn leader_that_moves_to_a_port_where_it_cannot_listen_hands_over() {
    if ServerKind::under_test().is_apache() {
        return; // ZooKeeper ends.
    }

    let ensemble = start_first(3, 3);
    ensemble.wait_until_recovered();
    let leader = ensemble.wait_for_leader();

    let used = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let line = format!(
        "server.{leader}={}:2:participant;{}",
        used.local_addr().unwrap(),
        ensemble.address(leader).port()
    );
    assert_eq!(open_as_super_user(&ensemble, leader).call(&join(&line).to_op()).err, 0);

    harness::wait::until("another member led", || ensemble.leader().filter(|id| *id != leader));
    for id in ensemble.others(leader) {
        harness::wait::until("the other members served", || {
            harness::accepts_sessions(ensemble.address(id)).then_some(())
        });
    }
}

/// Returns a new peer port for a member, and its server line with that port.
fn line_with_new_ports(ensemble: &Ensemble, id: usize, ports: &mut PortRange) -> (u16, String) {
    let port = ports.take().unwrap();
    let election_port = ports.take().unwrap();
    (port, format!("server.{id}=127.0.0.1:{port}:{election_port}:participant;{}", ensemble.address(id)))
}

#[test]
fn running_member_listens_on_the_port_that_a_reconfig_gives_it() {
    let mut ensemble = start_first(3, 3);
    ensemble.wait_until_recovered();
    let moved = ensemble.follower();

    let mut ports = PortRange::reserve().unwrap();
    let (port, line) = line_with_new_ports(&ensemble, moved, &mut ports);
    assert_eq!(open_as_super_user(&ensemble, ensemble.wait_for_leader()).call(&join(&line).to_op()).err, 0);
    harness::wait::until("the member listened on its new port", || {
        std::net::TcpStream::connect(("127.0.0.1", port)).ok()
    });

    // The member's configuration still has the old port, and the ensemble needs its vote.
    ensemble.kill(ensemble.wait_for_leader());
    ensemble.stop(moved);
    ensemble.start_and_wait(moved);
}

#[test]
fn member_that_missed_the_reconfig_of_its_port_learns_it_from_its_peers() {
    let mut ensemble = start_first(3, 3);
    ensemble.wait_until_recovered();
    let moved = ensemble.follower();
    let mut ports = PortRange::reserve().unwrap();
    let (_, line) = line_with_new_ports(&ensemble, moved, &mut ports);

    ensemble.stop(moved);
    assert_eq!(open_as_super_user(&ensemble, ensemble.wait_for_leader()).call(&join(&line).to_op()).err, 0);
    ensemble.start_and_wait(moved);
}

#[test]
fn voter_that_a_quorum_needs_does_not_move_while_another_is_down() {
    // The moved member must not become the leader, which does not connect to its own new address.
    // ZooKeeper lets an empty member vote.
    let mut ensemble = start_first_with(3, EnsembleOptions::corral(3).with_slow_elections());
    ensemble.wait_until_recovered();
    ensemble.kill(ensemble.follower());
    ensemble.wait_until_serving();
    let leader = ensemble.wait_for_leader();
    let moved = ensemble.follower();
    ensemble.wait_for_line(leader, &["follower is not responding"]);

    let mut client = open_as_super_user(&ensemble, leader);
    // The member answers under this name too, as a new host would.
    let line = ensemble.server_line(moved, "participant").replacen("127.0.0.1", "localhost", 1);
    assert_eq!(client.call(&join(&line).to_op()).err, NEW_CONFIG_NO_QUORUM);
}

#[test]
fn reconfig_that_the_leader_rejects_leaves_the_files_in_charge() {
    // The promise does not hold if the leader changes during the request, because the next leader
    // cannot tell that this request wrote the server lines into the log.
    // ZooKeeper rewrites its files when `reconfig` is enabled.
    let mut ensemble = start_first_with(3, EnsembleOptions::corral(4).with_slow_elections());
    let has_vote = |id| ensemble.metric_if_serving(id, "corral_log_new") == Some(0);
    harness::wait::until("the members could vote", || (1..=3).all(has_vote).then_some(()));
    let mut client = open_as_super_user(&ensemble, 1);

    // No member listens on these ports.
    let absent = "server.5=127.0.0.1:1:2;3,server.6=127.0.0.1:4:5;6,server.7=127.0.0.1:7:8;9";
    assert_eq!(client.call(&join(absent).to_op()).err, NEW_CONFIG_NO_QUORUM);
    assert_eq!(client.call(&join("server.3=[[a]:2888:3888;2181").to_op()).err, NEW_CONFIG_NO_QUORUM);

    let added = format!("{}\n", ensemble.server_line(4, "participant"));
    ensemble.start_member(4);
    for id in 1..=3 {
        ensemble.stop(id);
        ensemble.set_config(id, &(ensemble.config(id) + &added));
        ensemble.start_member(id);
        assert!(ensemble.wait_until_serving_or_exited(id), "{}", ensemble.log(id));
    }

    ensemble.wait_until_serving();
    let mut client = ensemble.open(4);
    harness::wait::until("member 4 was published", || {
        config(&mut client).contains("server.4=").then_some(())
    });
}

/// Writes that every session must complete before and after each change.
const WRITES_PER_PHASE: u64 = 20;

/// Prepares `all` members and starts the first `first` of them. The others are listed only in their
/// own configuration files.
fn start_first(first: usize, all: usize) -> Ensemble {
    start_first_with(first, EnsembleOptions::members(all))
}

fn start_first_with(first: usize, options: EnsembleOptions) -> Ensemble {
    let all = options.members;
    let options = options.with_config_line("reconfigEnabled=true").with_config_line(SUPER_DIGEST);
    let mut ensemble = Ensemble::prepare(&options);
    for id in 1..=first {
        let text = ensemble.config(id);
        let known = |line: &&str| !(first + 1..=all).any(|new| line.starts_with(&format!("server.{new}=")));
        ensemble
            .set_config(id, &text.lines().filter(known).fold(String::new(), |all, line| all + line + "\n"));
        ensemble.start_member(id);
    }
    ensemble.wait_until_serving();
    ensemble
}

/// Runs `corral member` through a member. Returns the resulting member list.
#[track_caller]
fn run_member_command(ensemble: &Ensemble, through: usize, arguments: &[&str]) -> String {
    let mut command = corral_command(&["member", "--server", &ensemble.address(through).to_string()]);
    let output = command.args(arguments).env("CORRAL_AUTH", SUPER).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", output_text(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn replacing_each_member_in_turn_loses_no_acknowledged_write() {
    if ServerKind::under_test().is_apache() {
        return; // Only Corral has this command.
    }

    let mut ensemble = start_first(3, 3);
    let load = Load::start(&ensemble.addresses(), 6);

    for id in ensemble.ids() {
        load.wait_for_progress(WRITES_PER_PHASE);
        replace_member(&mut ensemble, id);
        ensemble.wait_until_serving();
        load.wait_for_progress(WRITES_PER_PHASE);
        let records = load.pause();
        check_load(&ensemble.addresses(), &records);
        load.resume();
    }

    eprintln!("{} acknowledged writes", load.acknowledged());
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn observer_is_added_and_promoted_and_two_other_members_are_removed() {
    if ServerKind::under_test().is_apache() {
        return;
    }

    let mut ensemble = start_first(3, 4);
    let (mut client, _) = Connection::open(ensemble.address(1), 60_000);
    harness::wait::until("the member list was published", || (!config(&mut client).is_empty()).then_some(()));
    let (data, _) = client.call(&Op::get_data("/zookeeper/config", true)).data();
    assert!(data.is_some());
    let load = Load::start(&ensemble.addresses()[..3], 6);
    load.wait_for_progress(WRITES_PER_PHASE);

    ensemble.start_member(4);
    let observer_line = ensemble.server_line(4, "observer");
    let text = run_member_command(&ensemble, 2, &["add", &observer_line]);
    // The others have no client address, so Curator would use only this one.
    let (without_client_address, _) = observer_line.split_once(';').unwrap();
    assert!(text.lines().any(|line| line == without_client_address), "{text}");
    ensemble.wait_until_serving();
    harness::wait::until("the added member was an observer", || {
        ensemble.four_letter(4, "srvr").ok().filter(|answer| answer.contains("Mode: observer")).map(drop)
    });
    assert_eq!(client.expect_event(), (DATA_CHANGED, "/zookeeper/config".to_owned()));

    run_member_command(&ensemble, 4, &["promote", "4"]);
    load.wait_for_progress(WRITES_PER_PHASE);
    harness::wait::until("the promoted member was a follower", || {
        ensemble.four_letter(4, "srvr").ok().filter(|answer| answer.contains("Mode: follower")).map(drop)
    });

    // Remove a follower first, then the leader.
    for _ in 0..2 {
        let leader = ensemble.wait_for_leader();
        let is_running = |id: &usize| ensemble.pid(*id).is_some();
        let removed = match ensemble.ids().filter(is_running).count() {
            4 => ensemble.ids().find(|id| *id != leader && *id != 4).unwrap(),
            _ => leader,
        };
        let through = ensemble.ids().find(|id| is_running(id) && *id != removed).unwrap();
        run_member_command(&ensemble, through, &["remove", &removed.to_string()]);
        harness::wait::until("the removed member stopped serving", || {
            let answer = ensemble.four_letter(removed, "srvr").ok()?;
            let has_logged = ensemble.log(removed).contains("it was removed from the ensemble");
            (has_logged && answer.contains("not currently serving")).then_some(())
        });
        ensemble.stop(removed);
        load.wait_for_progress(WRITES_PER_PHASE);
    }

    let remaining: Vec<_> =
        ensemble.ids().filter(|id| ensemble.pid(*id).is_some()).map(|id| ensemble.address(id)).collect();
    assert_eq!(remaining.len(), 2);
    let records = load.pause();
    check_load(&remaining, &records);
}

#[test]
fn each_new_observer_serves_before_its_reconfig_and_a_removed_one_stays_out() {
    if ServerKind::under_test().is_apache() {
        return; // A removed observer of ZooKeeper goes on serving.
    }

    let mut ensemble = start_first(2, 4);
    for id in [3, 4] {
        let line = ensemble.server_line(id, "observer");
        ensemble.set_members(id, &Vec::from_iter(1..id));
        ensemble.append_config_line(id, &line);
        ensemble.start_and_wait(id);
        run_member_command(&ensemble, id, &["add", &line.replace("observer", "participant")]);
    }

    run_member_command(&ensemble, 1, &["remove", "4"]);
    ensemble.wait_for_line(4, &["it was removed from the ensemble"]);
    assert!(!harness::accepts_sessions(ensemble.address(4)));
}
