//! Tests the checks against small handwritten histories.
//!
//! Each history begins with `/r` and `/r/a`, which session 0 has created at the zxids 10 and 20.
//! For example, this line says that session 1 sent a read at 41 µs, and that the reply had the zxid
//! 30 and showed the data `x` with mzxid 30 and version 1:
//!
//! ```text
//! builder.answered(1, 41, 30, get(), data("x", 30, 1));
//! ```

use harness::codes::NO_NODE;
use proto::Stat;

use super::history::{
    Answer, History, Lifetime, Micros, Operation, OperationResult, Reply, Request, Session, SessionEnd,
};
use super::log_transaction::{Action, Transaction, WriteRequest};
use super::violations::ViolationKind;

mod log;

/// The base of the session ids. The session with index 0 has `ID + 1`.
const ID: i64 = 0x0100_0000_0000_0000;

/// Builds a history and its log. The sessions were opened at zxids 1, 2 and so on.
struct HistoryBuilder(History);

impl HistoryBuilder {
    fn new(sessions: usize) -> Self {
        let session = |number| Session {
            id: ID + i64::try_from(number).unwrap(),
            open_zxid: i64::try_from(number).unwrap(),
            timeout: 1_000,
            connections: vec![(0, 1), (5_000, 5_001), (10_000, 10_001)],
            ..Session::default()
        };

        let mut builder =
            Self(History { sessions: (1..=sessions).map(session).collect(), ..History::default() });
        builder.answered(0, 10, 10, create("/r"), Ok(Answer::Created("/r".into(), None)));
        builder.answered(0, 20, 20, create("/r/a"), Ok(Answer::Created("/r/a".into(), None)));
        builder
    }

    /// Adds an operation. An answer that follows an unanswered request is on the next connection.
    fn op(
        &mut self,
        session: usize,
        invoked: Micros,
        request: Request,
        reply: Option<Reply>,
    ) -> &mut Operation {
        let connection =
            self.connection(session) + u32::from(reply.is_some() && self.is_last_unanswered(session));
        let op = Operation { connection, member: 1, invoked, request, reply, is_final_read: false };
        self.0.sessions[session].ops.push(op);
        self.0.sessions[session].ops.last_mut().unwrap()
    }

    fn connection(&self, session: usize) -> u32 {
        self.0.sessions[session].ops.last().map_or(1, |op| op.connection)
    }

    fn is_last_unanswered(&self, session: usize) -> bool {
        self.0.sessions[session].ops.last().is_some_and(|op| op.reply.is_none())
    }

    /// Adds an operation that is answered one microsecond later. A write is added to the log too.
    fn answered(
        &mut self,
        session: usize,
        invoked: Micros,
        zxid: i64,
        request: Request,
        result: OperationResult,
    ) {
        if request.is_write() {
            self.logged(session, zxid, to_action(&request));
        }
        let place = u32::try_from(self.0.sessions[session].ops.len()).unwrap() + 1;
        self.op(session, invoked, request, Some(Reply { at: invoked + 1, place, zxid, result }));
    }

    /// Adds an operation without an answer. Later answers come on another connection.
    fn unanswered(&mut self, session: usize, invoked: Micros, request: Request) {
        self.op(session, invoked, request, None);
    }

    /// Adds a sync that is answered on a new connection.
    fn reconnect(&mut self, session: usize, invoked: Micros, zxid: i64) {
        let before = self.connection(session);
        self.answered(session, invoked, zxid, Request::Sync("/r".into()), Ok(Answer::Done));
        self.0.sessions[session].ops.last_mut().unwrap().connection = before + 1;
    }

    /// Adds a transaction to the log. A session that the history lacks has the id 0.
    fn logged(&mut self, session: usize, zxid: i64, action: Action) {
        let session = self.0.sessions.get(session).map_or(0, |session| session.id);
        let log = self.0.log.get_or_insert_default();
        log.push(Transaction { zxid, session, action });
        log.sort_by_key(|transaction| transaction.zxid);
    }

    #[track_caller]
    fn check(&self, expected: &[ViolationKind]) {
        let verdict = super::check(&self.0);
        let found: Vec<ViolationKind> = verdict.count_by_kind().into_keys().collect();
        assert_eq!(found, expected, "{verdict}");
    }
}

/// The action of a session that expires.
const EXPIRE: Action = Action::End { is_asked: false };

fn to_action(request: &Request) -> Action {
    match request {
        Request::Close => Action::End { is_asked: true },
        request => Action::Write(to_write_request(request)),
    }
}

fn to_write_request(request: &Request) -> WriteRequest {
    match request {
        Request::Create { path, data, lifetime, sequential, .. } => {
            let flags = i32::from(*lifetime == Lifetime::Ephemeral) + if *sequential { 2 } else { 0 };
            WriteRequest::Create(
                path.clone(),
                data.clone(),
                if *lifetime == Lifetime::Container { 4 } else { flags },
            )
        }
        Request::SetData { path, data, version } => {
            WriteRequest::SetData(path.clone(), data.clone(), *version)
        }
        Request::Delete { path, version } => WriteRequest::Delete(path.clone(), *version),
        Request::Multi(parts) => WriteRequest::Multi(parts.iter().map(to_write_request).collect()),
        _ => WriteRequest::Other,
    }
}

fn create(path: &str) -> Request {
    Request::Create {
        path: path.into(),
        data: format!("of {path}"),
        lifetime: Lifetime::Persistent,
        sequential: false,
        with_stat: false,
    }
}

fn set(path: &str, data: &str) -> Request {
    Request::SetData { path: path.into(), data: data.into(), version: -1 }
}

/// Stat of a znode without children that was created at zxid 20.
fn stat(mzxid: i64, version: i32, data: &str) -> Stat {
    let data_length = i32::try_from(data.len()).unwrap();
    Stat { czxid: 20, mzxid, pzxid: 20, version, data_length, ..Stat::default() }
}

fn get() -> Request {
    Request::GetData("/r/a".into())
}

fn data(text: &str, mzxid: i64, version: i32) -> OperationResult {
    Ok(Answer::Data(text.into(), stat(mzxid, version, text)))
}

fn written(mzxid: i64, version: i32, data: &str) -> OperationResult {
    Ok(Answer::Stat(stat(mzxid, version, data)))
}

#[test]
fn correct_history_has_no_violations() {
    let mut builder = HistoryBuilder::new(2);
    builder.answered(0, 30, 30, set("/r/a", "x"), written(30, 1, "x"));
    builder.answered(1, 31, 20, get(), data("of /r/a", 20, 0));
    builder.answered(1, 40, 30, Request::Sync("/r".into()), Ok(Answer::Done));
    builder.answered(1, 41, 30, get(), data("x", 30, 1));
    builder.check(&[]);
}

#[test]
fn data_that_no_client_wrote_is_reported() {
    let mut builder = HistoryBuilder::new(2);
    builder.answered(0, 30, 30, set("/r/a", "x"), written(30, 1, "x"));
    builder.answered(1, 40, 30, get(), data("y", 30, 1));
    builder.check(&[ViolationKind::Unexplained]);
}

#[test]
fn version_counts_exactly_the_logged_writes() {
    let mut builder = HistoryBuilder::new(2);
    builder.answered(1, 40, 40, set("/r/a", "y"), written(40, 2, "y"));
    builder.check(&[ViolationKind::DuplicateWrite, ViolationKind::NotLinearizable]);

    // An unanswered write explains the version only if it is in the log.
    builder.unanswered(0, 30, set("/r/a", "x"));
    builder.check(&[ViolationKind::DuplicateWrite]);
    builder.logged(0, 33, to_action(&set("/r/a", "x")));
    builder.check(&[]);
}

#[test]
fn history_without_log_is_checked_for_order_and_linearizability() {
    let mut builder = HistoryBuilder::new(2);
    builder.unanswered(0, 30, set("/r/a", "x"));
    builder.answered(1, 40, 40, set("/r/a", "y"), written(40, 2, "y"));
    builder.0.log = None;
    builder.check(&[]);

    builder.answered(1, 50, 39, set("/r/a", "z"), written(39, 9, "z"));
    builder.0.log = None;
    builder.check(&[ViolationKind::RealTime, ViolationKind::ZxidDecreased, ViolationKind::NotLinearizable]);
}

#[test]
fn lost_write_is_reported() {
    let mut builder = HistoryBuilder::new(2);
    builder.answered(0, 30, 30, set("/r/a", "x"), written(30, 1, "x"));
    builder.answered(1, 40, 40, Request::Sync("/r".into()), Ok(Answer::Done));
    builder.answered(1, 41, 40, get(), data("of /r/a", 20, 0));
    builder.0.sessions[1].ops[1].is_final_read = true;
    builder.check(&[ViolationKind::LostWrite, ViolationKind::NotLinearizable]);
}

#[test]
fn ephemeral_znode_lives_exactly_as_long_as_its_session() {
    let ephemeral = Request::Create {
        path: "/r/e".into(),
        data: "e".into(),
        lifetime: Lifetime::Ephemeral,
        sequential: false,
        with_stat: false,
    };
    let base = || {
        let mut builder = HistoryBuilder::new(2);
        builder.0.sessions[0].connections.truncate(1);
        builder.answered(0, 30, 30, ephemeral.clone(), Ok(Answer::Created("/r/e".into(), None)));
        builder
    };
    let owner =
        Stat { czxid: 30, mzxid: 30, pzxid: 30, data_length: 1, ephemeral_owner: ID + 1, ..Stat::default() };
    let existing = Ok(Answer::Stat(owner));
    let exists = Request::Exists("/r/e".into());

    // After a silence longer than the timeout, the session may have expired or not.
    let mut builder = base();
    builder.answered(1, 2_000, 40, exists.clone(), existing.clone());
    builder.check(&[]);
    let mut builder = base();
    builder.logged(0, 35, EXPIRE);
    builder.answered(1, 2_000, 40, exists.clone(), Err(NO_NODE));
    builder.check(&[]);

    // The znode is missing, although the session has not ended.
    let mut builder = base();
    builder.answered(1, 500, 40, exists.clone(), Err(NO_NODE));
    builder.check(&[ViolationKind::EndedEarly]);

    // After the session was reported as expired, no client may see its znode.
    let mut builder = base();
    builder.0.sessions[0].end = SessionEnd::Expired(2_000);
    builder.logged(0, 35, EXPIRE);
    builder.answered(1, 3_000, 40, Request::Sync("/r".into()), Ok(Answer::Done));
    builder.answered(1, 3_010, 40, exists.clone(), existing.clone());
    builder.check(&[ViolationKind::OutlivedSession]);

    // The session must not be reported as expired too early.
    let mut builder = base();
    builder.0.sessions[0].end = SessionEnd::Expired(900);
    builder.logged(0, 35, EXPIRE);
    builder.check(&[ViolationKind::EndedEarly]);

    // The session was closed.
    let mut builder = base();
    builder.answered(0, 40, 40, Request::Close, Ok(Answer::Done));
    builder.answered(1, 50, 40, exists, existing);
    builder.check(&[ViolationKind::OutlivedSession]);
}

#[test]
fn zxids_follow_session_order_and_real_time() {
    let mut builder = HistoryBuilder::new(2);
    builder.answered(0, 30, 30, set("/r/a", "x"), written(30, 1, "x"));
    builder.answered(1, 40, 25, create("/r/b"), Ok(Answer::Created("/r/b".into(), None)));
    builder.check(&[ViolationKind::RealTime]);

    let mut builder = HistoryBuilder::new(2);
    builder.answered(0, 30, 30, set("/r/a", "x"), written(30, 1, "x"));
    builder.answered(1, 40, 20, Request::Sync("/r".into()), Ok(Answer::Done));
    builder.check(&[ViolationKind::StaleSync]);

    let mut builder = HistoryBuilder::new(2);
    builder.answered(1, 30, 20, get(), data("of /r/a", 20, 0));
    builder.answered(1, 40, 19, Request::Sync("/r".into()), Ok(Answer::Done));
    builder.check(&[ViolationKind::StaleSync, ViolationKind::ZxidDecreased]);
}

#[test]
fn read_after_sync_must_show_acknowledged_writes() {
    // The write is acknowledged at 31 µs. A sync that was sent before may miss it.
    for (sync_sent, stale_reads) in [(29, 0), (40, 1)] {
        let mut builder = HistoryBuilder::new(2);
        builder.answered(0, 30, 30, create("/r/b"), Ok(Answer::Created("/r/b".into(), None)));
        builder.answered(1, sync_sent, 20, Request::Sync("/r".into()), Ok(Answer::Done));
        builder.answered(1, 50, 20, Request::Exists("/r/b".into()), Err(NO_NODE));

        let verdict = super::check(&builder.0);
        assert_eq!((verdict.counts.synced_reads, verdict.counts.stale_reads), (1, stale_reads), "{verdict}");
        assert_eq!(verdict.count_by_kind().contains_key(&ViolationKind::StaleRead), stale_reads > 0);
    }
}

#[test]
fn missing_reply_is_reported() {
    let mut builder = HistoryBuilder::new(1);
    builder.unanswered(0, 30, set("/r/a", "x"));
    builder.answered(0, 40, 40, set("/r/a", "y"), written(40, 1, "y"));
    builder.check(&[]);

    builder.0.sessions[0].ops.last_mut().unwrap().connection = 1;
    builder.check(&[ViolationKind::ReplyOrder]);
}

#[test]
fn two_sessions_cannot_open_at_the_same_zxid() {
    let mut builder = HistoryBuilder::new(3);
    builder.check(&[]);
    builder.0.sessions[2].open_zxid = builder.0.sessions[1].open_zxid;
    builder.check(&[ViolationKind::DuplicateZxid]);
}

#[test]
fn linearizability_search_needs_no_zxids() {
    use super::linearizability::check as search;
    use super::violations::Verdict;
    let search = |builder: &HistoryBuilder| {
        let mut verdict = Verdict::default();
        search(&builder.0, &mut verdict);
        assert!(verdict.counts.searched > 0);
        verdict.violations.is_empty()
    };

    // Two concurrent writes: either may come first.
    for (first, second) in [(1, 2), (2, 1)] {
        let mut builder = HistoryBuilder::new(3);
        builder.answered(0, 30, 30, set("/r/a", "x"), written(0, first, "x"));
        builder.answered(1, 30, 31, set("/r/a", "y"), written(0, second, "y"));
        builder.answered(2, 40, 40, Request::Sync("/r".into()), Ok(Answer::Done));
        let last = if first == 2 { "x" } else { "y" };
        builder.answered(2, 41, 40, get(), data(last, 0, 2));
        assert!(search(&builder));

        // The other write cannot be the last one as well.
        builder.answered(2, 45, 40, get(), data(if first == 2 { "y" } else { "x" }, 0, 2));
        assert!(!search(&builder));
    }
}
