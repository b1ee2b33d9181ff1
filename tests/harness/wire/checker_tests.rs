//! Tests that the checker rejects each broken rule, and accepts each exception.
//!
//! A test is a list of [`Step`]s on one connection. For example, `[read(1), Reply(1, 5)]` is a
//! request with the xid 1, and its reply with the zxid 5. A *list* is the `setWatches2` request
//! with which a client resends its watches.

use bytes::BytesMut;
use proto::jute::write::Writer;

use super::{WireChecker, WireViolation};
use crate::Op;
use crate::connection::{ConnectRequest, PING_XID, encode_connect_request, encode_request};

/// The xids that clients use for a login and for a list of watches.
const LOGIN_XID: i32 = -4;
const LIST_XID: i32 = -8;

enum Step {
    /// With its xid.
    Request(i32, Op),
    /// With its xid and its zxid.
    Reply(i32, i64),
    /// With its path and its zxid.
    Event(&'static str, i64),
}
use Step::{Event, Reply, Request};

fn read(xid: i32) -> Step {
    Request(xid, Op::exists("/", false))
}

fn ping() -> Step {
    Request(PING_XID, Op::ping())
}

fn login() -> Step {
    Request(LOGIN_XID, Op::auth("digest", b"user:password"))
}

fn list(path: &str) -> Step {
    Request(LIST_XID, Op::set_watches2(1, [&[], &[], &[], &[], &[path]]))
}

fn check(steps: &[Step]) -> Result<(), WireViolation> {
    check_session(0, steps)
}

/// Runs the steps after a handshake for this session. Requests are sent byte by byte.
fn check_session(session: i64, steps: &[Step]) -> Result<(), WireViolation> {
    let mut checker = WireChecker::default();
    checker.sent(&encode_connect_request(&ConnectRequest { session, ..ConnectRequest::new(4_000) }));
    checker.received(&[0; 37][..].into())?;

    for step in steps {
        let mut packet = BytesMut::new();
        match *step {
            Request(xid, ref op) => {
                encode_request(xid, op).chunks(1).for_each(|byte| checker.sent(byte));
                continue;
            }
            Reply(xid, zxid) => {
                packet.int(xid);
                packet.long(zxid);
                packet.int(0);
            }
            Event(path, zxid) => {
                packet.int(-1);
                packet.long(zxid);
                // No error, the type "created", and the state "connected".
                [0, 1, 3].into_iter().for_each(|field| packet.int(field));
                packet.text(path);
            }
        }
        checker.received(&packet.freeze())?;
    }
    Ok(())
}

#[test]
fn each_request_has_at_most_one_reply() {
    let unsolicited = Err(WireViolation::UnsolicitedReply { xid: PING_XID });

    assert_eq!(check(&[ping(), ping(), Reply(PING_XID, 5), Reply(PING_XID, 5)]), Ok(()));
    assert_eq!(check(&[read(1), Reply(PING_XID, 0)]), unsolicited);
    assert_eq!(check(&[ping(), Reply(PING_XID, 0), Reply(PING_XID, 5)]), unsolicited);
}

#[test]
fn only_pings_and_logins_overtake_and_only_with_the_zxid_0() {
    let overtaken_by = |xid| Err(WireViolation::ReplyOutOfOrder { xid, oldest: 1 });

    assert_eq!(
        check(&[read(1), ping(), login(), Reply(LOGIN_XID, 0), Reply(PING_XID, 0), Reply(1, 5)]),
        Ok(())
    );
    assert_eq!(check(&[read(1), ping(), Reply(PING_XID, 5)]), overtaken_by(PING_XID));
    assert_eq!(check(&[read(1), read(2), Reply(2, 0)]), overtaken_by(2));
}

#[test]
fn zxid_goes_back_only_for_a_list_and_its_missed_events() {
    let after_zxid_9 =
        |steps: Vec<Step>| check(&Vec::from_iter([read(1), Reply(1, 9)].into_iter().chain(steps)));

    for steps in [
        vec![Event("/a", -1), ping(), Reply(PING_XID, 0), read(2), Reply(2, 9)],
        vec![list("/a"), Event("/a/b", 5), Reply(LIST_XID, 1)],
        vec![list("/a"), Reply(LIST_XID, 0), Event("/a", 5)],
        vec![list("/a"), Reply(LIST_XID, 1), login(), Reply(LOGIN_XID, 0), Event("/a", 5)],
    ] {
        assert_eq!(after_zxid_9(steps), Ok(()));
    }

    for steps in [
        vec![ping(), Reply(PING_XID, 8)],
        vec![Event("/a", 8)],
        vec![list("/a"), Event("/b", 5)],
        vec![list("/a"), Reply(LIST_XID, 1), Event("/a", 5)],
        vec![list("/a"), Reply(LIST_XID, 1), read(2), Reply(2, 8)],
    ] {
        assert!(matches!(after_zxid_9(steps), Err(WireViolation::ZxidWentBack { highest: 9, .. })));
    }
}

#[test]
fn late_watch_may_send_an_old_event_until_a_complete_list_replaces_it() {
    assert_eq!(check_session(7, &[read(1), Reply(1, 9), Event("/late", 5)]), Ok(()));
    assert!(check_session(7, &[list("/a"), Reply(LIST_XID, 9), Event("/late", 5)]).is_err());
    assert!(check_session(7, &[read(1), Reply(1, 9), ping(), Reply(PING_XID, 5)]).is_err());
}

#[test]
fn client_that_has_only_logged_in_receives_no_event() {
    let during_login = Err(WireViolation::EventDuringLogin { path: "/a".into() });

    assert_eq!(check(&[login(), Reply(LOGIN_XID, 0), ping(), Event("/a", 5)]), Ok(()));
    assert_eq!(check(&[login(), Reply(LOGIN_XID, 0), Event("/a", 5)]), during_login);
}

#[test]
fn zookeeper_may_answer_a_request_for_a_second_session_without_a_header() {
    let create_session = Op::raw(-10, |out| out.int(30_000));
    assert!(check(&[Request(1, create_session), Reply(0, 0)]).is_ok());
    assert!(check(&[read(1), Reply(0, 0)]).is_err());
}
