//! Tests what connected clients receive when a snapshot replaces the replicated state.
use std::collections::VecDeque;

use machine::{Action, Command, ConnectionId, EntryFlags, Operation, WatchKind};
use proto::request::{Create, Write};
use proto::{Acl, MemberId, OpCode, Seq, SessionId, Text, Version, Zxid};

use super::*;
use crate::session::ConnectionSlot;
use crate::session::mailbox::{CloseReason, Delivery, Mailbox};

const ME: MemberId = MemberId::new(1);
const BOOT: u64 = 9;

/// The state machine and the apply listener of one member.
struct Fixture {
    machine: Machine,
    listener: ApplyListener,
    last_seq: u64,
}

impl Fixture {
    fn new() -> Self {
        let listener = ApplyListener {
            records_file: Default::default(),
            watches: Arc::default(),
            registry: Arc::new(Registry::new(ME, BOOT)),
            pinned_values: Arc::default(),
            recent_writers: Arc::default(),
            full_disks: Arc::default(),
            recorder: Arc::default(),
            audit: None,
            quota_log: QuotaLog::default(),
            stats: Arc::new(Stats::new(Default::default())),
            metrics: Arc::default(),
            slow_sync_threshold: Duration::from_millis(20),
            unreplicated_watch_log: LogLimiter::default(),
            slow_sync_log: LogLimiter::default(),
        };
        Self { machine: Machine::new(), listener, last_seq: 0 }
    }

    fn connect(&self) -> (Arc<Mailbox>, ConnectionSlot) {
        let mailbox = Arc::new(Mailbox::default());
        let slot = self.listener.registry.add_connection(mailbox.clone(), false);
        (mailbox, slot)
    }

    /// Applies an action, and notifies the apply listener.
    fn apply(&mut self, action: Action) -> Applied {
        let command = Command { time: 0, flags: EntryFlags::default(), action };
        let applied = self.machine.apply(&command);
        consensus::ApplyListener::applied(&self.listener, &self.machine, &command, &applied);
        applied
    }

    fn open(&mut self, connection: ConnectionId) -> SessionId {
        match self.apply(open(connection)).outcome {
            Outcome::Opened { session, .. } => session,
            other => panic!("the session was not opened: {other:?}"),
        }
    }

    fn write(&mut self, session: SessionId, write: Write) {
        self.last_seq += 1;
        self.apply(write_action(session, self.last_seq, write));
    }

    /// Replaces the state by a snapshot that contains these actions. The apply listener has not
    /// received them.
    fn replace(&mut self, actions: impl IntoIterator<Item = Action>) {
        let mut new = Machine::restore(self.machine.records()).expect("valid records");
        for action in actions {
            new.apply(&Command { time: 0, flags: EntryFlags::default(), action });
        }
        let old = std::mem::replace(&mut self.machine, new);
        consensus::ApplyListener::replaced(&self.listener, &old, &self.machine);
    }
}

fn open(connection: ConnectionId) -> Action {
    Action::Open { connection, password: [1; 16], timeout_ms: 4_000, address: Text::from_static("10.0.0.1") }
}

fn attach(connection: ConnectionId, session: SessionId) -> Action {
    let password = bytes::Bytes::from_static(&[1; 16]);
    let address = Text::from_static("10.0.0.1");
    Action::Attach { connection, session, password, timeout_ms: 4_000, seen: Zxid::ZERO, address }
}

fn write_action(session: SessionId, seq: u64, write: Write) -> Action {
    let operation = Operation { op: OpCode::Create, write: Some(write) };
    let attachment = Attachment::new(1);
    let seq = Seq::new(seq);
    Action::Write { session, attachment, seq, identities: Vec::new(), operation }
}

fn connection_of_another_member(connection: u64) -> ConnectionId {
    ConnectionId { member: MemberId::new(2), boot: 1, number: connection }
}

fn create(path: &'static str) -> Write {
    let path = Text::from_static(path);
    let acl = Some(vec![Acl::open()]);
    Write::Create(Create { path, data: None, acl, flags: 0, ttl: None, container: false, with_stat: false })
}

fn set(path: &'static str) -> Write {
    Write::SetData { path: Text::from_static(path), data: None, version: Version::ANY }
}

fn delete(path: &'static str) -> Write {
    Write::Delete { path: Text::from_static(path), version: Version::ANY }
}

fn take(mailbox: &Mailbox) -> (Vec<Delivery>, Option<CloseReason>) {
    let mut taken = VecDeque::new();
    let reason = mailbox.take(&mut taken);
    (taken.into(), reason)
}

/// Returns the zxid, type and path of each event. The zxid is -1 if it is unknown, and the types
/// are those of the protocol: 1 created, 2 deleted, 3 data changed, 4 children changed.
fn events(machine: &Machine, delivery: &Delivery) -> Vec<(i64, i32, String)> {
    let Delivery::MissedEvents(events) = delivery else { panic!("expected missed events, got {delivery:?}") };
    let mut found = Vec::new();
    events
        .replay
        .clone()
        .step(machine, usize::MAX, &mut |event| {
            found.push((
                event.id.map_or(-1, |id| id.zxid.to_wire()),
                event.kind.to_wire(),
                event.path.to_owned(),
            ));
        })
        .unwrap();
    found
}

#[test]
fn connected_clients_receive_events_that_a_snapshot_skipped() {
    let mut fixture = Fixture::new();
    let writer = fixture.open(connection_of_another_member(1));
    for path in ["/data", "/again", "/parent", "/quiet"] {
        fixture.write(writer, create(path));
    }

    let (mailbox, slot) = fixture.connect();
    let session = fixture.open(slot.id());
    take(&mailbox);
    let watcher = fixture.listener.watches.add_watcher(
        SessionId::NONE,
        mailbox.clone(),
        Text::from_static("10.0.0.1"),
        Arc::from([]),
    );
    for (path, kind) in [
        ("/data", WatchKind::Data),
        ("/again", WatchKind::Data),
        ("/quiet", WatchKind::Data),
        ("/short", WatchKind::Exist),
        ("/never", WatchKind::Exist),
        ("/parent", WatchKind::Child),
        ("/quiet", WatchKind::Child),
        ("/parent", WatchKind::Persistent),
        ("/parent", WatchKind::Recursive),
    ] {
        let mut watches = vec![(path.into(), kind)];
        watcher.register(&mut watches);
        assert_eq!(watches.len(), 1, "{path} {kind:?}");
    }
    take(&mailbox);

    let before = i64::try_from(fixture.machine.last_zxid().get()).unwrap();
    let missed = [
        set("/data"),
        set("/data"),
        delete("/again"),
        create("/again"),
        create("/short"),
        delete("/short"),
        create("/parent/one"),
    ];
    let first = fixture.last_seq + 1;
    fixture.replace((first..).zip(missed).map(|(seq, write)| write_action(writer, seq, write)));
    fixture.last_seq += 7;

    let (deliveries, reason) = take(&mailbox);
    assert_eq!(reason, None);
    let expected = [
        (before + 1, 3, "/data"),
        (before + 3, 2, "/again"),
        (before + 5, 1, "/short"),
        (before + 7, 1, "/parent/one"),
        (before + 7, 4, "/parent"),
    ];
    assert_eq!(
        events(&fixture.machine, &deliveries[0]),
        expected.map(|(zxid, kind, path)| (zxid, kind, path.to_owned()))
    );
    let next_seq = fixture.machine.session(session).unwrap().next_seq;
    assert_eq!(deliveries[1..], [Delivery::SnapshotInstalled { next_seq }]);

    // Triggered one-shot watches are gone, and the others remain.
    for write in [set("/data"), set("/again"), create("/short"), set("/quiet"), create("/never")] {
        fixture.write(writer, write);
    }
    let (mut deliveries, _) = take(&mailbox);
    let [Delivery::Events(events)] = &mut deliveries[..] else { panic!("{deliveries:?}") };
    let [first, second] = events.make_contiguous() else { panic!("{events:?}") };
    assert!(first.frame.ends_with(b"/quiet") && second.frame.ends_with(b"/never"));
    // `/parent` in both tables, and the children of `/quiet`.
    assert_eq!(fixture.listener.watches.len(), 3);
}

#[test]
fn snapshot_updates_sessions_and_connect_requests() {
    let mut fixture = Fixture::new();
    let (staying_mailbox, slot1) = fixture.connect();
    let (moving_mailbox, slot2) = fixture.connect();
    let (ending_mailbox, slot3) = fixture.connect();

    let [staying, moving, ending] = [&slot1, &slot2, &slot3].map(|slot| fixture.open(slot.id()));
    for mailbox in [&staying_mailbox, &moving_mailbox, &ending_mailbox] {
        assert!(matches!(take(mailbox).0[..], [Delivery::Connected(_)]));
    }

    let (connecting_mailbox, slot4) = fixture.connect();
    let (waiting_mailbox, _slot5) = fixture.connect();
    let expire = Action::ExpireSession { session: ending, attachment: Attachment::new(1) };
    fixture.replace([
        write_action(staying, 1, create("/x")),
        attach(connection_of_another_member(2), moving),
        expire,
        open(slot4.id()),
    ]);

    assert_eq!(take(&staying_mailbox), (vec![Delivery::SnapshotInstalled { next_seq: Seq::new(2) }], None));
    assert_eq!(take(&moving_mailbox).1, Some(CloseReason::SessionMoved));
    assert_eq!(take(&ending_mailbox).1, Some(CloseReason::SessionExpired));
    let (deliveries, reason) = take(&connecting_mailbox);
    assert!(matches!(deliveries[0], Delivery::Connected(_)), "{deliveries:?}");
    assert_eq!(reason, None);
    assert_eq!(take(&waiting_mailbox), (vec![], None), "its connect request was not applied");
}

#[test]
fn late_watches_reach_the_present_connection_of_a_session() {
    let mut fixture = Fixture::new();
    let (mailbox, slot) = fixture.connect();
    let session = fixture.open(slot.id());
    take(&mailbox);

    let update = |attachment, number| Action::UpdateWatches {
        session,
        attachment: Attachment::new(attachment),
        number,
        changes: vec![machine::WatchChange {
            path: proto::ZnodePath::parse(&format!("/{number}")).unwrap(),
            kind: WatchKind::Exist,
            zxid: Zxid::new(1),
            is_set: true,
        }],
        seen: Zxid::ZERO,
    };

    fixture.apply(update(1, 1));
    let (_, notices) = mailbox.take_with_notices(&mut VecDeque::new());
    assert_eq!(notices, [crate::session::mailbox::WatchNotice::UpdateApplied(1)]);

    let (second, slot) = fixture.connect();
    fixture.apply(attach(slot.id(), session));
    take(&second);
    fixture.apply(update(1, 2));
    let (deliveries, _) = take(&second);
    let [Delivery::LateWatches(late)] = &deliveries[..] else {
        panic!("expected late watches, got {deliveries:?}")
    };
    assert_eq!(late.exist, [Text::from_static("/2")]);
    assert_eq!(take(&mailbox).0, [], "the session has moved");
}

#[test]
fn log_sync_is_slow_above_the_configured_threshold() {
    let listener = Fixture::new().listener;
    for (millis, slow) in [(1, 0), (20, 0), (21, 1), (2_000, 2)] {
        let took = Duration::from_millis(millis);
        consensus::ApplyListener::measured(&listener, Measurement::LogSynced { took, entries: 3 });
        assert_eq!(listener.stats.slow_syncs(), slow, "{millis} ms");
    }
}

#[test]
fn longest_apply_is_remembered() {
    let listener = Fixture::new().listener;
    for (millis, longest) in [(3, 3), (250, 250), (7, 250)] {
        let measured = Measurement::Applied { took: Duration::from_millis(millis), zxid: Zxid::ZERO };
        consensus::ApplyListener::measured(&listener, measured);
        let samples = listener.metrics.corral_samples();
        let sample =
            samples.iter().find(|sample| sample.name == "corral_longest_apply_ms").expect("a metric");
        assert_eq!(sample.value, node_telemetry::metrics::Value::Level(longest));
    }
}
