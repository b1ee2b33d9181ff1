//! Tests what the log shows: unanswered writes, ends of sessions and deleted containers.
//!
//! Each history begins with `/r` and `/r/a`, created at the zxids 10 and 20. Sessions are numbered
//! from 0, and their timeout is 1000 µs. [`HistoryBuilder`] takes these arguments:
//!
//! ```text
//! answered(session, sent at µs, zxid, request, result)
//! unanswered(session, sent at µs, request)
//! logged(session, zxid, action)              a transaction in the log
//! check(the violations that must be found)
//! ```

use super::*;

fn sequential(data: &str) -> Request {
    Request::Create {
        path: "/r/q-".into(),
        data: data.into(),
        lifetime: Lifetime::Ephemeral,
        sequential: true,
        with_stat: false,
    }
}

/// Children of `/r`, with its cversion and pzxid.
fn children(names: &[&str], cversion: i32, pzxid: i64) -> OperationResult {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let num_children = i32::try_from(names.len()).unwrap();
    let stat =
        Stat { czxid: 10, mzxid: 10, pzxid, data_length: 5, cversion, num_children, ..Stat::default() };
    Ok(Answer::Children(names, stat))
}

/// Two sessions create a sequential znode, and neither receives an answer. Other clients learn
/// which session owns the existing znode only when it disappears with its session.
#[test]
fn log_shows_the_owner_of_an_unanswered_sequential_znode() {
    let requests = [sequential("of the first"), sequential("of the second")];
    for (owner, expected) in [(1, &[][..]), (0, &[ViolationKind::EndedEarly])] {
        let mut builder = HistoryBuilder::new(3);
        builder.unanswered(0, 30, requests[0].clone());
        builder.unanswered(1, 31, requests[1].clone());
        builder.logged(owner, 35, to_action(&requests[owner]));
        let list_children = || Request::Children("/r".into());
        builder.answered(2, 50, 40, list_children(), children(&["a", "q-0000000001"], 2, 35));

        // The second session is closed without an answer. The first one stays alive.
        builder.unanswered(1, 60, Request::Close);
        builder.logged(1, 65, to_action(&Request::Close));
        builder.answered(2, 70, 70, list_children(), children(&["a"], 3, 65));

        builder.check(expected);
    }
}

#[test]
fn acknowledged_write_must_be_in_the_log() {
    let mut builder = HistoryBuilder::new(2);
    builder.answered(0, 30, 30, set("/r/a", "x"), written(30, 1, "x"));
    builder.check(&[]);
    builder.0.log.as_mut().unwrap().pop();
    builder.check(&[ViolationKind::LostWrite]);

    // A transaction of another session or with another request does not match.
    builder.logged(1, 30, to_action(&set("/r/a", "x")));
    builder.check(&[ViolationKind::LostWrite, ViolationKind::Unexplained]);
}

#[test]
fn every_logged_write_needs_a_request() {
    let build = || {
        let mut builder = HistoryBuilder::new(2);
        builder.unanswered(0, 30, set("/r/a", "x"));
        builder.reconnect(0, 5_010, 50);
        builder
    };
    let x = to_action(&set("/r/a", "x"));
    let read = |builder: &mut HistoryBuilder, result| builder.answered(1, 5_020, 50, get(), result);

    // An unanswered write may be in the log or not.
    let mut builder = build();
    builder.logged(0, 33, x.clone());
    read(&mut builder, data("x", 33, 1));
    builder.check(&[]);
    let mut builder = build();
    read(&mut builder, data("of /r/a", 20, 0));
    builder.check(&[]);

    // The log contains the write, but it is not visible.
    let mut builder = build();
    builder.logged(0, 33, x.clone());
    read(&mut builder, data("of /r/a", 20, 0));
    builder.check(&[ViolationKind::StaleRead]);

    // The write is visible, but the log does not contain it, or has it at another zxid.
    let mut builder = build();
    read(&mut builder, data("x", 33, 1));
    builder.check(&[ViolationKind::DuplicateWrite]);
    let mut builder = build();
    builder.logged(0, 34, x.clone());
    read(&mut builder, data("x", 33, 1));
    builder.check(&[ViolationKind::DuplicateWrite]);

    // The log contains the write twice.
    let mut builder = build();
    builder.logged(0, 33, x.clone());
    builder.logged(0, 34, x.clone());
    read(&mut builder, data("x", 33, 1));
    builder.check(&[ViolationKind::DuplicateWrite]);

    // The write belongs to an unknown session.
    let mut builder = build();
    builder.logged(9, 33, x);
    builder.check(&[ViolationKind::Unexplained]);
}

#[test]
fn unanswered_write_cannot_follow_later_requests_of_its_session() {
    let base = || {
        let mut builder = HistoryBuilder::new(1);
        builder.unanswered(0, 30, set("/r/a", "x"));
        builder.logged(0, 36, to_action(&set("/r/a", "x")));
        builder
    };

    // The later request is a sync, an acknowledged write, or another unanswered write.
    let mut builder = base();
    builder.reconnect(0, 5_010, 35);
    builder.check(&[ViolationKind::ExecutedLate]);

    let mut builder = base();
    builder.answered(0, 5_010, 35, create("/r/b"), Ok(Answer::Created("/r/b".into(), None)));
    builder.check(&[ViolationKind::ExecutedLate]);

    let mut builder = base();
    builder.unanswered(0, 31, create("/r/b"));
    builder.logged(0, 35, to_action(&create("/r/b")));
    builder.check(&[ViolationKind::ExecutedLate]);
}

#[test]
fn unanswered_write_cannot_precede_replies_from_before_it_was_sent() {
    let mut builder = HistoryBuilder::new(2);
    builder.answered(1, 30, 35, create("/r/b"), Ok(Answer::Created("/r/b".into(), None)));
    builder.unanswered(0, 40, set("/r/a", "x"));
    builder.logged(0, 33, to_action(&set("/r/a", "x")));
    builder.check(&[ViolationKind::RealTime]);
}

#[test]
fn log_cannot_skip_a_request_of_a_connection() {
    for connection in [1, 2] {
        let mut builder = HistoryBuilder::new(2);
        builder.unanswered(0, 30, create("/r/b"));
        builder.unanswered(0, 31, create("/r/c"));
        builder.0.sessions[0].ops.last_mut().unwrap().connection = connection;
        builder.logged(0, 33, to_action(&create("/r/c")));
        builder.check(if connection == 1 { &[ViolationKind::ReplyOrder] } else { &[] });
    }
}

#[test]
fn log_must_end_sessions_in_time() {
    let base = |end: Option<i64>| {
        let mut builder = HistoryBuilder::new(3);
        builder.0.sessions[0].connections.truncate(1);
        builder.0.sessions[0].end = SessionEnd::Abandoned;
        builder.0.abandoned_expired_by = Some(3_000);
        builder.answered(1, 500, 40, Request::Sync("/r".into()), Ok(Answer::Done));
        builder.answered(1, 2_000, 50, create("/r/b"), Ok(Answer::Created("/r/b".into(), None)));
        builder.answered(1, 4_000, 60, create("/r/c"), Ok(Answer::Created("/r/c".into(), None)));
        if let Some(zxid) = end {
            builder.logged(0, zxid, EXPIRE);
        }
        builder
    };

    base(Some(45)).check(&[]);
    base(Some(55)).check(&[]);
    // The client was last active at 20 µs, and the timeout is 1000 µs.
    base(Some(40)).check(&[ViolationKind::EndedEarly]);
    // All abandoned sessions must have expired at 3000 µs, and the next write has zxid 60.
    base(Some(61)).check(&[ViolationKind::OutlivedSession]);
    base(None).check(&[ViolationKind::OutlivedSession]);
}

#[test]
fn expiry_is_false_unless_the_log_had_ended_the_session() {
    for (end, false_expiries) in [(Some(55), 0), (Some(61), 1), (None, 1)] {
        let mut builder = HistoryBuilder::new(2);
        builder.0.sessions[0].connections.truncate(1);
        builder.0.sessions[0].end = SessionEnd::Expired(3_000);
        builder.answered(1, 4_000, 60, create("/r/b"), Ok(Answer::Created("/r/b".into(), None)));
        if let Some(zxid) = end {
            builder.logged(0, zxid, EXPIRE);
        }

        let verdict = crate::history_checker::check(&builder.0);
        assert_eq!(verdict.counts.false_expiries, false_expiries, "{verdict}");
        assert_eq!(verdict.violations.is_empty(), false_expiries == 0, "{verdict}");
    }
}

#[test]
fn only_empty_containers_are_deleted() {
    let base = |is_emptied: bool| {
        let container = Request::Create {
            path: "/r/k".into(),
            data: "k".into(),
            lifetime: Lifetime::Container,
            sequential: false,
            with_stat: false,
        };
        let stat = Stat { czxid: 30, mzxid: 30, pzxid: 30, data_length: 1, ..Stat::default() };

        let mut builder = HistoryBuilder::new(2);
        builder.answered(0, 30, 30, container, Ok(Answer::Created("/r/k".into(), Some(stat))));
        builder.answered(0, 40, 40, create("/r/k/a"), Ok(Answer::Created("/r/k/a".into(), None)));
        if is_emptied {
            let delete = Request::Delete { path: "/r/k/a".into(), version: -1 };
            builder.answered(0, 50, 50, delete, Ok(Answer::Done));
        }
        builder.logged(9, 60, Action::Reap("/r/k".into()));
        builder
    };

    base(true).check(&[]);
    base(false).check(&[ViolationKind::EndedEarly]);
}
