//! Tests a leader that receives delayed acknowledgements after another leader has replaced it.
//!
//! The old acknowledgements must not convince it that it still has a quorum. Each round:
//!
//! 1. Holds back the followers' replies to the leader, and then isolates the leader.
//! 2. Writes through the majority, which elects a new leader.
//! 3. Asks the old leader something whose answer must include that write.
//! 4. Delivers the held replies. The old leader may fail or wait, but not give a stale answer.

use std::thread::sleep;
use std::time::Duration;

use harness::codes::NO_NODE;
use harness::connection::{ConnectRequest, PendingConnect};
use harness::op::flags::{EPHEMERAL_SEQUENTIAL, SEQUENTIAL};
use harness::{Connection, Ensemble, EnsembleOptions, Op, corral_command};

use super::{WAIT_MAX, connect, create, open, options, start};

const ROUNDS: usize = 3;

/// Time for a message to arrive and be handled.
const STEP: Duration = Duration::from_millis(60);

/// A leader that is isolated while the acknowledgements of its last entry are in flight.
struct DeposedLeader<'a> {
    ensemble: &'a Ensemble,
    id: usize,
    /// A member of the majority.
    successor: usize,
    /// Keeps the write in flight.
    _writer: Connection,
}

impl<'a> DeposedLeader<'a> {
    fn cut_off(ensemble: &'a Ensemble, id: usize) -> Self {
        let (mut writer, _) = open(ensemble, id);
        sleep(STEP);
        ensemble.hold_replies(id);
        writer.send(&Op::create("/in-flight-", b"", SEQUENTIAL)).unwrap();
        sleep(STEP);
        ensemble.isolate(id);
        Self { ensemble, id, successor: ensemble.others(id)[0], _writer: writer }
    }

    /// Delivers the old acknowledgements. The first half commits the entry. The second half then
    /// looks like answers to the requests that announce the commit.
    fn deliver_old_replies(&self) {
        let followers = self.ensemble.others(self.id);
        for half in followers.chunks(followers.len() / 2) {
            sleep(STEP);
            for follower in half {
                self.ensemble.release_replies(self.id, *follower);
            }
        }
        sleep(3 * STEP);
    }
}

/// Runs each round with its number and the member that leads at its start.
fn for_each_round(options: EnsembleOptions, round: impl Fn(&Ensemble, usize, usize)) {
    let mut ensemble = start(Ensemble::prepare(&options.with_relays()));
    for number in 0..ROUNDS {
        round(&ensemble, number, ensemble.wait_for_leader());
        ensemble.heal_network();
        ensemble.wait_until_serving();
    }
}

fn check_sync(members: usize) {
    for_each_round(options(members), |ensemble, round, leader| {
        let (mut reader, _) = open(ensemble, leader);
        let deposed = DeposedLeader::cut_off(ensemble, leader);
        let path = format!("/after-{round}");
        create(ensemble, deposed.successor, &path);

        let sent = reader.send(&Op::sync("/")).and_then(|_| reader.send(&Op::exists(&path, false)));
        deposed.deliver_old_replies();
        ensemble.heal_network();

        // The error code of the next reply, or `None` if the member has disconnected.
        let mut next_error =
            || sent.as_ref().ok().and_then(|_| reader.reply_or_disconnect()).map(|reply| reply.err);
        let sync = next_error();
        let read = next_error();
        assert_ne!((sync, read), (Some(0), Some(NO_NODE)), "a read after sync missed {path}");
    });
}

#[test]
fn sync_at_a_deposed_leader_misses_no_acknowledged_write() {
    check_sync(3);
}

#[test]
fn sync_at_a_deposed_leader_of_five_members_misses_no_acknowledged_write() {
    check_sync(5);
}

/// Opens sessions on the majority, and moves them to the deposed leader. `last_zxid` maps the zxid
/// that a client has seen to the one in its connect request.
fn check_living_sessions(options: EnsembleOptions, last_zxid: fn(i64) -> i64) {
    for_each_round(options, |ensemble, _, leader| {
        let mut moves = [(); 4].map(|()| PendingConnect::dial(ensemble.address(leader)).unwrap());
        let deposed = DeposedLeader::cut_off(ensemble, leader);

        for pending in &mut moves {
            let (mut client, session) = open(ensemble, deposed.successor);
            let seen = client.call(&Op::create("/lock-", b"", EPHEMERAL_SEQUENTIAL)).zxid;
            // The member may close the connection at any time.
            let _sent = pending.send(&ConnectRequest::resume(&session, last_zxid(seen)));
        }

        deposed.deliver_old_replies();
        ensemble.heal_network();

        let responses = moves.into_iter().filter_map(|pending| pending.response(WAIT_MAX).ok());
        let expired = responses.filter(|(_, response)| response.timeout_ms == 0).count();
        assert_eq!(expired, 0, "living sessions were reported as expired");
    });
}

#[test]
fn deposed_leader_reports_no_living_session_as_expired() {
    check_living_sessions(options(3), |seen| seen);
}

#[test]
fn deposed_leader_reports_no_session_with_a_zookeeper_password_as_expired() {
    // These clients are not ahead. The member must still know the session to accept its password.
    check_living_sessions(options(3).with_config_line("corral.zookeeperPasswords=send"), |_| 0);
}

#[test]
fn client_with_a_zxid_that_the_ensemble_never_had_is_told_that_its_session_expired() {
    let ensemble = start(Ensemble::prepare(&options(3)));
    let (mut client, session) = open(&ensemble, 1);
    let foreign = client.call(&Op::sync("/")).zxid + 1_000_000;

    for id in ensemble.ids() {
        let (_, response) = connect(ensemble.address(id), &ConnectRequest::resume(&session, foreign));
        assert_eq!((response.session, response.timeout_ms), (0, 0), "member {id}");
    }
    assert_eq!(client.call(&Op::sync("/")).err, 0, "the session must keep its connection");
}

/// Options with which a leader notices the loss of its quorum only after its successor is elected.
/// From then on it refuses admin commands, whatever replies it receives.
fn slow_to_notice() -> EnsembleOptions {
    options(3).with_config_line("corral.electionTimeoutMaxMs=750")
}

#[test]
fn backup_of_a_deposed_leader_fails_or_has_all_acknowledged_writes() {
    let directory = tempfile::tempdir().unwrap();
    for_each_round(slow_to_notice().with_admin(), |ensemble, round, leader| {
        let deposed = DeposedLeader::cut_off(ensemble, leader);
        let acknowledged = create(ensemble, deposed.successor, &format!("/after-{round}"));

        let server = ensemble.admin_address(leader).unwrap().to_string();
        let file = directory.path().join(round.to_string());
        let backup = corral_command(&["backup", "--server", &server]).arg(file).spawn().unwrap();
        deposed.deliver_old_replies();
        ensemble.heal_network();

        let output = backup.wait_with_output().unwrap();
        if output.status.success() {
            let text = String::from_utf8_lossy(&output.stdout);
            let zxid = text.split_whitespace().skip_while(|word| *word != "zxid").nth(1).unwrap();
            let zxid = i64::from_str_radix(zxid.trim_start_matches("0x"), 16).unwrap();
            assert!(zxid >= acknowledged, "the backup misses zxid {acknowledged:#x}:\n{text}");
        }
    });
}

#[test]
fn deposed_leader_is_not_reported_as_in_sync() {
    for_each_round(slow_to_notice(), |ensemble, round, leader| {
        let deposed = DeposedLeader::cut_off(ensemble, leader);
        create(ensemble, deposed.successor, &format!("/after-{round}"));
        let health =
            corral_command(&["health", "--in-sync", &ensemble.address(leader).to_string()]).spawn().unwrap();
        deposed.deliver_old_replies();

        // The member stays isolated, so it cannot have the write.
        let output = health.wait_with_output().unwrap();
        assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    });
}
