//! Checks that catch-up returns exactly the events that a client has missed.
//!
//! *Catch-up* computes the events for a client that reconnects. They come from the *history* of
//! recent changes, or are inferred from the tree if they are older.
//!
//! A seeded random workload of one session runs on a small tree, and the test keeps a complete log
//! of its changes. Now and then it asks for the events since some zxid, and compares them with the
//! log as far as the history reaches back. Of older events, each znode must get its last one.

use std::collections::{BTreeMap, BTreeSet};

use machine::{
    Action, Change, ChangeKind, Command, ConnectionId, DeliveredEvents, EntryFlags, EventSearch,
    FeatureLevel, HistoryLimits, Identities, Machine, Operation, Outcome, Recipient, WatchChange, WatchKind,
};
use proto::path::ancestors;
use proto::request::{Create, SetWatches, Write};
use proto::{
    Acl, Attachment, Event, EventKind, MemberId, OpCode, Permissions, Seq, SessionId, Text, Version,
    ZnodePath, Zxid,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::replay::{CatchUp, recipient, step};
use crate::scaled;

/// A history that spans several of its 64-change chunks, but less than the workload produces.
const HISTORY_LIMITS: HistoryLimits =
    HistoryLimits { changes: 700, bytes: u64::MAX, deletions_bytes: u64::MAX };

#[test]
fn catch_up_returns_exactly_the_missed_events() {
    for seed in 0..scaled(20) {
        let mut workload = RandomWorkload::new(seed);
        for step in 0..3_000 {
            workload.write();
            if step % 50 == 0 {
                workload.check_catch_up();
            }
            if step % 500 == 0 {
                workload.machine = Machine::restore(workload.machine.records()).expect("a complete state");
                workload.machine.set_history_limits(HISTORY_LIMITS);
            }
        }

        workload.machine.assert_invariants();
        assert!(
            workload.events_missed > 1_000 && workload.watches_waiting > 100,
            "too little variety: {} events missed, {} watches waiting",
            workload.events_missed,
            workload.watches_waiting
        );
    }
}

/// Replicated watches receive the same events, however late and however often they were reported,
/// as far as the history reaches back.
#[test]
fn replicated_watches_receive_all_missed_events() {
    for seed in 0..20 {
        let mut workload = RandomWorkload::new(seed);
        let mut missed_events = 0;
        for step in 0..1_500 {
            workload.write();
            if step % 3 == 0 {
                workload.watch();
            }
            if step % 40 == 0 {
                missed_events += workload.reconnect();
            }
            if step % 300 == 0 {
                workload.machine = Machine::restore(workload.machine.records()).expect("a complete state");
                workload.machine.set_history_limits(HISTORY_LIMITS);
            }
        }

        workload.machine.assert_invariants();
        assert!(missed_events > 50, "too little variety: only {missed_events} events were missed");
    }
}

/// A multi may cause equal events, of which a one-shot watch receives only the first.
#[test]
fn persistent_watch_in_a_later_list_receives_all_events_after_the_one_shot_event() {
    let root = vec![Text::from_static("/")];
    let mut equal_events = 0;
    for seed in 0..500 {
        let mut workload = RandomWorkload::new(seed);
        let none = SetWatches { relative_zxid: workload.machine.last_zxid(), ..SetWatches::default() };
        let writes = std::iter::repeat_with(|| workload.single_write());
        let creates = writes.filter(|write| matches!(write, Write::Create(_))).take(2).collect();
        workload.apply(Write::Multi(creates));

        let one_shot = SetWatches { child: root.clone(), ..none.clone() };
        let persistent = SetWatches { persistent: root.clone(), ..none };
        let all = CatchUp::of_list(
            &workload.machine,
            workload.recipient(),
            &persistent,
            &mut DeliveredEvents::default(),
        )
        .events;

        let mut delivered = DeliveredEvents::default();
        let received = [&one_shot, &persistent, &one_shot, &persistent].map(|watches| {
            CatchUp::of_list(&workload.machine, workload.recipient(), watches, &mut delivered).events
        });

        assert_eq!(received.concat(), all, "seed {seed}");
        equal_events += usize::from(all.len() == 2);
    }
    assert!(equal_events > 0, "no multi changed the children of the root twice");
}

/// The first creation uses the one-shot watch up, without an event.
#[test]
fn unreadable_event_does_not_hide_an_equal_readable_one() {
    let mut workload = RandomWorkload::new(0);
    let none = SetWatches { relative_zxid: workload.machine.last_zxid(), ..SetWatches::default() };
    let path = Text::from_static("/a");
    workload.apply(Write::Multi(vec![
        create(path.clone(), Acl { permissions: Permissions::WRITE, ..Acl::open() }),
        Write::Delete { path: path.clone(), version: Version::ANY },
        create(path.clone(), Acl::open()),
    ]));
    let one_shot = SetWatches { exist: vec![path.clone()], ..none.clone() };
    let persistent = SetWatches { persistent: vec![path], ..none };

    let mut delivered = DeliveredEvents::default();
    let received = [&one_shot, &persistent, &one_shot, &persistent].map(|watches| {
        CatchUp::of_list(&workload.machine, workload.recipient(), watches, &mut delivered).events.len()
    });

    assert_eq!(received, [0, 1, 0, 0]);
}

/// The history is tiny, and moves on between the steps of the replay.
#[test]
fn replay_invents_nothing_and_ends_with_the_last_event_of_each_znode() {
    let mut whole = 0;
    let mut lossy = 0;
    let mut inferred_deletions = 0;
    for seed in 0..scaled(3_000) {
        let mut workload = RandomWorkload::new(seed);
        workload.machine.set_history_limits(HistoryLimits { changes: 8 << (seed % 4), ..HISTORY_LIMITS });
        for to in (1..).map_while(FeatureLevel::from_number) {
            workload.machine.apply(&Command {
                time: 1,
                flags: EntryFlags::default(),
                action: Action::RaiseFeatureLevel { to },
            });
        }

        (0..40).for_each(|_| workload.write());
        let path = workload.path();
        let since = workload.machine.last_zxid();
        let kind = if workload.rng.random() { WatchKind::Persistent } else { WatchKind::Recursive };
        workload.unreported.push(WatchChange { path: path.clone(), kind, zxid: since, is_set: true });
        workload.update_watches();

        (0..150).for_each(|_| workload.write());
        let is_watched = |event: &Event| match kind {
            WatchKind::Persistent => event.path == path,
            _ => event.kind != EventKind::ChildrenChanged,
        };
        let expected = workload.events_since(since, &path, is_watched);
        let until = workload.machine.last_zxid();

        let mut delivered = DeliveredEvents::default();
        let mut search = EventSearch::new(&workload.machine, workload.recipient(), &mut delivered);
        search.add_replicated(&|_, _| Some(since));
        let mut replay = search.finish();
        let mut events = Vec::new();
        while !replay.is_finished() {
            events.extend(step(&mut replay, &workload.machine, 40).expect("no deletion is forgotten"));
            (0..seed % 3 * 8).for_each(|_| workload.write());
        }

        for event in &events {
            let is_same = |other: &Event| {
                (other.kind, &other.path) == (event.kind, &event.path)
                    && event.zxid.or(other.zxid) == other.zxid
            };
            assert!(expected.iter().any(is_same), "seed {seed}: {event:?} is invented");
        }
        assert!(events.iter().filter_map(|event| event.zxid).is_sorted(), "seed {seed}");

        let live = workload.events_since(until, &path, is_watched);
        let last_events = |missed: &[Event]| {
            let own = missed.iter().chain(&live).filter(|event| event.kind != EventKind::ChildrenChanged);
            BTreeMap::from_iter(own.map(|event| (event.path.clone(), event.kind == EventKind::Deleted)))
        };
        assert_eq!(last_events(&events), last_events(&expected), "seed {seed}: {events:?}, not {expected:?}");

        if replay.condensed_range().is_none() {
            assert_eq!(events, expected, "seed {seed}");
            whole += 1;
        } else {
            assert!(
                !expected.is_empty() || workload.machine.last_zxid() > until,
                "seed {seed}: nothing can be lost"
            );
            lossy += 1;
        }
        inferred_deletions +=
            events.iter().filter(|event| event.zxid.is_none() && event.kind == EventKind::Deleted).count();
    }
    assert!(
        whole.min(lossy) > scaled(300) && inferred_deletions > scaled(100) as usize,
        "{whole} {lossy} {inferred_deletions}"
    );
}

/// The history covers the list's zxid in some seeds, and the watch is replicated in some.
#[test]
fn list_with_a_stale_zxid_invents_nothing_and_loses_no_more_than_zookeeper() {
    let mut fired = 0;
    let mut waiting = 0;
    for seed in 0..scaled(4_000) {
        let mut workload = RandomWorkload::new(seed);
        workload.machine.set_history_limits(HistoryLimits { changes: 4 << (seed % 8), ..HISTORY_LIMITS });
        (0..100).for_each(|_| workload.write());
        workload.watch();
        (0..workload.rng.random_range(0..60)).for_each(|_| workload.write());

        let (path, kind, set_at) = workload.watches[0].clone();
        let since = Zxid::new(workload.rng.random_range(0..set_at.get()) * (seed % 3).min(1));
        let mut list = SetWatches { relative_zxid: since, ..SetWatches::default() };
        kind.list(&mut list).push(path.as_str().into());
        let events = CatchUp::of_client_list(&workload.machine, workload.recipient(), &list, set_at).events;

        let exists = workload.machine.contains(&path);
        let Some(event) = events.first() else {
            // ZooKeeper too misses a znode that has come and gone.
            let is_lost = workload.first_after(&path, kind, set_at).is_some();
            assert!(!is_lost || kind == WatchKind::Exist && !exists, "seed {seed}: the event is lost");
            waiting += 1;
            continue;
        };

        let has_happened = |kind, after| {
            !workload.events_since(after, &path, |other| other.path == path && other.kind == kind).is_empty()
        };
        let is_true = if matches!(event.kind, EventKind::Created | EventKind::Deleted) {
            has_happened(event.kind, set_at)
        } else {
            let may_be_recreated =
                has_happened(EventKind::Deleted, Zxid::ZERO) || since < workload.pruned_to();
            has_happened(event.kind, since) || may_be_recreated
        };
        assert!(is_true, "seed {seed}: {event:?} is invented");
        fired += 1;
    }
    assert!(fired.min(waiting) > scaled(500), "too little variety: {fired} fired, {waiting} waiting");
}

fn create(path: Text, acl: Acl) -> Write {
    let acl = Some(vec![acl]);
    Write::Create(Create { path, data: None, acl, flags: 0, ttl: None, container: false, with_stat: false })
}

/// One session that writes and watches at random, with a full record of what has happened.
struct RandomWorkload {
    rng: SmallRng,
    machine: Machine,
    session: SessionId,
    /// The number of the next write.
    seq: Seq,
    /// All changes so far, each with its transaction.
    log: Vec<(Zxid, Change)>,
    /// How many events the checked catch-ups have returned.
    events_missed: usize,
    /// How many one-shot watches they have left waiting.
    watches_waiting: usize,
    /// Every watch that the client has set, with the zxid of the answer.
    watches: Vec<(ZnodePath, WatchKind, Zxid)>,
    /// The watches that the next update will report.
    unreported: Vec<WatchChange>,
    /// The number of the last watch update.
    updates: u64,
}

impl RandomWorkload {
    fn new(seed: u64) -> Self {
        let mut machine = Machine::new();
        machine.set_history_limits(HISTORY_LIMITS);
        let connection = ConnectionId { member: MemberId::new(1), boot: 1, number: 1 };
        let address = Text::from_static("10.0.0.1");
        let open = Action::Open { connection, password: [9; 16], timeout_ms: 1_000, address };
        let Outcome::Opened { session, .. } =
            machine.apply(&Command { time: 1, flags: EntryFlags::default(), action: open }).outcome
        else {
            panic!("the session was not opened");
        };
        let rng = SmallRng::seed_from_u64(seed);
        let seq = Seq::new(1);
        Self {
            rng,
            machine,
            session,
            seq,
            log: Vec::new(),
            events_missed: 0,
            watches_waiting: 0,
            watches: Vec::new(),
            unreported: Vec::new(),
            updates: 0,
        }
    }

    fn recipient(&self) -> Recipient {
        recipient(self.session, Identities { address: &Text::from_static("10.0.0.1"), authenticated: &[] })
    }

    fn write(&mut self) {
        let write = match self.rng.random_range(0..6) {
            0 => Write::Multi((0..3).map(|_| self.single_write()).collect()),
            _ => self.single_write(),
        };
        self.apply(write);
    }

    fn apply(&mut self, write: Write) {
        let operation = Operation { op: OpCode::Multi, write: Some(write) };
        let session = self.session;
        let attachment = Attachment::new(1);
        let seq = self.seq;
        let action = Action::Write { session, attachment, seq, identities: Vec::new(), operation };
        let applied = self.machine.apply(&Command { time: 1, flags: EntryFlags::default(), action });
        self.seq = self.seq.next();
        self.log.extend(applied.changes.into_iter().map(|change| (applied.zxid, change)));
    }

    fn single_write(&mut self) -> Write {
        let path = self.path().as_str().into();
        let version = Version::ANY;
        match self.rng.random_range(0..5) {
            0..2 => create(path, Acl::open()),
            2..4 => Write::Delete { path, version },
            _ => Write::SetData { path, data: None, version },
        }
    }

    fn path(&mut self) -> ZnodePath {
        let depth = self.rng.random_range(1..4);
        let path: String = (0..depth).map(|_| format!("/{}", self.rng.random_range(0..3))).collect();
        ZnodePath::parse(&path).expect("a legal path")
    }

    /// Checks each kind of watch at some random paths, from a random past zxid.
    fn check_catch_up(&mut self) {
        let last = self.machine.last_zxid().get();
        let since = Zxid::new(last.saturating_sub(self.rng.random_range(0..900)));
        let paths: BTreeSet<ZnodePath> = (0..12).map(|_| self.path()).collect();
        for path in paths {
            let existed = self.existed(&path, since);
            let list = |wanted: bool| if wanted { vec![Text::from(path.as_str())] } else { Vec::new() };
            let none = SetWatches { relative_zxid: since, ..SetWatches::default() };
            // Each list, whether it receives the znode's own events, and whether those of children.
            let one_shots = [
                (SetWatches { data: list(existed), ..none.clone() }, true, false),
                (SetWatches { exist: list(!existed), ..none.clone() }, true, false),
                (SetWatches { child: list(existed), ..none.clone() }, false, true),
            ];

            for (watches, own, children) in one_shots {
                let is_set =
                    !(watches.data.is_empty() && watches.exist.is_empty() && watches.child.is_empty());
                let wanted: Vec<_> = self.events_since(since, &path, |event| {
                    let fires = match event.kind {
                        EventKind::ChildrenChanged => children,
                        EventKind::Deleted => own || children,
                        EventKind::Created | EventKind::DataChanged => own,
                    };
                    event.path == path && fires
                });
                let first: Vec<_> = wanted.into_iter().take(usize::from(is_set)).collect();
                self.check(&watches, &first);
            }

            let persistent = self.events_since(since, &path, |event| event.path == path);
            self.check(&SetWatches { persistent: list(true), ..none.clone() }, &persistent);
            let recursive = self.events_since(since, &path, |event| {
                let below = event.path == path || ancestors(&event.path).any(|above| above == &*path);
                below && event.kind != EventKind::ChildrenChanged
            });
            self.check(&SetWatches { recursive: list(true), ..none }, &recursive);
        }
    }

    /// Sets a watch as a read does. It is reported later, together with others, and sometimes
    /// twice.
    fn watch(&mut self) {
        let path = self.path();
        let zxid = self.machine.last_zxid();
        let kind = match (self.existed(&path, zxid), self.rng.random()) {
            (false, _) => WatchKind::Exist,
            (true, true) => WatchKind::Data,
            (true, false) => WatchKind::Child,
        };
        self.watches.push((path.clone(), kind, zxid));
        self.unreported.push(WatchChange { path, kind, zxid, is_set: true });
        if self.rng.random_ratio(1, 5) {
            self.update_watches();
        }
    }

    fn update_watches(&mut self) {
        let session = self.session;
        let attachment = Attachment::new(1);
        let changes = std::mem::take(&mut self.unreported);
        self.updates += 1;
        let action =
            Action::UpdateWatches { session, attachment, number: self.updates, changes, seen: Zxid::ZERO };
        for _ in 0..self.rng.random_range(1..3) {
            self.machine.apply(&Command { time: 1, flags: EntryFlags::default(), action: action.clone() });
        }
    }

    /// The client reconnects after it has seen some zxid. Returns the number of events that it had
    /// to receive.
    fn reconnect(&mut self) -> usize {
        self.update_watches();
        let last = self.machine.last_zxid().get();
        let seen = Zxid::new(last.saturating_sub(self.rng.random_range(0..300)));
        let CatchUp { events, waiting, .. } =
            CatchUp::of_session(&self.machine, self.recipient(), seen, &mut DeliveredEvents::default());
        assert!(events.is_sorted_by_key(|event| event.zxid), "{events:?}");

        let mut missed_events = 0;
        // Only the last answer that the client has received counts for each path and mode.
        for (path, kind, set_at) in self.watches.iter().filter(|(.., set_at)| *set_at <= seen) {
            let first = self.first_after(path, *kind, *set_at);
            let waiting_of_kind = match kind {
                WatchKind::Data => &waiting.data,
                WatchKind::Exist => &waiting.exist,
                WatchKind::Child => &waiting.child,
                other => unreachable!("the workload sets no {other:?} watch"),
            };
            let is_waiting = waiting_of_kind.iter().any(|listed| listed == path.as_str());
            match first {
                Some(event) if event.zxid > Some(seen) => {
                    assert!(
                        events.contains(&event),
                        "{event:?} is missing: watch set at {set_at}, client has seen {seen}: {events:?}"
                    );
                    missed_events += 1;
                }
                Some(_) => {}
                None => {
                    assert!(is_waiting, "{kind:?} watch at {path}, set at {set_at}, must still be waiting");
                }
            }
        }

        // In half of the cases, the client acknowledges what it has received.
        let action = Action::UpdateWatches {
            session: self.session,
            attachment: Attachment::new(1),
            number: self.updates + 1,
            changes: Vec::new(),
            seen,
        };
        if self.rng.random() {
            self.updates += 1;
            self.machine.apply(&Command { time: 1, flags: EntryFlags::default(), action });
            self.watches.retain(|(.., set_at)| *set_at >= seen);
        }
        missed_events
    }

    /// The event that fires a one-shot watch, according to the log.
    fn first_after(&self, path: &ZnodePath, kind: WatchKind, set_at: Zxid) -> Option<Event> {
        let hits = |event: &Event| match (kind, event.kind) {
            (WatchKind::Child, EventKind::ChildrenChanged | EventKind::Deleted) => event.path == *path,
            (WatchKind::Child, _) | (_, EventKind::ChildrenChanged) => false,
            _ => event.path == *path,
        };
        self.events_since(set_at, path, hits).into_iter().next()
    }

    /// Compares the catch-up of a list with `expected`, or only looks for invented events if the
    /// list is older than the history.
    fn check(&mut self, watches: &SetWatches, expected: &[Event]) {
        let CatchUp { events, waiting, .. } =
            CatchUp::of_client_list(&self.machine, self.recipient(), watches, watches.relative_zxid);
        self.events_missed += events.len();
        self.watches_waiting += waiting.data.len() + waiting.exist.len() + waiting.child.len();

        if watches.relative_zxid >= self.pruned_to() {
            assert_eq!(events, expected, "{watches:?}");
            return;
        }

        for event in &events {
            match event.zxid {
                Some(_) => assert!(self.events(event.zxid).contains(event), "{event:?} never happened"),
                // Below feature level 3, a deletion may be reported for a znode that never existed.
                None if event.kind == EventKind::Deleted => {}
                None => {
                    let mut past = self.log.iter().filter(|(zxid, _)| *zxid > watches.relative_zxid);
                    let touched = past.any(|(_, change)| {
                        change.path == event.path || change.path.parent() == Some(&event.path)
                    });
                    assert!(touched || !watches.exist.is_empty(), "{event:?} has no matching change");
                }
            }
        }
    }

    /// The newest transaction that the history lacks.
    fn pruned_to(&self) -> Zxid {
        let pruned_to = self.machine.records().find_map(|record| match record {
            machine::Record::Globals(globals) => Some(globals.pruned_to),
            _ => None,
        });
        pruned_to.expect("the state has its globals")
    }

    /// All changes after `since` that match `wanted`, in order.
    fn events_since(&self, since: Zxid, path: &ZnodePath, wanted: impl Fn(&Event) -> bool) -> Vec<Event> {
        let newer = self.log.iter().filter(|(zxid, _)| *zxid > since);
        let near = newer
            .filter(|(_, change)| change.path.starts_with(&**path) || change.path.parent() == Some(path));
        near.flat_map(|(zxid, change)| events_of(*zxid, change)).filter(|event| wanted(event)).collect()
    }

    fn events(&self, at: Option<Zxid>) -> Vec<Event> {
        let changes = self.log.iter().filter(|(zxid, _)| Some(*zxid) == at);
        changes.flat_map(|(zxid, change)| events_of(*zxid, change)).collect()
    }

    fn existed(&self, path: &ZnodePath, at: Zxid) -> bool {
        let mut past = self.log.iter().rev().filter(|(zxid, change)| *zxid <= at && change.path == *path);
        past.next().is_some_and(|(_, change)| change.kind != ChangeKind::Deleted)
    }
}

/// The events of a change: for watches of the znode, and for watches of its parent's children.
fn events_of(zxid: Zxid, change: &Change) -> Vec<Event> {
    let zxid = Some(zxid);
    let own = Event { zxid, kind: change.kind.event(), path: change.path.clone() };
    let parent = change.path.parent().filter(|_| change.kind != ChangeKind::DataChanged);
    let parent = parent.map(|path| ZnodePath::parse(path).expect("a legal path"));
    let parent = parent.map(|path| Event { zxid, kind: EventKind::ChildrenChanged, path });
    std::iter::once(own).chain(parent).collect()
}
