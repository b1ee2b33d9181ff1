//! Tests the order of requests with scripts: requests and completions on the left, the allowed
//! steps on the right.
use proto::limits::INTERLEAVED_REPLY_BYTES_MAX;
use proto::request::{Auth, Read};

use super::*;

/// Runs a script of words. These words are requests, numbered from 1:
/// * `w` a write, `q` a write to quotas, `m` a `reconfig`, `x` a `closeSession`;
/// * `R` a read that apply can answer, with a reply of a third of the limit for such reads;
/// * `r` a larger read, `s` a sync, `p` a ping, `a` credentials, `u` the removal of a watch;
/// * `H` like `R`, but held at a barrier of its own, as each sync is;
/// * `?` an unsupported operation, `!` a body that does not parse, `i` an operation reserved for
///   servers.
///
/// These words are completions: `+N` of write N, `.` of an interleaved read, `|` of the next
/// barrier, `:` of the replicated removals, `~` of the checks of the `reconfig`.
///
/// The result has one line for each word, with the steps that it allowed. `answer N` and
/// `answered N` name a request, and `propose N` a write, each by its own count. `2 after 1` hands
/// two reads over to the apply of write 1. A rejection ends with its error code: `MarshallingError`
/// (-5), `Unimplemented` (-6) or `NotReadOnly` (-119).
fn run(script: &str) -> String {
    run_on(Pipeline::new(usize::MAX), script)
}

fn run_on(mut pipeline: Pipeline<()>, script: &str) -> String {
    let mut xid = 0;
    let mut barriers = 0;
    let mut opened = 0;
    let mut lines = Vec::new();
    for word in script.split_whitespace() {
        let request = match word {
            "w" => Some(Ok(Request::Write(OpCode::SetData, Bytes::new()))),
            "m" => Some(Ok(Request::Write(OpCode::Reconfig, Bytes::new()))),
            "q" => {
                Some(Ok(Request::Write(OpCode::Delete, Bytes::from_static(b"\0\0\0\x12/zookeeper/quota/a"))))
            }
            "x" => Some(Ok(Request::Write(OpCode::CloseSession, Bytes::new()))),
            "r" => Some(Ok(Request::Read(Read::GetAcl { path: "/".into() }))),
            "R" | "H" => Some(Ok(Request::Read(Read::GetData { path: "/".into(), watch: true }))),
            "s" => Some(Ok(Request::Sync(Some("/".into())))),
            "p" => Some(Ok(Request::Ping)),
            "a" => Some(Ok(Request::Auth(Auth { scheme: "ip".into(), credentials: Bytes::new() }))),
            "u" => {
                let path = "/".into();
                let kind = WatcherType::Any;
                Some(Ok(Request::FindWatches { path, kind, remove: true }))
            }
            "i" => Some(Ok(Request::Internal)),
            "?" => Some(Ok(Request::Unsupported(500))),
            "!" => Some(Err(Code::MarshallingError)),
            _ => None,
        };

        let mut steps = Vec::new();
        match (request, word.strip_prefix('+')) {
            (Some(request), _) => {
                xid += 1;
                pipeline.push(Xid::new(xid), request, 1, ());
                if matches!(word, "s" | "H") {
                    barriers += 1;
                    pipeline.hold_last(barriers);
                }
            }
            (None, Some(seq)) => match pipeline.complete_write(Seq::new(seq.parse().unwrap())) {
                Some(info) => steps.push(format!("answered {}", info.xid)),
                None => steps.push("out of order".to_owned()),
            },
            (None, None) => match word {
                "|" => {
                    opened += 1;
                    pipeline.release_up_to(opened);
                }
                "." => steps.push(format!("answered {}", pipeline.complete_read().unwrap().0.xid)),
                "~" => pipeline.reconfig_started(),
                _ => {
                    assert_eq!(word, ":");
                    assert!(
                        pipeline.removals_applied() && !pipeline.removals_applied(),
                        "the removal completes once"
                    );
                }
            },
        }

        while let Some(step) = pipeline.next_step().or_else(|| interleave(&mut pipeline, &mut steps)) {
            match step {
                Step::CheckToken(_) => pipeline.token_checked(None),
                Step::Explain(_) => unreachable!("these tests ask no question"),
                Step::Propose { seq, op, .. } => steps.push(format!("propose {seq} {op:?}")),
                Step::ReplicateRemovals(removals) => steps.push(format!("removals {}", removals.len())),
                Step::AnswerLocal => {
                    let (info, request) = pipeline.take_local_request().expect("a request can be answered");
                    let description = match request {
                        LocalRequest::Rejected(code) => format!("reject {} {}", info.xid, code.to_wire()),
                        LocalRequest::Forbidden(code) => format!("forbid {} {}", info.xid, code.to_wire()),
                        LocalRequest::Synced(_) => format!("synced {}", info.xid),
                        LocalRequest::FindWatches { .. } => format!("removed {}", info.xid),
                        _ => format!("answer {}", info.xid),
                    };
                    steps.push(description);
                }
            }
        }

        assert_eq!(pipeline.take_local_request(), None, "every allowed reply has its step");
        assert_eq!(pipeline.bytes, pipeline.len(), "each request of these scripts has one byte");
        lines.push(format!("{word}: {}", steps.join(", ")).trim_end().to_owned());
    }
    lines.join("\n")
}

/// Interleaves the next reads if possible, and returns the step that this allows.
fn interleave(pipeline: &mut Pipeline<()>, steps: &mut Vec<String>) -> Option<Step> {
    let count = pipeline.reads_before_write()?;
    let estimate = |read: &Read| {
        INTERLEAVED_REPLY_BYTES_MAX / 3 * if matches!(read, Read::GetData { .. }) { 1 } else { 4 }
    };
    pipeline.interleave(count, estimate, |after, reads, _| {
        steps.push(format!("{} after {after}", reads.len()));
        true
    });
    pipeline.next_step()
}

#[track_caller]
fn check(script: &str, expected: &str) {
    let expected: Vec<_> = expected.trim().lines().map(str::trim).collect();
    assert_eq!(run(script), expected.join("\n"));
}

#[test]
fn read_only_pipeline_rejects_writes_and_syncs() {
    let steps = run_on(Pipeline::new(usize::MAX).read_only(), "w s r p ! x r");
    let expected = [
        "w: reject 1 -119",
        "s: reject 2 -119",
        "r: answer 3",
        "p: answer 4",
        "!: reject 5 -5",
        "x: answer 6",
        "r:",
    ];
    assert_eq!(steps, expected.join("\n"));
}

#[test]
fn reads_are_answered_in_order() {
    check(
        "r r p",
        "r: answer 1
         r: answer 2
         p: answer 3",
    );
}

#[test]
fn writes_pass_reads_that_apply_answers() {
    check(
        "w R R w R +1 . . +2",
        "w: propose 1 SetData
         R:
         R:
         w: 2 after 1, propose 2 SetData
         R:
         +1: answered 1
         .: answered 2
         .: answered 3
         +2: answered 4, answer 5",
    );
}

#[test]
fn writes_pass_pings_removals_rejections_and_confirmed_syncs() {
    for script in ["w p w", "w ! w", "w R u w", "w s w |", "w R s w |", "w H w |"] {
        assert!(run(script).contains("propose 2"), "{script}");
    }
}

#[test]
fn writes_pass_no_other_request() {
    for barrier in ["r", "a", "s", "H", "R a", "R R R R"] {
        assert!(!run(&format!("w {barrier} w")).contains("propose 2"), "{barrier}");
    }
    for blocking in ["q", "m"] {
        assert!(!run(&format!("{blocking} R w")).contains("propose 2"), "{blocking}");
    }
}

#[test]
fn removal_waits_for_the_watch_of_an_interleaved_read() {
    check(
        "w R w u +1 . +2 :",
        "w: propose 1 SetData
         R:
         w: 1 after 1, propose 2 SetData
         u:
         +1: answered 1
         .: answered 2, removals 1
         +2: answered 3
         :: removed 4",
    );
}

#[test]
fn requests_keep_their_order_during_a_reconfig() {
    check(
        "w m p +1 ~ w +2 +3",
        "w: propose 1 SetData
         m: propose 2 Reconfig
         p:
         +1: answered 1
         ~:
         w:
         +2: answered 2, answer 3, propose 3 SetData
         +3: answered 4",
    );
}

#[test]
fn rejected_reconfig_is_answered_like_any_write() {
    check(
        "~ m p +1 p",
        "~:
         m: propose 1 Reconfig
         p:
         +1: answered 1, answer 2
         p: answer 3",
    );
}

#[test]
fn writes_wait_for_an_earlier_quota_write() {
    check(
        "w q w w +1 +2 +3 +4",
        "w: propose 1 SetData
         q: propose 2 Delete
         w:
         w:
         +1: answered 1
         +2: answered 2, propose 3 SetData, propose 4 SetData
         +3: answered 3
         +4: answered 4",
    );
    // The last four bytes are the opcode of `RemoveRecursive` (503).
    assert!(may_walk_a_subtree(OpCode::KeeperMulti, b"whatever stands before\0\0\x01\xf7"));
    assert!(may_walk_a_subtree(OpCode::Multi, b"whatever stands before/zookeeper/quota/a"));
    assert!(!may_walk_a_subtree(OpCode::SetData, b"\0\0\0\x01/and its data/zookeeper/quota/a"));
}

#[test]
fn writes_are_pipelined() {
    check(
        "w w w +1 +2 +3",
        "w: propose 1 SetData
         w: propose 2 SetData
         w: propose 3 SetData
         +1: answered 1
         +2: answered 2
         +3: answered 3",
    );
}

#[test]
fn reads_and_pings_wait_for_earlier_writes() {
    check(
        "w w r p +1 +2",
        "w: propose 1 SetData
         w: propose 2 SetData
         r:
         p:
         +1: answered 1
         +2: answered 2, answer 3, answer 4",
    );
}

#[test]
fn writes_wait_for_earlier_reads() {
    check(
        "w r w w r +1 +2 +3",
        "w: propose 1 SetData
         r:
         w:
         w:
         r:
         +1: answered 1, answer 2, propose 2 SetData, propose 3 SetData
         +2: answered 3
         +3: answered 4, answer 5",
    );
}

#[test]
fn later_requests_wait_for_the_read_index_of_a_sync() {
    check(
        "s r w | +1",
        "s:
         r:
         w:
         |: synced 1, answer 2, propose 1 SetData
         +1: answered 3",
    );
}

#[test]
fn sync_waits_for_its_barrier_and_for_the_writes_before_it() {
    check(
        "w s | +1",
        "w: propose 1 SetData
         s:
         |:
         +1: answered 1, synced 2",
    );
}

#[test]
fn barrier_releases_no_later_read() {
    check(
        "r H p H | |",
        "r: answer 1
         H:
         p:
         H:
         |: answer 2, answer 3
         |: answer 4",
    );
}

#[test]
fn later_requests_wait_until_a_removal_is_replicated() {
    check(
        "w r u r w +1 : +2",
        "w: propose 1 SetData
         r:
         u:
         r:
         w:
         +1: answered 1, answer 2, removals 1
         :: removed 3, answer 4, propose 2 SetData
         +2: answered 5",
    );
}

#[test]
fn consecutive_removals_share_a_watch_update() {
    check(
        "r w u u r u +1 : :",
        "r: answer 1
         w: propose 1 SetData
         u: removals 1
         u:
         r:
         u:
         +1: answered 2
         :: removed 3, removals 1
         :: removed 4, answer 5, removals 1",
    );
}

#[test]
fn removal_and_sync_wait_independently() {
    check(
        "u s | :",
        "u: removals 1
         s:
         |:
         :: removed 1, synced 2",
    );
}

#[test]
fn credentials_are_processed_in_order() {
    check(
        "w a w +1",
        "w: propose 1 SetData
         a:
         w:
         +1: answered 1, answer 2, propose 2 SetData",
    );
}

#[test]
fn rejections_are_sent_in_order() {
    check(
        "! w ! ? +1",
        "!: reject 1 -5
         w: propose 1 SetData
         !:
         ?:
         +1: answered 2, reject 3 -5, forbid 4 -6",
    );
}

#[test]
fn requests_after_a_close_are_dropped() {
    check(
        "w x r w +1 +2",
        "w: propose 1 SetData
         x: propose 2 CloseSession
         r:
         w:
         +1: answered 1
         +2: answered 2",
    );
}

#[test]
fn requests_after_a_forbidden_operation_are_dropped() {
    check(
        "w i r w +1",
        "w: propose 1 SetData
         i:
         r:
         w:
         +1: answered 1, forbid 2 -6",
    );
}

#[test]
fn out_of_order_write_reply_is_detected() {
    check(
        "w w +2",
        "w: propose 1 SetData
         w: propose 2 SetData
         +2: out of order",
    );
}

#[test]
fn pipeline_is_full_at_its_limits() {
    let mut pipeline = Pipeline::new(usize::MAX);
    for _ in 0..PIPELINE_REQUESTS_MAX {
        assert!(pipeline.has_capacity());
        pipeline.push(Xid::new(1), Ok(Request::Ping), 10, ());
    }
    assert!(!pipeline.has_capacity());
    assert!(pipeline.take_local_request().is_some());
    assert!(pipeline.has_capacity());

    let mut pipeline = Pipeline::new(usize::MAX);
    pipeline.push(Xid::new(1), Ok(Request::Write(OpCode::Multi, Bytes::new())), PIPELINE_BYTES_MAX, ());
    assert!(!pipeline.has_capacity(), "the bytes reach the limit");
    assert!(matches!(pipeline.next_step(), Some(Step::Propose { .. })));
    assert!(!pipeline.has_capacity(), "bytes in flight count too");
    assert!(pipeline.complete_write(Seq::new(1)).is_some());
    assert!(pipeline.has_capacity());
}

#[test]
fn closed_pipeline_drops_queued_requests() {
    let mut pipeline = Pipeline::new(usize::MAX);
    pipeline.push(Xid::new(1), Ok(Request::Ping), 10, ());
    pipeline.close();
    pipeline.push(Xid::new(2), Ok(Request::Ping), 10, ());
    assert_eq!((pipeline.len(), pipeline.has_capacity(), pipeline.next_step()), (0, false, None));
}

#[test]
fn unauthenticated_client_may_only_send_credentials() {
    let mut pipeline = Pipeline::new(usize::MAX);
    let requests = [
        Request::Auth(Auth { scheme: "ip".into(), credentials: Bytes::new() }),
        Request::Sasl(Bytes::new()),
        Request::Write(OpCode::SetData, Bytes::new()),
        Request::Sync(Some("/".into())),
        Request::Ping,
        Request::Write(OpCode::CloseSession, Bytes::new()),
    ];
    for (xid, request) in (1..).zip(requests) {
        pipeline.push(Xid::new(xid), Ok(request), 1, ());
    }

    let mut answered = Vec::new();
    while pipeline.len() > 0 {
        pipeline.reject_unauthenticated(Code::SessionClosedRequireSaslAuth);
        if answered.len() == 1 {
            assert_eq!(pipeline.next_step(), Some(Step::CheckToken(Bytes::new())));
            assert_eq!(
                (pipeline.next_step(), pipeline.take_local_request()),
                (None, None),
                "all others wait"
            );
            pipeline.token_checked(None);
        }
        assert_eq!(pipeline.next_step(), Some(Step::AnswerLocal));
        let (_, request) = pipeline.take_local_request().unwrap();
        answered.push(matches!(request, LocalRequest::Rejected(Code::SessionClosedRequireSaslAuth)));
    }

    assert_eq!(answered, [false, false, true, true, true, true]);
    assert_eq!(pipeline.bytes, 0);
}

#[test]
fn overdue_requests_are_rejected_in_order() {
    let mut pipeline = Pipeline::new(usize::MAX);
    let requests = [
        Request::Write(OpCode::SetData, Bytes::new()),
        Request::Ping,
        Request::Write(OpCode::SetData, Bytes::new()),
        Request::Sync(Some("/".into())),
        Request::Read(Read::GetAcl { path: "/".into() }),
        Request::Read(Read::GetAcl { path: "/".into() }),
        Request::Write(OpCode::CloseSession, Bytes::new()),
    ];
    for (xid, request) in (1..).zip(requests) {
        pipeline.push(Xid::new(xid), Ok(request), 1, xid);
    }
    assert!(matches!(pipeline.next_step(), Some(Step::Propose { .. })));

    // The last read arrived later.
    assert_eq!(
        (pipeline.reject_overdue(|arrived| *arrived != 6), pipeline.reject_overdue(|arrived| *arrived != 6)),
        (3, 0)
    );

    assert_eq!(pipeline.next_step(), None, "they wait for the write before them");
    assert!(pipeline.complete_write(Seq::new(1)).is_some());
    let mut answered = Vec::new();
    while let Some((info, request)) = pipeline.take_local_request() {
        answered.push((info.xid.get(), request == LocalRequest::Rejected(Code::ThrottledOp)));
    }
    assert_eq!(answered, [(2, false), (3, true), (4, true), (5, true), (6, false)]);
    assert!(matches!(pipeline.next_step(), Some(Step::Propose { op: OpCode::CloseSession, .. })));
}

#[test]
fn large_requests_count_until_they_are_answered() {
    let mut pipeline = Pipeline::new(10);
    for bytes in [10, 11, 12] {
        pipeline.push(Xid::new(1), Ok(Request::Ping), bytes, ());
    }
    pipeline.push(Xid::new(1), Ok(Request::Write(OpCode::SetData, Bytes::new())), 100, ());

    let mut large_bytes = vec![pipeline.large_bytes()];
    while pipeline.take_local_request().is_some() {
        large_bytes.push(pipeline.large_bytes());
    }
    assert_eq!(large_bytes, [123, 123, 112, 100]);

    assert!(matches!(pipeline.next_step(), Some(Step::Propose { .. })));
    assert_eq!(pipeline.large_bytes(), 100);
    assert!(pipeline.complete_write(Seq::new(1)).is_some());
    assert_eq!((pipeline.large_bytes(), pipeline.in_flight_count()), (0, 0));
}

#[test]
fn final_writes_of_a_client_that_closed_its_session_are_proposed() {
    let last = |requests: &[OpCode]| {
        let mut pipeline = Pipeline::new(usize::MAX);
        pipeline.push(Xid::new(1), Ok(Request::Write(OpCode::Create, Bytes::new())), 1, ());
        assert!(matches!(pipeline.next_step(), Some(Step::Propose { .. })));
        pipeline.push(Xid::new(2), Ok(Request::Ping), 1, ());
        for &op in requests {
            pipeline.push(Xid::new(3), Ok(Request::Write(op, Bytes::new())), 1, ());
        }
        let steps = pipeline.take_final_writes().into_iter().map(|step| match step {
            Step::Propose { seq, op, .. } => (seq.get(), op),
            step => panic!("{step:?} is not a write"),
        });
        steps.collect::<Vec<_>>()
    };

    assert_eq!(
        last(&[OpCode::SetData, OpCode::CloseSession]),
        [(2, OpCode::SetData), (3, OpCode::CloseSession)]
    );
    assert_eq!(last(&[OpCode::SetData]), []);
}
