//! Checks that a restored state equals the original, and that incomplete or damaged records are
//! rejected.
//!
//! *Records* are the keys and values in which the state is written to disk. Most tests take those
//! of a small sample state, damage one of them, and restore the state from the result.

use machine::{
    Action, ArmedWatch, ChangeAcls, ChangeKind, Command, ConnectionId, EntryFlags, FeatureLevel, FiredEvent,
    GlobalsRecord, HistoryRecord, Machine, Operation, Outcome, Record, RecordKey, RestoreError, Session,
    WatchChange, WatchKind, WatchRecord, ZnodeKind, ZnodeRecord,
};
use proto::op::flags::{EPHEMERAL, PERSISTENT, SEQUENTIAL};
use proto::request::{Create, Write};
use proto::{
    Acl, Attachment, EventKind, Id, MemberId, OpCode, Permissions, Seq, SessionId, Text, Version, ZnodePath,
    Zxid,
};

/// The records of a state with a session, its ephemeral znode, and a persistent znode with a child,
/// which the session watches.
fn sample_records() -> Vec<Record> {
    let mut machine = Machine::new();
    let connection = ConnectionId { member: MemberId::new(1), boot: 1, number: 1 };
    let address = Text::from_static("10.0.0.1");
    let open = Action::Open { connection, password: [9; 16], timeout_ms: 1_000, address };
    let Outcome::Opened { session, .. } =
        machine.apply(&Command { time: 7, flags: EntryFlags::default(), action: open }).outcome
    else {
        panic!("the session was not opened");
    };

    for (seq, (path, flags)) in
        [("/a", PERSISTENT), ("/a/b", PERSISTENT), ("/e", EPHEMERAL)].into_iter().enumerate()
    {
        let data = Some(bytes::Bytes::from_static(b"data"));
        let acl = Some(vec![Acl::open()]);
        let create =
            Create { path: path.into(), data, acl, flags, ttl: None, container: false, with_stat: false };
        let operation = Operation { op: OpCode::Create, write: Some(Write::Create(create)) };
        let attachment = Attachment::new(1);
        let seq = Seq::new(seq as u64 + 1);
        let action = Action::Write { session, attachment, seq, identities: Vec::new(), operation };
        machine.apply(&Command { time: 8, flags: EntryFlags::default(), action });
    }

    // A watch that waits, and one that had fired when it was reported.
    let change = |kind, zxid| WatchChange { path: path("/a"), kind, zxid: Zxid::new(zxid), is_set: true };
    let changes = vec![change(WatchKind::Data, 3), change(WatchKind::Child, 2)];
    let action = Action::UpdateWatches {
        session,
        attachment: Attachment::new(1),
        number: 1,
        changes,
        seen: Zxid::ZERO,
    };
    machine.apply(&Command { time: 8, flags: EntryFlags::default(), action });

    // The session reconnects and removes two watches.
    let connection = ConnectionId { number: 2, ..connection };
    let address = Text::from_static("10.0.0.1");
    let password = vec![9; 16].into();
    let seen = Zxid::new(4);
    let action = Action::Attach { connection, session, password, timeout_ms: 1_000, seen, address };
    machine.apply(&Command { time: 8, flags: EntryFlags::default(), action });
    let removal =
        |at| WatchChange { path: path(at), kind: WatchKind::Recursive, zxid: Zxid::new(4), is_set: false };
    let changes = vec![removal("/a"), removal("/gone")];
    let action = Action::UpdateWatches {
        session,
        attachment: Attachment::new(2),
        number: 1,
        changes,
        seen: Zxid::ZERO,
    };
    machine.apply(&Command { time: 8, flags: EntryFlags::default(), action });

    machine.records().collect()
}

fn path(path: &str) -> ZnodePath {
    ZnodePath::parse(path).expect("a legal path")
}

fn session(records: &mut [Record]) -> &mut Session {
    let found = records.iter_mut().find_map(|record| match record {
        Record::Session(session) => Some(session),
        _ => None,
    });
    found.expect("a session")
}

fn globals(records: &mut [Record]) -> &mut GlobalsRecord {
    let found = records.iter_mut().find_map(|record| match record {
        Record::Globals(globals) => Some(globals),
        _ => None,
    });
    found.expect("the record of global values")
}

fn znode<'a>(records: &'a mut [Record], path: &str) -> &'a mut ZnodeRecord {
    let found = records.iter_mut().find_map(|record| match record {
        Record::Znode(znode) if znode.path.as_str() == path => Some(znode),
        _ => None,
    });
    found.expect("a znode")
}

fn watches(records: &mut [Record]) -> &mut [ArmedWatch] {
    &mut watch(records, "/a").watches
}

/// The record of the session's watches at a path.
fn watch<'a>(records: &'a mut [Record], path: &str) -> &'a mut WatchRecord {
    let found = records.iter_mut().find_map(|record| match record {
        Record::Watch(record) if record.path.as_str() == path => Some(record),
        _ => None,
    });
    found.expect("a watch record at this path")
}

/// The oldest transaction in the history.
fn history(records: &mut [Record]) -> &mut HistoryRecord {
    let found = records.iter_mut().find_map(|record| match record {
        Record::History(history) => Some(history),
        _ => None,
    });
    found.expect("a transaction in the history")
}

/// Checks that the sample records fail to restore with `expected` after `damage`.
#[track_caller]
fn check(damage: impl FnOnce(&mut Vec<Record>), expected: &RestoreError) {
    let mut records = sample_records();
    Machine::restore(records.clone()).expect("the undamaged records can be restored");
    damage(&mut records);
    assert_eq!(Machine::restore(records).err().as_ref(), Some(expected));
}

fn without(key: RecordKey) -> impl FnOnce(&mut Vec<Record>) {
    move |records| records.retain(|record| record.key() != key)
}

fn duplicated(key: RecordKey) -> impl FnOnce(&mut Vec<Record>) {
    move |records| {
        let again = records.iter().find(|record| record.key() == key).cloned();
        records.extend(again);
    }
}

#[test]
fn missing_record_is_rejected() {
    check(Vec::clear, &RestoreError::Missing(RecordKey::Globals));
    check(without(RecordKey::Globals), &RestoreError::Missing(RecordKey::Globals));
    check(
        without(RecordKey::Znode(path("/zookeeper/quota"))),
        &RestoreError::Missing(RecordKey::Znode(path("/zookeeper/quota"))),
    );
    check(without(RecordKey::Znode(path("/a"))), &RestoreError::MissingParent(path("/a/b")));
}

#[test]
fn duplicate_record_is_rejected() {
    let id = SessionId::opened(MemberId::new(1), Zxid::new(1));
    let keys = [
        RecordKey::Watch(id, path("/a")),
        RecordKey::Watch(id, path("/gone")),
        RecordKey::Globals,
        RecordKey::Znode(path("/a")),
        RecordKey::Znode(path("/")),
        RecordKey::Session(id),
        RecordKey::History(Zxid::new(2)),
    ];
    for key in keys {
        check(duplicated(key.clone()), &RestoreError::Duplicate(key));
    }
}

#[test]
fn missing_session_or_shared_connection_is_rejected() {
    let id = SessionId::opened(MemberId::new(1), Zxid::new(1));
    check(without(RecordKey::Session(id)), &RestoreError::MissingOwner { path: path("/e"), owner: id });

    let other = SessionId::opened(MemberId::new(1), Zxid::new(2));
    let second = |records: &mut Vec<Record>| {
        let second = Session { id: other, ..session(records).clone() };
        records.push(Record::Session(second));
    };
    check(second, &RestoreError::SharedConnection(other));
}

#[test]
fn ephemeral_parent_is_rejected() {
    let id = SessionId::opened(MemberId::new(1), Zxid::new(1));
    check(
        |records| znode(records, "/a").kind = ZnodeKind::Ephemeral(id),
        &RestoreError::EphemeralParent(path("/a")),
    );
}

#[test]
fn znode_newer_than_state_is_rejected() {
    let last = |records: &mut Vec<Record>| globals(records).last_zxid = Zxid::new(3);
    check(last, &RestoreError::NewerThanState(path("/")));
}

#[test]
fn invalid_history_is_rejected() {
    let pruned = |records: &mut Vec<Record>| globals(records).pruned_to = Zxid::new(2);
    check(pruned, &RestoreError::InvalidHistory(Zxid::new(2)));
    check(|records| history(records).zxid = Zxid::new(99), &RestoreError::InvalidHistory(Zxid::new(99)));
    check(|records| history(records).changes.clear(), &RestoreError::InvalidHistory(Zxid::new(2)));
    check(
        |records| history(records).zxid = Zxid::new(3),
        &RestoreError::Duplicate(RecordKey::History(Zxid::new(3))),
    );
}

#[test]
fn invalid_watch_is_rejected() {
    let id = SessionId::opened(MemberId::new(1), Zxid::new(1));
    let invalid = RestoreError::InvalidWatch(id, path("/a"));
    check(|records| watches(records)[0].set_at = Zxid::new(99), &invalid);
    check(|records| watches(records)[1].set_at = Zxid::new(3), &invalid);
    check(
        |records| watches(records)[1].kind = WatchKind::Exist,
        &RestoreError::Duplicate(RecordKey::Watch(id, path("/a"))),
    );

    let unknown = SessionId::opened(MemberId::new(1), Zxid::new(2));
    let unknown_session = |records: &mut Vec<Record>| {
        let watch =
            ArmedWatch { kind: WatchKind::Child, set_at: Zxid::ZERO, fired: None, missed_deletion: None };
        records.push(Record::Watch(WatchRecord {
            session: unknown,
            path: path("/b"),
            watches: [watch].into_iter().collect(),
            tombstones: Vec::new(),
        }));
    };

    check(unknown_session, &RestoreError::InvalidWatch(unknown, path("/b")));
    let unknown_session = |records: &mut Vec<Record>| watch(records, "/gone").session = unknown;
    check(unknown_session, &RestoreError::InvalidWatch(unknown, path("/gone")));
    let later =
        |records: &mut Vec<Record>| watch(records, "/gone").tombstones[0].by.attachment = Attachment::new(3);
    check(later, &RestoreError::InvalidWatch(id, path("/gone")));
    let empty = |records: &mut Vec<Record>| {
        records.push(Record::Watch(WatchRecord {
            session: id,
            path: path("/b"),
            watches: [].into_iter().collect(),
            tombstones: Vec::new(),
        }));
    };
    check(empty, &RestoreError::InvalidWatch(id, path("/b")));
}

fn fired(zxid: u64, kind: EventKind) -> Option<FiredEvent> {
    Some(FiredEvent { zxid: Zxid::new(zxid), kind })
}

#[test]
fn sorted_batches_restore_and_late_znode_is_rejected() {
    // In batches, one of them empty.
    let sorted = |mut records: Vec<Record>| {
        let rest = records.split_off(records.len() / 2);
        Machine::restore_sorted(0, [records, Vec::new(), rest])
    };
    let mut records = sample_records();
    records.sort_unstable_by_key(Record::key);
    let whole = Machine::restore(sample_records()).expect("a complete state").digest();
    assert_eq!(sorted(records.clone()).expect("a complete state").digest(), whole);

    let znode = records
        .iter()
        .position(|record| record.key() == RecordKey::Znode(path("/a/b")))
        .expect("its record exists");
    let late = records.remove(znode);
    records.push(late);
    assert_eq!(sorted(records).err(), Some(RestoreError::OutOfOrder(RecordKey::Znode(path("/a/b")))));
}

/// The digest must reveal every difference between two members, so each field counts.
#[test]
fn every_field_counts_in_the_digest() {
    let digest = |records: Vec<Record>| Machine::restore(records).expect("a complete state").digest();
    let whole = digest(sample_records());
    assert_eq!(
        whole,
        digest(sample_records().into_iter().rev().collect()),
        "the order of records must not matter"
    );

    type Damage = fn(&mut Vec<Record>);
    let damages: [(&str, Damage); 45] = [
        ("last zxid", |records| globals(records).last_zxid = Zxid::new(99)),
        ("clock", |records| globals(records).now += 1),
        ("feature level", |records| globals(records).feature_level = FeatureLevel::NEWEST),
        ("forgotten", |records| {
            records.retain(|record| record.key() != RecordKey::History(Zxid::new(2)));
            globals(records).pruned_to = Zxid::new(2);
        }),
        ("history", |records| records.retain(|record| record.key() != RecordKey::History(Zxid::new(2)))),
        ("kind of change", |records| history(records).changes[0].kind = ChangeKind::DataChanged),
        ("path of change", |records| history(records).changes[0].path = path("/b")),
        ("ACLs of change", |records| {
            let own = [Acl { permissions: Permissions::ALL, id: Id::new("digest", "a:b") }].into();
            history(records).changes[0].acls =
                Some(Box::new(ChangeAcls { own, parent: [Acl::open()].into() }));
        }),
        ("watch", |records| records.retain(|record| !matches!(record, Record::Watch(_)))),
        ("watch kind", |records| watches(records)[0].kind = WatchKind::Exist),
        ("watch zxid", |records| watches(records)[0].set_at = Zxid::new(2)),
        ("watch fired", |records| watches(records)[1].fired = None),
        ("zxid of event", |records| watches(records)[1].fired = fired(4, EventKind::ChildrenChanged)),
        ("kind of event", |records| watches(records)[1].fired = fired(3, EventKind::Deleted)),
        ("tombstone", |records| watch(records, "/a").tombstones.clear()),
        ("tombstone at a path without watches", |records| {
            records
                .retain(|record| !matches!(record, Record::Watch(record) if record.path.as_str() == "/gone"));
        }),
        ("kind of tombstone", |records| watch(records, "/gone").tombstones[0].kind = WatchKind::Persistent),
        ("attachment of tombstone", |records| {
            watch(records, "/gone").tombstones[0].by.attachment = Attachment::new(1);
        }),
        ("update of tombstone", |records| watch(records, "/gone").tombstones[0].by.number = 6),
        ("password", |records| session(records).password[15] = 0),
        ("timeout", |records| session(records).timeout_ms += 1),
        ("attachment", |records| session(records).attachment = Attachment::new(3)),
        ("next write", |records| session(records).next_seq = Seq::new(99)),
        ("member", |records| session(records).connection.member = MemberId::new(2)),
        ("boot", |records| session(records).connection.boot += 1),
        ("connection", |records| session(records).connection.number += 1),
        ("address", |records| session(records).address = Text::from_static("10.0.0.2")),
        ("sent zxid", |records| session(records).sent_until.zxid = Zxid::new(1)),
        ("sent ordinal", |records| session(records).sent_until.ordinal = 1),
        ("received", |records| session(records).received = Zxid::new(1)),
        ("last watch update", |records| session(records).last_watch_update += 1),
        ("data", |records| znode(records, "/a").data = Some((*b"date").into())),
        ("null data", |records| znode(records, "/a").data = None),
        ("acl", |records| znode(records, "/a").acl = [].into()),
        ("czxid", |records| znode(records, "/a").czxid = Zxid::ZERO),
        ("mzxid", |records| znode(records, "/a").mzxid = Zxid::ZERO),
        ("pzxid", |records| znode(records, "/a").pzxid = Zxid::ZERO),
        ("ctime", |records| znode(records, "/a").ctime -= 1),
        ("mtime", |records| znode(records, "/a").mtime -= 1),
        ("version", |records| znode(records, "/a").version += 1),
        ("aversion", |records| znode(records, "/a").aversion += 1),
        ("created", |records| znode(records, "/a").children_created += 1),
        ("kind", |records| znode(records, "/e").kind = ZnodeKind::Persistent),
        ("container", |records| znode(records, "/a").kind = ZnodeKind::Container),
        ("time to live", |records| znode(records, "/a").kind = ZnodeKind::Ttl(1)),
    ];
    for (what, damage) in damages {
        let mut records = sample_records();
        damage(&mut records);
        assert_ne!(digest(records), whole, "{what}");
    }

    let mut records = sample_records();
    let path = path("/a/c");
    let added = ZnodeRecord { path, ..znode(&mut records, "/a/b").clone() };
    *znode(&mut records, "/a/b") = added;
    assert_ne!(digest(records), whole, "path");
}

#[test]
fn restored_state_has_no_changes() {
    let mut machine = Machine::restore(sample_records()).expect("a complete state");
    assert_eq!(machine.take_changes(), []);
    assert_eq!(Machine::new().take_changes().len(), 5, "the initial state must be written once");
}

#[test]
fn restored_text_does_not_keep_its_buffer() {
    let mut records = sample_records();
    let frame = bytes::Bytes::from(vec![b'1'; 1_000]);
    session(&mut records).address = Text::try_from(frame.slice(0..10)).expect("text");
    let machine = Machine::restore(records).expect("a complete state");
    assert!(frame.is_unique(), "the buffer is still in use");
    drop(machine);
}

/// Otherwise a znode of a few bytes would keep a whole batch of the log in memory for its lifetime.
#[test]
fn written_data_does_not_keep_the_request_frame() {
    let frame = bytes::Bytes::from(vec![b'1'; 1_000]);
    let text = || Text::try_from(frame.slice(0..10)).expect("text");

    let mut machine = Machine::new();
    let connection = ConnectionId { member: MemberId::new(1), boot: 1, number: 1 };
    let open = Action::Open { connection, password: [9; 16], timeout_ms: 1_000, address: text() };
    let Outcome::Opened { session, .. } =
        machine.apply(&Command { time: 7, flags: EntryFlags::default(), action: open }).outcome
    else {
        panic!("the session was not opened");
    };

    let connection = ConnectionId { number: 2, ..connection };
    let password = vec![9; 16].into();
    machine.apply(&Command {
        time: 7,
        flags: EntryFlags::default(),
        action: Action::Attach {
            connection,
            session,
            password,
            timeout_ms: 1_000,
            seen: Zxid::ZERO,
            address: text(),
        },
    });

    let acl = || {
        let id = Id { scheme: Text::from_static("digest"), id: format!("{}:hash", text()).into() };
        let named = Acl { permissions: Permissions::ALL, id };
        let auth = Acl { permissions: Permissions::ALL, id: Id::new("auth", "") };
        Some(vec![Acl::open(), named, auth])
    };
    let data = Some(frame.slice(10..20));
    let writes = [
        Write::Create(Create {
            path: "/a".into(),
            data,
            acl: acl(),
            flags: PERSISTENT,
            ttl: None,
            container: false,
            with_stat: false,
        }),
        Write::SetAcl { path: "/a".into(), acl: acl(), version: Version::ANY },
        Write::SetData { path: "/a".into(), data: Some(frame.slice(20..30)), version: Version::ANY },
    ];

    for (seq, write) in writes.into_iter().enumerate() {
        let identities = vec![Id { scheme: Text::from_static("digest"), id: text() }];
        let operation = Operation { op: OpCode::Create, write: Some(write) };
        let attachment = Attachment::new(2);
        let seq = Seq::new(seq as u64 + 1);
        let action = Action::Write { session, attachment, seq, identities, operation };
        let applied = machine.apply(&Command { time: 8, flags: EntryFlags::default(), action });
        assert!(matches!(applied.outcome, Outcome::Answered { result: Ok(_), .. }), "{applied:?}");
    }

    assert!(frame.is_unique(), "the frame is still in use");
    drop(machine);
}

#[test]
fn history_can_be_restored_after_the_other_records() {
    let (transactions, others): (Vec<_>, Vec<_>) =
        sample_records().into_iter().partition(|record| matches!(record, Record::History(_)));

    let mut machine = Machine::restore(others).expect("valid records");
    for record in transactions {
        let Record::History(transaction) = record else { continue };
        machine.restore_transaction(transaction).expect("transactions in order");
    }

    machine.assert_invariants();
    assert_eq!(machine.digest(), Machine::restore(sample_records()).expect("valid records").digest());

    assert!(machine.has_history());
    drop(machine.discard_history());
    assert!(!machine.has_history() && machine.contains("/a/b"));
}

#[test]
fn sequence_counter_wraps_to_negative_numbers() {
    let mut records = sample_records();
    znode(&mut records, "/a").children_created = i32::MAX;
    let Session { id: session, attachment, .. } = *session(&mut records);
    let mut machine = Machine::restore(records).expect("valid records");

    for (seq, expected) in [(1, "/a/n2147483647"), (2, "/a/n-2147483648")] {
        let acl = Some(vec![Acl::open()]);
        let create = Create {
            path: "/a/n".into(),
            data: None,
            acl,
            flags: SEQUENTIAL,
            ttl: None,
            container: false,
            with_stat: false,
        };
        let operation = Operation { op: OpCode::Create, write: Some(Write::Create(create)) };
        let action =
            Action::Write { session, attachment, seq: Seq::new(seq), identities: Vec::new(), operation };
        machine.apply(&Command { time: 9, flags: EntryFlags::default(), action });
        assert!(machine.contains(expected), "{expected}");
    }

    machine.assert_invariants();
}
