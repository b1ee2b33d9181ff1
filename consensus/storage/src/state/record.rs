//! Encodes and decodes the records of the state.
//!
//! Each [`Record`] is stored as a message of `proto/state.proto`. Some names there differ from
//! those in the code:
//!
//! | protobuf | meaning |
//! |---|---|
//! | `World` | the global record |
//! | `forgotten` | the newest transaction that has left the history of changes |
//! | `home_*` | the connection of a session |
//! | `arrivals` | the last zxid that the client had seen at each reconnect |
//! | `reported` | the number of the session's last watch update |
//! | `open` | the ACL is `world:anyone` with all permissions |
//! | `armed`, `spent` | the zxids at which a watch was set and at which it fired |

use std::sync::LazyLock;

use bytes::Bytes;
use machine::ConnectionId;
use machine::{
    ArmedWatch, ChangeId, FeatureLevel, FiredEvent, GlobalsRecord, Reconfiguration, Record, RecordKey,
    Session, UpdateId, WatchKind, WatchRecord, WatchTombstone, ZnodeKind, ZnodeRecord,
};
use prost::Message;
use proto::state;
use proto::{
    Acl, ArcSlice, Attachment, ClusterId, EventKind, MemberId, Permissions, Seq, SessionId, Text, Zxid,
};

use super::acl::{decode_acl, encode_acl};
use super::{deletions_codec, history_codec};

/// Instructions to the operator for a damaged state.
pub(super) const RECOVERY_HINT: &str = "If the other members have a quorum, run `corral recover` with this member's \
     configuration, and start it again: it receives a snapshot. Otherwise put the files back, or see docs/repair/disaster-recovery.md";

/// The ACL of most znodes.
static OPEN_ACL: LazyLock<ArcSlice<Acl>> = LazyLock::new(|| [Acl::open()].into());

/// Encodes the value of a record.
pub(super) fn encode(record: &Record) -> Vec<u8> {
    match record {
        Record::Globals(globals) => {
            let pruned_to = globals.pruned_to.get();
            let cluster = globals.cluster.map_or(0, ClusterId::get);
            let feature_level = globals.feature_level.number();
            state::World {
                last_zxid: globals.last_zxid.get(),
                now: globals.now,
                forgotten: pruned_to,
                cluster,
                feature_level,
            }
            .encode_to_vec()
        }
        Record::Session(session) => state::Session {
            password: Bytes::copy_from_slice(&session.password),
            timeout_ms: session.timeout_ms,
            attachment: session.attachment.get(),
            next_seq: session.next_seq.get(),
            home_member: session.connection.member.get(),
            home_boot: session.connection.boot,
            home_connection: session.connection.number,
            address: session.address.to_string(),
            arrivals: session.seen_at_reconnect.iter().map(|seen| seen.get()).collect(),
            received: session.received.get(),
            reported: session.last_watch_update,
            sent_zxid: session.sent_until.zxid.get(),
            sent_ordinal: session.sent_until.ordinal,
        }
        .encode_to_vec(),
        Record::Znode(znode) => {
            let open = is_open(&znode.acl);
            state::Znode {
                data: znode.data.clone().map(Bytes::from_owner),
                open,
                acl: if open { Vec::new() } else { znode.acl.iter().map(encode_acl).collect() },
                czxid: znode.czxid.get(),
                mzxid: znode.mzxid.get(),
                pzxid: znode.pzxid.get(),
                ctime: znode.ctime,
                mtime: znode.mtime,
                version: znode.version,
                aversion: znode.aversion,
                created: znode.children_created,
                owner: znode.kind.owner().map(SessionId::to_wire),
                container: znode.kind == ZnodeKind::Container,
                ttl_ms: if let ZnodeKind::Ttl(ttl) = znode.kind { ttl } else { 0 },
            }
            .encode_to_vec()
        }
        Record::History(history) => history_codec::encode(history).encode_to_vec(),
        Record::Deletions(record) => deletions_codec::encode(record).encode_to_vec(),
        Record::Watch(record) => {
            let watches = record.watches.iter().map(encode_watch).collect();
            let tombstones = record.tombstones.iter().map(encode_tombstone).collect();
            state::Watch { watches, removed: tombstones }.encode_to_vec()
        }
        Record::Reconfiguration(record) => state::Reconfiguration {
            session: record.session.to_wire(),
            attachment: record.attachment.get(),
            seq: record.seq.get(),
            lines: record.lines.iter().map(Text::to_string).collect(),
        }
        .encode_to_vec(),
    }
}

/// Decodes the value of the record with this key.
///
/// # Errors
/// A description of the problem, if the value is invalid.
pub(super) fn decode(key: RecordKey, bytes: Bytes) -> Result<Record, String> {
    Ok(match key {
        RecordKey::Globals => {
            let globals = state::World::decode(bytes).map_err(|error| error.to_string())?;
            let pruned_to = Zxid::new(globals.forgotten);
            let cluster = ClusterId::new(globals.cluster);
            let last_zxid = Zxid::new(globals.last_zxid);
            let feature_level = FeatureLevel::from_number(globals.feature_level)
                .ok_or_else(|| format!("feature level {} needs a newer version", globals.feature_level))?;
            Record::Globals(GlobalsRecord { last_zxid, now: globals.now, pruned_to, cluster, feature_level })
        }
        RecordKey::Session(id) => {
            let session = state::Session::decode(bytes).map_err(|error| error.to_string())?;
            let password = session.password.as_ref().try_into().map_err(|_| "invalid password length")?;
            Record::Session(Session {
                id,
                password,
                timeout_ms: session.timeout_ms,
                attachment: Attachment::new(session.attachment),
                next_seq: Seq::new(session.next_seq),
                connection: ConnectionId {
                    member: MemberId::new(session.home_member),
                    boot: session.home_boot,
                    number: session.home_connection,
                },
                address: session.address.into(),
                seen_at_reconnect: session.arrivals.into_iter().map(Zxid::new).collect(),
                received: Zxid::new(session.received),
                sent_until: ChangeId { zxid: Zxid::new(session.sent_zxid), ordinal: session.sent_ordinal },
                last_watch_update: session.reported,
            })
        }
        RecordKey::Znode(path) => {
            let znode = state::Znode::decode(bytes).map_err(|error| error.to_string())?;
            let acl: ArcSlice<Acl> =
                if znode.open { OPEN_ACL.clone() } else { znode.acl.into_iter().map(decode_acl).collect() };
            Record::Znode(ZnodeRecord {
                path,
                data: znode.data.map(|data| ArcSlice::from(&*data)),
                acl,
                czxid: Zxid::new(znode.czxid),
                mzxid: Zxid::new(znode.mzxid),
                pzxid: Zxid::new(znode.pzxid),
                ctime: znode.ctime,
                mtime: znode.mtime,
                version: znode.version,
                aversion: znode.aversion,
                children_created: znode.created,
                kind: match (znode.owner, znode.container, znode.ttl_ms) {
                    (None, false, 0) => ZnodeKind::Persistent,
                    (Some(owner), false, 0) => ZnodeKind::Ephemeral(SessionId::from_wire(owner)),
                    (None, true, 0) => ZnodeKind::Container,
                    (None, false, ttl @ 1..) => ZnodeKind::Ttl(ttl),
                    _ => return Err("conflicting kinds of znode".to_owned()),
                },
            })
        }
        RecordKey::History(zxid) => {
            let history = state::History::decode(bytes).map_err(|error| error.to_string())?;
            Record::History(history_codec::decode(zxid, history)?)
        }
        RecordKey::Watch(session, path) => {
            let record = state::Watch::decode(bytes).map_err(|error| error.to_string())?;
            let watches = record.watches.iter().map(decode_watch).collect::<Result<_, _>>()?;
            let tombstones = record.removed.iter().map(decode_tombstone).collect::<Result<_, _>>()?;
            Record::Watch(WatchRecord { session, path, watches, tombstones })
        }
        RecordKey::Deletions(scope, number) => {
            let message = state::Deletions::decode(bytes).map_err(|error| error.to_string())?;
            Record::Deletions(deletions_codec::decode(scope, number, message)?)
        }
        RecordKey::WatchesOf(_) => return Err("a range of keys has no record".to_owned()),
        RecordKey::Reconfiguration => {
            let record = state::Reconfiguration::decode(bytes).map_err(|error| error.to_string())?;
            Record::Reconfiguration(Reconfiguration {
                session: SessionId::from_wire(record.session),
                attachment: Attachment::new(record.attachment),
                seq: Seq::new(record.seq),
                lines: record.lines.into_iter().map(Text::from).collect(),
            })
        }
    })
}

fn encode_watch(watch: &ArmedWatch) -> state::ArmedWatch {
    state::ArmedWatch {
        kind: watch.kind as u32,
        armed: watch.set_at.get(),
        spent: watch.fired.map_or(0, |fired| fired.zxid.get()),
        event: watch.fired.map_or(0, |fired| fired.kind.to_wire().unsigned_abs()),
        missed_deletion: watch.missed_deletion.map_or(0, Zxid::get),
    }
}

fn decode_watch(watch: &state::ArmedWatch) -> Result<ArmedWatch, String> {
    let kind = watch_kind(watch.kind)?;
    let fired = match (watch.spent, watch.event) {
        (0, _) => None,
        (zxid, event) => {
            let kinds =
                [EventKind::Created, EventKind::Deleted, EventKind::DataChanged, EventKind::ChildrenChanged];
            let kind = kinds.into_iter().find(|kind| kind.to_wire().unsigned_abs() == event);
            let kind = kind.ok_or_else(|| format!("unknown kind of event: {event}"))?;
            Some(FiredEvent { zxid: Zxid::new(zxid), kind })
        }
    };
    let missed_deletion = (watch.missed_deletion != 0).then(|| Zxid::new(watch.missed_deletion));
    Ok(ArmedWatch { kind, set_at: Zxid::new(watch.armed), fired, missed_deletion })
}

fn encode_tombstone(tombstone: &WatchTombstone) -> state::RemovedWatch {
    state::RemovedWatch {
        kind: tombstone.kind as u32,
        attachment: tombstone.by.attachment.get(),
        number: tombstone.by.number,
    }
}

fn decode_tombstone(removed: &state::RemovedWatch) -> Result<WatchTombstone, String> {
    let by = UpdateId { attachment: Attachment::new(removed.attachment), number: removed.number };
    Ok(WatchTombstone { kind: watch_kind(removed.kind)?, by })
}

fn watch_kind(number: u32) -> Result<WatchKind, String> {
    WatchKind::from_number(number).ok_or_else(|| format!("unknown kind of watch: {number}"))
}

/// Whether this is the open ACL. It compares in place, because this runs for every znode that is
/// written.
fn is_open(acl: &[Acl]) -> bool {
    let [only] = acl else { return false };
    only.permissions == Permissions::ALL && &*only.id.scheme == "world" && &*only.id.id == "anyone"
}

#[cfg(test)]
mod tests {
    use machine::{ChangeAcls, ChangeKind, HistoryChange, HistoryRecord};
    use proto::{Id, ZnodePath};

    use super::*;

    #[test]
    fn record_survives_a_round_trip() {
        let znode = ZnodeRecord {
            path: ZnodePath::parse("/a").unwrap(),
            data: None,
            acl: [Acl::open()].into(),
            czxid: Zxid::new(1),
            mzxid: Zxid::new(2),
            pzxid: Zxid::new(3),
            ctime: -4,
            mtime: 5,
            version: -6,
            aversion: 7,
            children_created: 8,
            kind: ZnodeKind::Persistent,
        };
        let read_only = Acl { permissions: Permissions::READ, id: Id::new("digest", "a:b") };
        let path = znode.path.clone();
        let acls = Some(Box::new(ChangeAcls { own: [read_only.clone()].into(), parent: [].into() }));
        let fired = Some(FiredEvent { zxid: Zxid::new(9), kind: EventKind::ChildrenChanged });
        for record in [
            Record::Globals(GlobalsRecord {
                last_zxid: Zxid::new(9),
                now: 10,
                pruned_to: Zxid::new(8),
                cluster: ClusterId::new(7),
                feature_level: FeatureLevel::NEWEST,
            }),
            Record::Watch(WatchRecord {
                session: SessionId::from_wire(11),
                path: path.clone(),
                watches: WatchKind::ALL
                    .map(|kind| ArmedWatch { kind, set_at: Zxid::new(8), fired, missed_deletion: None })
                    .into_iter()
                    .collect(),
                tombstones: Vec::new(),
            }),
            Record::Watch(WatchRecord {
                session: SessionId::from_wire(11),
                path: path.clone(),
                watches: [ArmedWatch {
                    kind: WatchKind::Persistent,
                    set_at: Zxid::ZERO,
                    fired: None,
                    missed_deletion: Some(Zxid::new(3)),
                }]
                .into_iter()
                .collect(),
                tombstones: vec![WatchTombstone {
                    kind: WatchKind::Recursive,
                    by: UpdateId { attachment: Attachment::new(2), number: 3 },
                }],
            }),
            Record::History(HistoryRecord {
                zxid: Zxid::new(9),
                changes: vec![
                    HistoryChange { path: path.clone(), kind: ChangeKind::Created, acls: None },
                    HistoryChange { path: path.clone(), kind: ChangeKind::DataChanged, acls },
                    HistoryChange { path, kind: ChangeKind::Deleted, acls: None },
                ]
                .into(),
            }),
            Record::Znode(ZnodeRecord { data: Some([].into()), ..znode.clone() }),
            Record::Znode(ZnodeRecord { acl: [].into(), ..znode.clone() }),
            Record::Znode(ZnodeRecord {
                data: Some((*b"data").into()),
                acl: [Acl::open(), read_only].into(),
                kind: ZnodeKind::Ephemeral(SessionId::from_wire(0)),
                ..znode.clone()
            }),
            Record::Znode(ZnodeRecord { kind: ZnodeKind::Container, ..znode.clone() }),
            Record::Znode(ZnodeRecord { kind: ZnodeKind::Ttl(1), ..znode.clone() }),
            Record::Znode(znode),
            Record::Session(Session {
                id: SessionId::from_wire(11),
                password: [12; 16],
                timeout_ms: 13,
                attachment: Attachment::new(14),
                next_seq: Seq::new(15),
                connection: ConnectionId { member: MemberId::new(16), boot: u64::MAX, number: 17 },
                address: Text::from("10.0.0.1"),
                seen_at_reconnect: [18, 19].into_iter().map(Zxid::new).collect(),
                received: Zxid::new(20),
                sent_until: ChangeId { zxid: Zxid::new(23), ordinal: 2 },
                last_watch_update: 21,
            }),
        ] {
            assert_eq!(decode(record.key(), encode(&record).into()).unwrap(), record);
        }
    }
}
