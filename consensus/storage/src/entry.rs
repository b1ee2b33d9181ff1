//! Encodes proposals as log entries, and decodes entries into commands.
//!
//! Each change of the state has three forms:
//!
//! 1. A [`Proposal`] is what a member wants to append for one of its clients.
//! 2. A *transaction* is the protobuf encoding of a proposal, or of a decision of the leader, such
//!    as an expiry. It is encoded once, by the member that proposes it. The leader copies it unread
//!    into a *batch*, which is one log entry with a timestamp.
//! 3. A [`Command`] is a decoded transaction. Every member decodes the batch when it applies it.
//!
//! Several names in `proto/log.proto` differ from those in the code:
//!
//! | protobuf | meaning |
//! |---|---|
//! | `Act` | the [`Action`] of a transaction |
//! | `Home` | the client connection of a session |
//! | `Reap` | the removal of an expired container or TTL znode |
//! | `Name`, `Ensemble` | the cluster id, and the member list |
//! | `WatchNote`, `armed` | a change of a watch, and whether it is set or removed |
//! | `rules`, `mark` | the [`EntryFlags`] and the digest marker of a batch |
//! | `refusal` | the error code of a rejected reconfiguration, or 0 |

use std::num::NonZeroU64;

use bytes::{Bytes, BytesMut};
use machine::{
    Action, CLOCK_SET_BACK_MIN, ChangeId, Command, ConnectionId, EntryFlags, FeatureLevel, Millis, Operation,
    Reconfiguration, WatchChange, WatchKind,
};
use prost::Message;
use proto::jute::request::read_write;
use proto::log::{self, transaction};
use proto::{Attachment, ClusterId, Code, Id, MemberId, OpCode, Seq, SessionId, Text, ZnodePath, Zxid};

use runtime::Fault;

/// A request of one of this member's clients to the log. It becomes a `machine::Action`. The body
/// of a write holds the client's own bytes, which are carried unchanged and parsed at apply.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the fields are those of `machine::Action`")]
pub enum Proposal {
    Open {
        connection: ConnectionId,
        password: [u8; 16],
        timeout_ms: u32,
        address: Text,
    },
    Attach {
        connection: ConnectionId,
        session: SessionId,
        password: Bytes,
        timeout_ms: u32,
        seen: Zxid,
        address: Text,
    },
    Write {
        session: SessionId,
        attachment: Attachment,
        seq: Seq,
        identities: Vec<Id>,
        op: OpCode,
        body: Bytes,
    },
    UpdateWatches {
        session: SessionId,
        attachment: Attachment,
        number: u64,
        changes: Vec<WatchChange>,
        seen: Zxid,
    },
    ConfirmEvents {
        id: u64,
        received: Vec<(SessionId, Zxid)>,
        sent: Vec<(SessionId, ChangeId)>,
    },
    ExpireSession {
        session: SessionId,
        attachment: Attachment,
    },
}

/// Encodes a proposal as a transaction.
pub fn encode(proposal: Proposal) -> Bytes {
    encode_transaction(match proposal {
        Proposal::Open { connection, password, timeout_ms, address } => transaction::Act::Open(log::Open {
            home: Some(encode_connection(connection)),
            password: Bytes::copy_from_slice(&password),
            timeout_ms,
            address: address.into(),
        }),
        Proposal::Attach { connection, session, password, timeout_ms, seen, address } => {
            transaction::Act::Attach(log::Attach {
                home: Some(encode_connection(connection)),
                session: session.to_wire(),
                password,
                timeout_ms,
                seen: seen.get(),
                address: address.into(),
            })
        }
        Proposal::Write { session, attachment, seq, identities, op, body } => {
            transaction::Act::Write(log::Write {
                session: session.to_wire(),
                attachment: attachment.get(),
                seq: seq.get(),
                identities: identities.into_iter().map(encode_identity).collect(),
                op: op.to_wire(),
                body,
            })
        }
        Proposal::ConfirmEvents { id, received, sent } => {
            let (sessions, zxids) =
                received.iter().map(|(session, zxid)| (session.to_wire(), zxid.get())).unzip();
            let sent = sent.into_iter().map(encode_sent_deletions).collect();
            transaction::Act::ConfirmEvents(log::ConfirmEvents { id, sessions, zxids, sent })
        }
        Proposal::ExpireSession { session, attachment } => return encode_expiry(session, attachment),
        Proposal::UpdateWatches { session, attachment, number, changes, seen } => {
            transaction::Act::Watch(log::Watch {
                session: session.to_wire(),
                attachment: attachment.get(),
                number,
                notes: changes.into_iter().map(encode_watch_change).collect(),
                seen: seen.get(),
            })
        }
    })
}

/// Encodes the expiry of a session.
pub fn encode_expiry(session: SessionId, attachment: Attachment) -> Bytes {
    let session = session.to_wire();
    let attachment = attachment.get();
    encode_transaction(transaction::Act::Expire(log::Expire { session, attachment }))
}

/// Encodes an entry that sets the replicated clock back, to an hour before `wall`. The replicated
/// clock ignores smaller steps back.
///
/// Only transactions move that clock, so the entry has one without any other effect: the expiry of
/// a session that cannot exist.
pub fn encode_clock_reset(wall: Millis) -> Bytes {
    let no_effect = encode_expiry(SessionId::NONE, Attachment::new(0));
    encode_batch(wall - CLOCK_SET_BACK_MIN, EntryFlags::default(), vec![no_effect])
}

/// Whether this is the command of [`encode_clock_reset`], whose timestamp is not a real time.
pub fn is_clock_reset(command: &Command) -> bool {
    matches!(command.action, Action::ExpireSession { session: SessionId::NONE, .. })
}

/// Encodes the member list for `/zookeeper/config`.
pub fn encode_member_list(lines: &[String]) -> Bytes {
    encode_transaction(transaction::Act::Ensemble(log::Ensemble { lines: lines.to_vec() }))
}

/// Encodes the cluster id.
pub fn encode_cluster_id(cluster: ClusterId) -> Bytes {
    encode_transaction(transaction::Act::Name(log::Name { cluster: cluster.get() }))
}

/// Returns the cluster id that an entry assigns, if it assigns one.
pub(crate) fn cluster_id_in(batch: &Bytes) -> Option<ClusterId> {
    decode(batch).ok()?.into_iter().find_map(|command| match command.action {
        Action::SetClusterId { cluster } => Some(cluster),
        _ => None,
    })
}

/// Encodes the outcome of the reconfiguration that a session has requested. A rejection has one
/// error code, because released builds stop on any other.
pub fn encode_reconfig_result(request: &Reconfiguration, is_rejected: bool) -> Bytes {
    encode_transaction(transaction::Act::Reconfigured(log::Reconfigured {
        session: request.session.to_wire(),
        attachment: request.attachment.get(),
        seq: request.seq.get(),
        refusal: if is_rejected { Code::NewConfigNoQuorum as i32 } else { 0 },
    }))
}

/// Encodes the removal of a container or TTL znode that seems to have expired.
pub fn encode_znode_expiry(path: &ZnodePath, never_used_ms: Millis) -> Bytes {
    encode_transaction(transaction::Act::Reap(log::Reap { path: path.to_string(), never_used_ms }))
}

/// Encodes the raise of the feature level.
pub fn encode_feature_level(to: FeatureLevel) -> Bytes {
    encode_transaction(transaction::Act::RaiseFeatureLevel(log::RaiseFeatureLevel { to: to.number() }))
}

/// Encodes a batch of transactions as one entry, with the leader's timestamp and flags.
pub fn encode_batch(time: Millis, flags: EntryFlags, transactions: Vec<Bytes>) -> Bytes {
    log::Batch { time_ms: time, transactions, rules: flags.bits(), ..log::Batch::default() }
        .encode_to_vec()
        .into()
}

/// Encodes a digest marker: an entry that changes nothing, at which every member computes the
/// digest of its state.
pub fn encode_digest_marker(time: Millis, marker: NonZeroU64) -> Bytes {
    log::Batch { time_ms: time, mark: marker.get(), ..log::Batch::default() }.encode_to_vec().into()
}

/// Encodes the result of a comparison of the digests: an entry that changes no state either.
pub fn encode_comparison(time: Millis, differing: Vec<MemberId>) -> Bytes {
    let comparison = Some(log::Comparison { differing: differing.into_iter().map(MemberId::get).collect() });
    log::Batch { time_ms: time, comparison, ..log::Batch::default() }.encode_to_vec().into()
}

/// The contents of an entry.
pub struct DecodedBatch {
    /// The commands, in the order of the log.
    pub commands: Vec<Command>,
    /// The id of the marker, if this entry is one of [`encode_digest_marker`].
    pub digest_marker: Option<NonZeroU64>,
    /// The result, if this entry is one of [`encode_comparison`].
    pub comparison: Option<log::Comparison>,
}

/// Decodes the commands of an entry.
///
/// # Errors
/// A [`Fault`] if the entry is damaged or was written by a later release. In both cases this member
/// cannot know how the others apply it.
pub fn decode(batch: &Bytes) -> Result<Vec<Command>, Fault> {
    decode_batch(batch).map(|decoded| decoded.commands)
}

/// Like [`decode`], and also returns the parts that the state machine does not see.
///
/// # Errors
/// As [`decode`].
pub fn decode_batch(batch: &Bytes) -> Result<DecodedBatch, Fault> {
    let batch = log::Batch::decode(batch.clone()).map_err(|error| decode_error(&error.to_string()))?;
    let time = batch.time_ms;
    let flags = EntryFlags::from_bits(batch.rules).ok_or_else(|| decode_error("an unknown entry flag"))?;

    // A loop, because `collect` into a `Result` cannot reserve the capacity.
    let mut commands = Vec::with_capacity(batch.transactions.len());
    for bytes in batch.transactions {
        commands.push(Command { time, flags, action: decode_action(bytes)? });
    }

    Ok(DecodedBatch { commands, digest_marker: NonZeroU64::new(batch.mark), comparison: batch.comparison })
}

/// Decodes one transaction.
pub fn decode_action(bytes: Bytes) -> Result<Action, Fault> {
    let transaction = log::Transaction::decode(bytes).map_err(|error| decode_error(&error.to_string()))?;
    Ok(match transaction.act.ok_or_else(|| decode_error("an unknown kind of transaction"))? {
        transaction::Act::Open(open) => Action::Open {
            connection: decode_connection(open.home)?,
            password: open
                .password
                .as_ref()
                .try_into()
                .map_err(|_| decode_error("a password of the wrong length"))?,
            timeout_ms: open.timeout_ms,
            address: open.address.into(),
        },
        transaction::Act::Attach(attach) => Action::Attach {
            connection: decode_connection(attach.home)?,
            session: SessionId::from_wire(attach.session),
            password: Bytes::copy_from_slice(&attach.password),
            timeout_ms: attach.timeout_ms,
            seen: Zxid::new(attach.seen),
            address: attach.address.into(),
        },
        transaction::Act::Write(write) => Action::Write {
            session: SessionId::from_wire(write.session),
            attachment: Attachment::new(write.attachment),
            seq: Seq::new(write.seq),
            identities: write.identities.into_iter().map(|id| Id::new(id.scheme, id.id)).collect(),
            operation: decode_operation(write.op, write.body)?,
        },
        transaction::Act::Expire(expire) => Action::ExpireSession {
            session: SessionId::from_wire(expire.session),
            attachment: Attachment::new(expire.attachment),
        },
        transaction::Act::Ensemble(ensemble) => {
            Action::SetMemberList { lines: ensemble.lines.into_iter().map(Text::from).collect() }
        }
        transaction::Act::Name(name) => Action::SetClusterId {
            cluster: ClusterId::new(name.cluster).ok_or_else(|| decode_error("an invalid cluster id"))?,
        },
        transaction::Act::Reconfigured(result) => Action::FinishReconfig {
            session: SessionId::from_wire(result.session),
            attachment: Attachment::new(result.attachment),
            seq: Seq::new(result.seq),
            error: decode_reconfig_error(result.refusal)?,
        },
        transaction::Act::Reap(reap) => Action::ExpireZnode {
            path: ZnodePath::parse(&reap.path).map_err(|_| decode_error("the removal of an invalid path"))?,
            never_used_ms: reap.never_used_ms,
        },
        transaction::Act::RaiseFeatureLevel(raise) => Action::RaiseFeatureLevel {
            to: FeatureLevel::from_number(raise.to).ok_or_else(|| too_new(raise.to))?,
        },
        transaction::Act::ConfirmEvents(log::ConfirmEvents { id, sessions, zxids, sent }) => {
            let sessions = sessions.into_iter().map(SessionId::from_wire);
            let received = sessions.zip(zxids.into_iter().map(Zxid::new)).collect();
            Action::ConfirmEvents {
                id,
                received,
                sent: sent.into_iter().map(decode_sent_deletions).collect(),
            }
        }
        transaction::Act::Watch(watch) => Action::UpdateWatches {
            session: SessionId::from_wire(watch.session),
            attachment: Attachment::new(watch.attachment),
            number: watch.number,
            changes: watch.notes.iter().map(decode_watch_change).collect::<Result<_, Fault>>()?,
            seen: Zxid::new(watch.seen),
        },
    })
}

/// Parses the body of a write. An invalid body is the client's error and no fault, so it yields an
/// operation without a `write`.
///
/// The path and the data of the operation share the buffer of the whole entry. So the state machine
/// copies what it keeps. Otherwise one small znode would keep a megabyte of other transactions in
/// memory.
fn decode_operation(op: i32, body: Bytes) -> Result<Operation, Fault> {
    let op = OpCode::from_any_dialect(op).ok_or_else(|| decode_error("an unknown operation"))?;
    Ok(Operation { op, write: read_write(op, body).ok() })
}

fn decode_reconfig_error(error: i32) -> Result<Option<Code>, Fault> {
    match error {
        0 => Ok(None),
        number if number == Code::NewConfigNoQuorum as i32 => Ok(Some(Code::NewConfigNoQuorum)),
        _ => Err(decode_error("an unknown reconfiguration error")),
    }
}

fn encode_transaction(act: transaction::Act) -> Bytes {
    let transaction = log::Transaction { act: Some(act) };
    let mut bytes = BytesMut::with_capacity(transaction.encoded_len());
    // Encoding fails only if the buffer is full, and a `BytesMut` grows.
    let _ = transaction.encode(&mut bytes);
    bytes.freeze()
}

fn encode_connection(connection: ConnectionId) -> log::Home {
    log::Home { member: connection.member.get(), boot: connection.boot, connection: connection.number }
}

fn decode_connection(connection: Option<log::Home>) -> Result<ConnectionId, Fault> {
    let connection = connection.ok_or_else(|| decode_error("an act without its client connection"))?;
    Ok(ConnectionId {
        member: MemberId::new(connection.member),
        boot: connection.boot,
        number: connection.connection,
    })
}

fn encode_identity(id: Id) -> log::Identity {
    log::Identity { scheme: id.scheme.into(), id: id.id.into() }
}

fn encode_sent_deletions((session, change): (SessionId, ChangeId)) -> log::SentDeletions {
    log::SentDeletions { session: session.to_wire(), zxid: change.zxid.get(), ordinal: change.ordinal }
}

fn decode_sent_deletions(sent: log::SentDeletions) -> (SessionId, ChangeId) {
    (SessionId::from_wire(sent.session), ChangeId { zxid: Zxid::new(sent.zxid), ordinal: sent.ordinal })
}

fn encode_watch_change(change: WatchChange) -> log::WatchNote {
    let WatchChange { path, kind, zxid, is_set } = change;
    log::WatchNote { path: path.to_string(), kind: kind as u32, zxid: zxid.get(), armed: is_set }
}

fn decode_watch_change(note: &log::WatchNote) -> Result<WatchChange, Fault> {
    Ok(WatchChange {
        path: ZnodePath::parse(&note.path).map_err(|_| decode_error("a watch on an invalid path"))?,
        kind: WatchKind::from_number(note.kind).ok_or_else(|| decode_error("an unknown kind of watch"))?,
        zxid: Zxid::new(note.zxid),
        is_set: note.armed,
    })
}

/// The fault of a member whose build does not support the ensemble's feature level.
pub fn too_new(level: u32) -> Fault {
    Fault::Other(format!(
        "the ensemble has raised its feature level to {level}, but this version supports levels up to {}: \
         start a newer version",
        FeatureLevel::NEWEST
    ))
}

fn decode_error(reason: &str) -> Fault {
    Fault::Other(format!("decode log entry: {reason}"))
}

/// Counts the transactions in a log entry, and verifies that each can be decoded. For fuzz tests.
///
/// # Errors
/// A [`Fault`] if the entry or one of its transactions cannot be decoded.
#[doc(hidden)]
pub fn count_transactions(entry: &Bytes) -> Result<usize, Fault> {
    decode(entry).map(|commands| commands.len())
}

#[cfg(test)]
mod tests {
    use proto::Version;
    use proto::request::Write;

    use super::*;

    const CONNECTION: ConnectionId = ConnectionId { member: MemberId::new(3), boot: u64::MAX, number: 17 };
    const FLAGS: EntryFlags = EntryFlags::QUOTA_ENFORCED;

    fn round_trip(proposal: Proposal) -> Command {
        let batch = encode_batch(1_234, FLAGS, vec![encode(proposal)]);
        let mut commands = decode(&batch).unwrap();
        assert_eq!(commands.len(), 1);
        commands.remove(0)
    }

    fn delete(op: OpCode, body: &'static [u8]) -> Proposal {
        Proposal::Write {
            session: SessionId::from_wire(0x7f00_0000_0000_0001),
            attachment: Attachment::new(2),
            seq: Seq::new(9),
            identities: vec![Id::new("digest", "ann:xyz")],
            op,
            body: Bytes::from_static(body),
        }
    }

    #[test]
    fn open_survives_a_round_trip() {
        let command = round_trip(Proposal::Open {
            connection: CONNECTION,
            password: *b"0123456789abcdef",
            timeout_ms: 4_000,
            address: Text::from_static("10.0.0.1"),
        });
        let action = Action::Open {
            connection: CONNECTION,
            password: *b"0123456789abcdef",
            timeout_ms: 4_000,
            address: Text::from_static("10.0.0.1"),
        };
        assert_eq!(command, Command { time: 1_234, flags: FLAGS, action });
    }

    #[test]
    fn attach_accepts_a_password_of_any_length() {
        let session = SessionId::from_wire(5);
        let command = round_trip(Proposal::Attach {
            connection: CONNECTION,
            session,
            password: Bytes::from_static(b"xy"),
            timeout_ms: 1,
            seen: Zxid::new(7),
            address: Text::new(),
        });
        let action = Action::Attach {
            connection: CONNECTION,
            session,
            password: Bytes::from_static(b"xy"),
            timeout_ms: 1,
            seen: Zxid::new(7),
            address: Text::new(),
        };
        assert_eq!(command.action, action);
    }

    #[test]
    fn write_body_is_parsed_at_decode() {
        let command = round_trip(delete(OpCode::Delete, b"\0\0\0\x02/a\xff\xff\xff\xff"));
        let Action::Write { session, attachment, seq, identities, operation } = command.action else {
            panic!("not a write: {command:?}")
        };
        assert_eq!(session.to_wire(), 0x7f00_0000_0000_0001);
        assert_eq!((attachment.get(), seq.get()), (2, 9));
        assert_eq!(identities, [Id::new("digest", "ann:xyz")]);
        assert_eq!(operation.op, OpCode::Delete);
        let path = Text::from_static("/a");
        assert_eq!(operation.write, Some(Write::Delete { path, version: Version::ANY }));
    }

    /// The op codes are permanent, because logs contain them: 503 is ClickHouse Keeper's recursive
    /// removal, -14 is a multi from a client of Keeper, and 14 is ZooKeeper's multi.
    #[test]
    fn keepers_operations_are_valid_only_in_keepers_multi() {
        let multi =
            b"\0\0\x01\xf7\0\xff\xff\xff\xff\0\0\0\x02/a\0\0\0\x09\xff\xff\xff\xff\x01\xff\xff\xff\xff";
        let decode = |op, body| decode_operation(op, Bytes::from_static(body)).unwrap().write;
        let removal =
            Write::Keeper(proto::request::KeeperWrite::RemoveRecursive { path: "/a".into(), znodes_max: 9 });
        assert_eq!(decode(503, &multi[9..19]), Some(removal.clone()));
        assert_eq!(decode(-14, multi), Some(Write::Multi(vec![removal])));
        assert_eq!(decode(14, multi), None);
    }

    #[test]
    fn invalid_write_body_is_not_a_fault() {
        let command = round_trip(delete(OpCode::Delete, b"\0\0"));
        let Action::Write { operation, .. } = command.action else { panic!("not a write: {command:?}") };
        assert_eq!(operation, Operation { op: OpCode::Delete, write: None });
    }

    #[test]
    fn negative_op_code_survives_a_round_trip() {
        let command = round_trip(delete(OpCode::CloseSession, b""));
        let Action::Write { operation, .. } = command.action else { panic!("not a write: {command:?}") };
        assert_eq!(operation, Operation { op: OpCode::CloseSession, write: Some(Write::CloseSession) });
    }

    #[test]
    fn watch_update_survives_a_round_trip() {
        let changes: Vec<_> = WatchKind::ALL
            .into_iter()
            .enumerate()
            .map(|(n, kind)| WatchChange {
                path: ZnodePath::parse("/a").unwrap(),
                kind,
                zxid: Zxid::new(n as u64),
                is_set: n % 2 == 0,
            })
            .collect();
        let session = SessionId::from_wire(-1);
        let attachment = Attachment::new(2);
        let number = 3;
        let seen = Zxid::new(4);
        let command = round_trip(Proposal::UpdateWatches {
            session,
            attachment,
            number,
            changes: changes.clone(),
            seen,
        });
        assert_eq!(command.action, Action::UpdateWatches { session, attachment, number, changes, seen });
    }

    #[test]
    fn member_list_survives_a_round_trip() {
        let lines = ["server.1=a:1:2:participant".to_owned(), "server.2=b:1:2:participant".to_owned()];
        let commands =
            decode(&encode_batch(1, EntryFlags::default(), vec![encode_member_list(&lines)])).unwrap();
        assert_eq!(commands[0].action, Action::SetMemberList { lines: lines.map(Text::from).to_vec() });
    }

    #[test]
    fn cluster_id_survives_a_round_trip() {
        let cluster = ClusterId::new(0x0123_4567_89ab_cdef).unwrap();
        let batch = encode_batch(1, FLAGS, vec![encode_member_list(&[]), encode_cluster_id(cluster)]);
        assert_eq!(decode(&batch).unwrap()[1].action, Action::SetClusterId { cluster });
        assert_eq!(cluster_id_in(&batch), Some(cluster));
        assert_eq!(cluster_id_in(&encode_batch(1, FLAGS, vec![encode_member_list(&[])])), None);

        let zero_id = encode_transaction(transaction::Act::Name(log::Name { cluster: 0 }));
        assert!(decode(&encode_batch(1, FLAGS, vec![zero_id])).is_err());
    }

    #[test]
    fn reconfig_result_survives_a_round_trip() {
        let session = SessionId::from_wire(-5);
        let attachment = Attachment::new(2);
        let seq = Seq::new(3);
        let request = Reconfiguration { session, attachment, seq, lines: Vec::new() };
        for error in [None, Some(Code::NewConfigNoQuorum)] {
            let batch = encode_batch(1, FLAGS, vec![encode_reconfig_result(&request, error.is_some())]);
            let action = Action::FinishReconfig { session, attachment, seq, error };
            assert_eq!(decode(&batch).unwrap(), [Command { time: 1, flags: FLAGS, action }]);
        }

        let unknown = log::Reconfigured { refusal: -4, ..Default::default() };
        let transaction = encode_transaction(transaction::Act::Reconfigured(unknown));
        assert!(decode(&encode_batch(1, FLAGS, vec![transaction])).is_err());
    }

    #[test]
    fn znode_expiry_survives_a_round_trip() {
        let path = ZnodePath::parse("/a/b").unwrap();
        let batch = encode_batch(1, FLAGS, vec![encode_znode_expiry(&path, 9)]);
        let action = Action::ExpireZnode { path, never_used_ms: 9 };
        assert_eq!(decode(&batch).unwrap(), [Command { time: 1, flags: FLAGS, action }]);
    }

    #[test]
    fn batch_keeps_the_order_of_its_transactions() {
        let expiries = (1..=3).map(|n| encode_expiry(SessionId::from_wire(n), Attachment::new(7))).collect();
        let commands = decode(&encode_batch(-1, FLAGS, expiries)).unwrap();
        let expected = (1..=3).map(|n| Command {
            time: -1,
            flags: FLAGS,
            action: Action::ExpireSession {
                session: SessionId::from_wire(n),
                attachment: Attachment::new(7),
            },
        });
        assert_eq!(commands, expected.collect::<Vec<_>>());
    }

    #[test]
    fn undecodable_entry_is_a_fault() {
        let cut_short = encode_batch(1, FLAGS, vec![encode(delete(OpCode::Delete, b""))]);
        assert!(decode(&cut_short.slice(..cut_short.len() - 1)).is_err());
        assert!(
            decode(&encode_batch(1, FLAGS, vec![Bytes::new()])).is_err(),
            "a transaction without content"
        );

        let unknown =
            encode_transaction(transaction::Act::Write(log::Write { op: 9_999, ..Default::default() }));
        assert!(decode(&encode_batch(1, FLAGS, vec![unknown])).is_err(), "an operation of a later release");

        let note = |path: &str, kind| log::WatchNote { path: path.to_owned(), kind, zxid: 1, armed: true };
        let invalid_path = transaction::Act::Reap(log::Reap { path: "a".to_owned(), never_used_ms: 0 });
        assert!(decode(&encode_batch(1, FLAGS, vec![encode_transaction(invalid_path)])).is_err());
        for note in [note("/a", 0), note("/a", 6), note("a", 1)] {
            let watch = log::Watch { notes: vec![note], ..Default::default() };
            assert!(
                decode(&encode_batch(1, FLAGS, vec![encode_transaction(transaction::Act::Watch(watch))]))
                    .is_err()
            );
        }

        let short = encode_transaction(transaction::Act::Open(log::Open {
            home: Some(log::Home::default()),
            password: Bytes::from_static(b"short"),
            ..Default::default()
        }));
        assert!(decode(&encode_batch(1, FLAGS, vec![short])).is_err(), "a password of the wrong length");

        let unknown_flag = log::Batch { rules: 1 << 31, ..Default::default() }.encode_to_vec();
        assert!(decode(&unknown_flag.into()).is_err(), "a rule of a later release");
    }

    /// Field numbers are permanent, because entries are on disk. These are the bytes of a released
    /// version.
    #[test]
    fn entry_bytes_match_the_released_format() {
        let session = SessionId::from_wire(0x0102_0304_0506_0708);
        let batch = encode_batch(1, FLAGS, vec![encode_expiry(session, Attachment::new(2))]);
        assert_eq!(
            batch.as_ref(),
            [0x08, 1, 0x12, 13, 0x22, 11, 0x09, 8, 7, 6, 5, 4, 3, 2, 1, 0x10, 2, 0x18, 1],
            "batch{{time, transaction{{expire{{session, attachment}}}}, rules}}"
        );
    }
}
