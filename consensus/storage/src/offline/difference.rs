//! Describes the first difference between two states.

use machine::{Machine, Record, RecordKey};

/// The first difference between two states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The name of the record, such as `znode /a`.
    pub record: String,
    /// The fields of one state that differ.
    pub first: String,
    /// The same fields of the other state.
    pub second: String,
    /// Number of records that differ.
    pub records: usize,
}

/// Finds the first difference: znodes first, then sessions, watches and the rest.
pub(super) fn first_difference(one: &Machine, other: &Machine) -> Option<Difference> {
    let mut ones = sorted(one).into_iter().peekable();
    let mut others = sorted(other).into_iter().peekable();
    let mut first = None;
    let mut records = 0;

    loop {
        let order = match (ones.peek(), others.peek()) {
            (Some((one, _)), Some((other, _))) => one.cmp(other),
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (None, None) => break,
        };

        let left = if order.is_le() { ones.next().map(|(_, record)| record) } else { None };
        let right = if order.is_ge() { others.next().map(|(_, record)| record) } else { None };

        if left == right {
            continue;
        }

        records += 1;
        first = first.or(Some((left, right)));
    }

    let (left, right) = first?;
    let record_name = left.as_ref().or(right.as_ref()).map(|record| name(&record.key())).unwrap_or_default();
    let (one, other) = describe(left.as_ref(), right.as_ref());
    Some(Difference { record: record_name, first: one, second: other, records })
}

/// Znodes first, because operators know them. The global record comes last, because it follows from
/// the rest.
fn rank(key: &RecordKey) -> u8 {
    match key {
        RecordKey::Znode(_) => 0,
        RecordKey::Session(_) => 1,
        RecordKey::Watch(..) | RecordKey::WatchesOf(_) => 2,
        RecordKey::History(_) | RecordKey::Deletions(..) => 3,
        RecordKey::Reconfiguration => 4,
        RecordKey::Globals => 5,
    }
}

fn sorted(machine: &Machine) -> Vec<((u8, RecordKey), Record)> {
    let keyed = |record: Record| ((rank(&record.key()), record.key()), record);
    let mut records: Vec<_> = machine.records().filter(Record::is_in_digest).map(keyed).collect();
    records.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    records
}

fn name(key: &RecordKey) -> String {
    match key {
        RecordKey::Globals => "the global record".to_owned(),
        RecordKey::Session(session) => format!("session {session}"),
        RecordKey::Znode(path) => format!("znode {path}"),
        RecordKey::History(zxid) => format!("history of transaction {zxid}"),
        RecordKey::Deletions(..) => "old deletions".to_owned(),
        RecordKey::Watch(session, path) => format!("watches of session {session} on {path}"),
        RecordKey::WatchesOf(session) => format!("watches of session {session}"),
        RecordKey::Reconfiguration => "pending reconfiguration".to_owned(),
    }
}

fn describe(one: Option<&Record>, other: Option<&Record>) -> (String, String) {
    let (Some(one), Some(other)) = (one, other) else {
        let presence =
            |record: Option<&Record>| if record.is_some() { "exists" } else { "missing" }.to_owned();
        return (presence(one), presence(other));
    };

    let differing: Vec<_> =
        fields(one).into_iter().zip(fields(other)).filter(|((_, one), (_, other))| one != other).collect();
    let join = |list: Vec<(&str, String)>| {
        list.into_iter().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(", ")
    };

    let (ones, others) = differing.into_iter().unzip();
    (join(ones), join(others))
}

/// All fields of a record. Records of the same kind have the same fields in the same order.
fn fields(record: &Record) -> Vec<(&'static str, String)> {
    match record {
        Record::Globals(globals) => vec![
            ("zxid", globals.last_zxid.to_string()),
            ("time", globals.now.to_string()),
            ("no history up to", globals.pruned_to.to_string()),
            ("cluster id", format!("{:?}", globals.cluster)),
            ("feature level", globals.feature_level.to_string()),
        ],
        Record::Session(session) => vec![
            ("timeout", session.timeout_ms.to_string()),
            ("attachment", session.attachment.to_string()),
            ("next sequence number", session.next_seq.get().to_string()),
            ("connection", session.connection.to_string()),
            ("address", session.address.to_string()),
            ("password", format!("{:08x}", crc32fast::hash(&session.password))),
            ("zxids seen at reconnects", format!("{:?}", session.seen_at_reconnect)),
            ("events received up to", session.received.to_string()),
            (
                "deletions sent before",
                format!("{}, change {}", session.sent_until.zxid, session.sent_until.ordinal),
            ),
            ("last watch update", session.last_watch_update.to_string()),
        ],
        Record::Znode(znode) => vec![
            ("version", znode.version.to_string()),
            ("data", data(znode.data.as_deref())),
            ("czxid", znode.czxid.to_string()),
            ("mzxid", znode.mzxid.to_string()),
            ("pzxid", znode.pzxid.to_string()),
            ("ctime", znode.ctime.to_string()),
            ("mtime", znode.mtime.to_string()),
            ("aversion", znode.aversion.to_string()),
            ("acl", format!("{:?}", znode.acl)),
            ("children created", znode.children_created.to_string()),
            ("kind", format!("{:?}", znode.kind)),
        ],
        Record::History(history) => vec![("changes", format!("{:?}", history.changes))],
        Record::Deletions(_) => Vec::new(),
        Record::Watch(watch) => {
            vec![
                ("watches", format!("{:?}", watch.watches)),
                ("tombstones", format!("{:?}", watch.tombstones)),
            ]
        }
        Record::Reconfiguration(request) => vec![
            ("session", request.session.to_string()),
            ("attachment", request.attachment.to_string()),
            ("sequence number", request.seq.get().to_string()),
            ("lines", format!("{:?}", request.lines)),
        ],
    }
}

fn data(data: Option<&[u8]>) -> String {
    match data {
        None => "none".to_owned(),
        Some(bytes) => format!("of {} bytes (CRC-32 {:08x})", bytes.len(), crc32fast::hash(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use machine::{Action, Command, ConnectionId, EntryFlags, FeatureLevel};
    use proto::{MemberId, Text};

    use super::*;

    fn state_with_session(timeout_ms: u32) -> Machine {
        let mut machine = Machine::new();
        let connection = ConnectionId { member: MemberId::new(1), boot: 1, number: 1 };
        let action = Action::Open { connection, password: [1; 16], timeout_ms, address: Text::from("::1") };
        machine.apply(&Command { time: 1, flags: EntryFlags::default(), action });
        machine
    }

    #[test]
    fn first_difference_names_its_record() {
        assert_eq!(first_difference(&state_with_session(9), &state_with_session(9)), None);

        let found = first_difference(&state_with_session(9), &state_with_session(8)).unwrap();
        assert_eq!(
            (&*found.record, &*found.first, &*found.second, found.records),
            ("session 0x100000000000001", "timeout 9", "timeout 8", 1)
        );

        let found = first_difference(&Machine::new(), &state_with_session(8)).unwrap();
        assert_eq!((&*found.first, &*found.second), ("missing", "exists"));
        // The session, and the global record with its zxid.
        assert_eq!(found.records, 2);
    }

    #[test]
    fn different_feature_levels_are_named() {
        let mut raised = Machine::new();
        let to = FeatureLevel::FIRST.next().unwrap();
        raised.apply(&Command {
            time: 0,
            flags: EntryFlags::default(),
            action: Action::RaiseFeatureLevel { to },
        });

        let found = first_difference(&Machine::new(), &raised).unwrap();
        assert_eq!((&*found.first, &*found.second), ("feature level 0", "feature level 1"));
    }
}
