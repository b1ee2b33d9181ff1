//! Simulates the random life of one session, on the real state machine and three real recorders.
//!
//! [`ModelEnsemble`] stands in for the client connections: it decides which events a member sends,
//! and records them as a connection would. It also knows the ground truth, against which the tests
//! check the verdicts. Member 1 (index 0) leads.
//!
//! [`ModelEnsemble::run`] takes up to 80 random steps. In each, another session changes a znode,
//! the observed session sets or removes a watch, disconnects, reconnects or ends, or a third client
//! fills the ring buffers. [`Losses`] says which records the members lose, during the run and at
//! its end.
use std::collections::BTreeMap;

use fastrand::Rng;
use machine::{
    Action, Applied, ChangeKind, Command, ConnectionId, EntryFlags, HistoryLimits, Machine, Millis,
    Operation, Outcome, WatchChange, WatchKind, is_readable,
};
use node_telemetry::recorder::connections::{
    ConnectionRecord, Disconnect, DisconnectCause, Notice, NoticeKind, RefusedConnection, SentEvent,
    WatchListing, path_hash,
};
use node_telemetry::recorder::series::{MemberEvent, MemberEventKind, Second};
use node_telemetry::recorder::session_report::{ReportContext, ReportRequest};
use node_telemetry::recorder::{Moment, Recorder};
use proto::request::{Create, Write};
use proto::{
    Acl, Attachment, EventKind, Id, MemberId, OpCode, Permissions, Seq, SessionId, Text, Version, ZnodePath,
    Zxid,
};

use crate::history::KnownAuthors;
use crate::session::Timeline;
use crate::session::timeline::LiveSession;

/// The paths that the session watches, and that another session changes.
pub(super) const PATHS: [&str; 3] = ["/a", "/a/b", "/a/b/c"];

const TIMEOUT: Millis = 9_000;
const ADDRESS: &str = "10.0.0.1";

/// The records that the members lose. Losses do not affect the course of the simulation.
#[derive(Debug)]
pub(super) struct Losses {
    /// The size of each member's recorder.
    recorder_bytes: [usize; 3],
    history: HistoryLimits,
    /// The number of events that a connection's record keeps.
    events_kept: usize,
    /// The number of records of each kind that a member reports.
    records_max: usize,
    /// The members that restart at the end, each with whether its archive survives.
    restarts: Vec<(usize, bool)>,
    /// The members that do not answer.
    silent: Vec<usize>,
    /// The number of commands by which the queried member lags.
    lag: usize,
}

/// An event that a watch at its path would receive.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) path: ZnodePath,
    pub(super) zxid: Zxid,
    kind: EventKind,
    is_readable: bool,
    /// Whether it has fired a recursive watch at its parent or above.
    is_of_recursive_watch: bool,
}

/// Three members and one observed session, with the ground truth about what happened.
pub(super) struct ModelEnsemble {
    pub(super) machine: Machine,
    /// Whether `machine` has applied all commands.
    pub(super) is_current: bool,
    /// Every event that a change has caused, whether or not the session had a watch for it.
    pub(super) events: Vec<Event>,
    /// The true verdict about the session.
    pub(super) fate: &'static str,
    /// What has happened, for the report of a failure.
    pub(super) log: Vec<String>,
    random: Rng,
    now: Millis,
    commands: Vec<Command>,
    /// The recorder and the boot number of each member that answers.
    members: BTreeMap<usize, (Recorder, u64)>,
    recorder_bytes: [usize; 3],
    events_kept: usize,
    records_max: usize,
    /// The members' position in the log. `machine` may end up behind it, to simulate lag.
    applied: Moment,
    /// The session that changes znodes, and the sequence number of its last write.
    writer: (SessionId, u64),
    /// The observed session. All fields below describe it.
    session: SessionId,
    /// The number of its current or last connection.
    attachment: Attachment,
    /// The number of watch updates on that connection.
    updates: u64,
    /// The last zxid that the client had seen when it disconnected.
    seen: Zxid,
    /// The open connection, with the index of its member.
    connection: Option<(usize, ConnectionRecord)>,
    /// The watches that the client has.
    watches: Vec<(ZnodePath, WatchKind)>,
    /// The watches that the client has neither listed nor set on its present connection.
    unlisted: Vec<(ZnodePath, WatchKind)>,
    /// The path of a data watch that was lost with its member.
    unreplicated: Option<&'static str>,
    /// The events that fired a watch while the client was disconnected.
    missed: Vec<(Event, WatchKind)>,
    /// The last event withheld from a data watch. It is cleared once a reply shows its zxid.
    withheld: Option<Event>,
    /// The events that a member has sent.
    sent: Vec<Event>,
}

impl Losses {
    pub(super) fn none() -> Self {
        Self {
            recorder_bytes: [8 << 20; 3],
            history: HistoryLimits::default(),
            events_kept: usize::MAX,
            records_max: usize::MAX,
            restarts: vec![],
            silent: vec![],
            lag: 0,
        }
    }

    pub(super) fn random(seed: u64) -> Self {
        let mut random = Rng::with_seed(!seed);
        let sizes = [0, 6_000, 15_000, 40_000, 100_000, 8 << 20];
        let size = random.choice(sizes).unwrap();
        Self {
            recorder_bytes: [(); 3]
                .map(|()| if random.bool() { size } else { random.choice(sizes).unwrap() }),
            history: HistoryLimits {
                changes: random.choice([1, 5, 20, 1_000, 1_000]).unwrap(),
                ..HistoryLimits::default()
            },
            events_kept: random.choice([1, usize::MAX]).unwrap(),
            restarts: (0..3)
                .map(|member| (member, random.u8(..8)))
                .filter(|(_, roll)| *roll < 2)
                .map(|(member, roll)| (member, roll == 0))
                .collect(),
            silent: (0..3).filter(|_| random.u8(..6) == 0).collect(),
            lag: if random.u8(..8) == 0 { random.usize(1..20) } else { 0 },
            records_max: random.choice([3, usize::MAX]).unwrap(),
        }
    }
}

impl ModelEnsemble {
    pub(super) fn run(seed: u64, losses: &Losses) -> Self {
        let mut ensemble = Self::new(seed, losses);
        let steps = ensemble.random.usize(5..80);
        // In about half of the runs, this step is never reached, and the session survives.
        let end = ensemble.random.usize(..2 * steps);

        for step in 0..steps {
            match ensemble.random.u8(..20) {
                _ if step == end => ensemble.end_session(),
                0..8 => ensemble.change(),
                8..12 => ensemble.set_watch(),
                12 => ensemble.remove_watch(),
                13..16 => ensemble.move_session(),
                _ => ensemble.make_noise(),
            }
            let pause = ensemble.random.choice([1, 1, 50, 600]).unwrap();
            ensemble.pass(pause);
        }

        ensemble.lose(losses);
        ensemble
    }

    pub(super) fn was_sent(&self, path: &ZnodePath, zxid: Zxid) -> bool {
        // A recursive watch reports a created or deleted child under the child's own path.
        self.sent.iter().any(|event| {
            event.zxid == zxid
                && (event.path == *path || (event.is_of_recursive_watch && event.path.parent() == Some(path)))
        })
    }

    pub(super) fn timeline(&self, path: Option<&ZnodePath>) -> Timeline {
        let session_reports = self.members.iter().map(|(member, (recorder, boot))| {
            let open = self.connection.iter().filter(|(at, _)| at == member && recorder.is_on());
            let report_context = ReportContext { boot: *boot, applied: self.applied, now: self.now };
            let request = ReportRequest {
                records_max: self.records_max,
                ..ReportRequest::new(vec![self.session], path.cloned())
            };
            let open = open.map(|(_, record)| record.clone()).collect();
            (id_of(*member), recorder.report_sessions(&request, open, report_context).remove(0))
        });

        let live = LiveSession::of(&self.machine, self.session);
        let now = self.is_current.then_some(self.applied);
        Timeline::join(self.session, live, now, (0..3).map(id_of).collect(), session_reports.collect())
    }

    pub(super) fn authors(&self, zxids: &[Zxid], path: Option<&ZnodePath>) -> KnownAuthors {
        KnownAuthors::join(self.members.values().map(|(recorder, _)| KnownAuthors::of(recorder, zxids, path)))
    }

    fn new(seed: u64, losses: &Losses) -> Self {
        let mut ensemble = Self {
            machine: Machine::new(),
            is_current: true,
            events: Vec::new(),
            fate: "connected",
            log: Vec::new(),
            random: Rng::with_seed(seed),
            // An archive search drops records that are a week older than the real clock.
            now: runtime::wall(),
            commands: Vec::new(),
            members: BTreeMap::new(),
            recorder_bytes: losses.recorder_bytes,
            events_kept: losses.events_kept,
            records_max: losses.records_max,
            applied: Moment::default(),
            writer: (SessionId::NONE, 0),
            session: SessionId::NONE,
            attachment: Attachment::new(1),
            updates: 0,
            seen: Zxid::ZERO,
            connection: None,
            watches: Vec::new(),
            unlisted: Vec::new(),
            unreplicated: None,
            missed: Vec::new(),
            withheld: None,
            sent: Vec::new(),
        };

        ensemble.machine.set_history_limits(losses.history);
        (0..3).for_each(|member| ensemble.start(member));
        ensemble.writer.0 = ensemble.open(0, "10.0.0.2");
        (0..ensemble.random.usize(..4)).for_each(|_| ensemble.change());

        let member = ensemble.random.usize(..3);
        ensemble.session = ensemble.open(member, ADDRESS);
        ensemble.connect(member);
        ensemble
    }

    fn start(&mut self, member: usize) {
        let recorder = Recorder::new(self.recorder_bytes[member], self.now);
        recorder.set_silent_members((member == 0).then(Default::default).as_ref(), self.now);
        let boot = self.members.get(&member).map_or(0, |(_, boot)| boot + 1);
        self.members.insert(member, (recorder, boot));
    }

    /// Stops each member that has no connection cleanly, and starts it again.
    pub(super) fn restart_idle_members(&mut self) {
        let serving = self.connection.as_ref().map(|(member, _)| *member);
        for (_, (recorder, boot)) in self.members.iter_mut().filter(|(member, _)| Some(**member) != serving) {
            let new = Recorder::new(8 << 20, self.now);
            new.restore(recorder.take_records(&self.machine, *boot), &self.machine);
            let archived = recorder.archive.search(usize::MAX, |record| Some(record.clone()));
            new.archive.settle(archived.into_iter().rev().collect(), self.now);
            (*recorder, *boot) = (new, *boot + 1);
        }
    }

    /// Applies the losses at the end of a run.
    fn lose(&mut self, losses: &Losses) {
        self.pass(1);
        let serving = self.connection.as_ref().map(|(member, _)| *member);
        for &(member, keeps_archive) in losses.restarts.iter().filter(|(member, _)| Some(*member) != serving)
        {
            let (old, boot) = self.members.remove(&member).unwrap();
            let new = Recorder::new(self.recorder_bytes[member], self.now);
            new.archive.settle(
                old.archive
                    .search(usize::MAX, |record| keeps_archive.then(|| record.clone()))
                    .into_iter()
                    .rev()
                    .collect(),
                self.now,
            );
            self.members.insert(member, (new, boot + 1));
        }

        self.members.retain(|member, _| !losses.silent.contains(member));
        if losses.lag > 0 {
            self.machine = Machine::new();
            self.is_current = false;
            let applied = self.commands.len().saturating_sub(losses.lag);
            self.commands[..applied].iter().for_each(|command| drop(self.machine.apply(command)));
        }
    }

    /// Advances the clock, and lets the members sample and archive.
    fn pass(&mut self, millis: Millis) {
        self.now += millis;
        for (recorder, boot) in self.members.values() {
            recorder.series().seconds.push(Second { time: self.now, ..Second::default() });
            let report_context = ReportContext { boot: *boot, applied: self.applied, now: self.now };
            recorder.archive_sessions(recorder.take_session_events(usize::MAX), report_context);
        }
    }

    fn apply(&mut self, action: Action) -> Applied {
        self.now += 1;
        let command = Command { time: self.now, flags: EntryFlags::default(), action };
        let applied = self.machine.apply(&command);
        self.members.values().for_each(|(recorder, _)| recorder.applied(&self.machine, &command, &applied));
        self.applied = Moment::of(&self.machine);
        self.commands.push(command);
        applied
    }

    fn note(&mut self, text: impl std::fmt::Display) {
        self.log.push(format!("{}: {text}", self.applied.zxid));
    }

    fn connection_id(&self, member: usize) -> ConnectionId {
        ConnectionId {
            member: id_of(member),
            boot: self.members[&member].1,
            number: self.commands.len() as u64,
        }
    }

    fn open(&mut self, member: usize, address: &'static str) -> SessionId {
        let connection = self.connection_id(member);
        let address = Text::from_static(address);
        match self
            .apply(Action::Open { connection, password: [1; 16], timeout_ms: TIMEOUT as u32, address })
            .outcome
        {
            Outcome::Opened { session, .. } => session,
            other => panic!("{other:?}"),
        }
    }

    fn attach(&mut self, member: usize) {
        let connection = self.connection_id(member);
        let session = self.session;
        let seen = self.seen;
        let password = bytes::Bytes::from_static(&[1; 16]);
        let address = Text::from_static(ADDRESS);

        self.apply(Action::Attach {
            connection,
            session,
            password,
            timeout_ms: TIMEOUT as u32,
            seen,
            address,
        });
    }

    fn connect(&mut self, member: usize) {
        self.note(format_args!("connects to {member}"));
        let record = ConnectionRecord {
            session: self.session,
            attachment: self.attachment,
            peer: (ADDRESS.parse::<std::net::IpAddr>().unwrap(), 1).into(),
            users: String::new(),
            attached_at: self.applied.zxid,
            began: Some(self.now),
            last_packet: self.now,
            is_caught_up: true,
            listing: WatchListing::Complete,
            events: Default::default(),
            unsent_events: 0,
            dropped_until: Zxid::ZERO,
            end: None,
        };

        self.connection = Some((member, record));
        self.updates = 0;
        self.fate = "connected";
    }

    /// Ends the connection, whose last packet arrived `silence` milliseconds ago. Returns its
    /// member.
    fn disconnect(&mut self, cause: DisconnectCause, silence: Millis) -> usize {
        self.note(format_args!("disconnects: {cause:?}"));
        let (member, mut record) = self.connection.take().unwrap();
        record.last_packet = self.now - silence;
        record.end = Some(Disconnect {
            time: self.now,
            cause,
            reason: String::new(),
            has_unread_bytes: false,
            has_replicated_watches: true,
        });

        self.members[&member].0.connection_ended(record);
        self.seen = self.applied.zxid;
        self.fate = "disconnected";
        member
    }

    /// Disconnects the client if it is connected, and otherwise reconnects it to a random member.
    fn move_session(&mut self) {
        if self.connection.is_some() {
            let member = self.disconnect(DisconnectCause::Client, 0);
            // The client still has that watch, and gets the event if it lists the watch on
            // reconnecting.
            if let Some(event) = self.withheld.take().filter(|event| event.zxid == self.seen) {
                self.seen = Zxid::new(event.zxid.get() - 1);
                self.missed.push((Event { is_readable: true, ..event }, WatchKind::Data));
            }
            if member != 0 && self.random.bool() {
                self.note("its member crashes");
                self.start(member);
                self.lose_newest_watch();
            }
        } else if self.fate == "disconnected" {
            let member = self.random.usize(..3);
            self.attach(member);
            self.attachment = self.attachment.next();
            self.connect(member);
            let sends_no_list = self.unreplicated.is_none() && self.random.u8(..4) == 0;
            self.list_lost_watch();

            // Some clients do not list their persistent watches again.
            let given_up = self.watches.iter().position(|(_, kind)| *kind == WatchKind::Persistent);
            if let Some(place) = given_up.filter(|_| !sends_no_list && self.random.bool()) {
                let (path, kind) = self.watches.remove(place);
                self.missed.retain(|(event, of)| (&event.path, *of) != (&path, kind));
                self.update_watch(path, kind, false, self.seen);
            }

            // Other clients list nothing at all.
            self.unlisted.clear();
            if sends_no_list {
                let fired = self.missed.iter().map(|(event, kind)| (event.path.clone(), *kind));
                self.unlisted = self.watches.iter().cloned().chain(fired).collect();
                self.connection.as_mut().unwrap().1.listing = WatchListing::Missing;
            }

            for (event, _) in std::mem::take(&mut self.missed) {
                self.send(event, true);
            }

            if self.random.u8(..4) == 0 {
                self.repeat_unanswered_watch();
            }
        }
    }

    /// The client repeats a watch request that its previous member never answered. That member was
    /// frozen, and replicates the original request only afterwards.
    fn repeat_unanswered_watch(&mut self) {
        let path = ZnodePath::parse(PATHS[0]).unwrap();
        let kind = WatchKind::Recursive;
        if self.watches.contains(&(path.clone(), kind)) {
            return;
        }

        self.watches.push((path.clone(), kind));
        self.update_watch(path.clone(), kind, true, self.applied.zxid);

        self.note("its last member replicates that watch too");
        self.apply(Action::UpdateWatches {
            session: self.session,
            attachment: Attachment::new(self.attachment.get() - 1),
            number: u32::MAX.into(),
            changes: vec![WatchChange { path, kind, zxid: self.seen, is_set: true }],
            seen: self.seen,
        });
    }

    /// Gives the client a watch that its member did not replicate before it crashed.
    fn lose_newest_watch(&mut self) {
        let path = self.random.choice(&PATHS[..2]).unwrap();
        let watch = (ZnodePath::parse(path).unwrap(), WatchKind::Data);
        if !self.watches.contains(&watch) {
            self.note(format_args!("its data watch at {path} is not replicated"));
            self.watches.push(watch);
            self.unreplicated = Some(path);
        }
    }

    /// The client lists its lost watch, which may fire between the attach and that list.
    fn list_lost_watch(&mut self) {
        let Some(path) = self.unreplicated.take() else { return };
        if self.random.u8(..4) > 0 {
            let connection = self.connection.take();
            self.change_at(path);
            self.connection = connection;
        }

        let watch = (ZnodePath::parse(path).unwrap(), WatchKind::Data);
        if self.watches.contains(&watch) {
            self.update_watch(watch.0, watch.1, true, self.applied.zxid);
        }
    }

    fn set_watch(&mut self) {
        let path = ZnodePath::parse(self.random.choice(&PATHS[..2]).unwrap()).unwrap();
        let kinds =
            [WatchKind::Data, WatchKind::Data, WatchKind::Child, WatchKind::Persistent, WatchKind::Recursive];
        let kind = self.random.choice(kinds).unwrap();

        if self.connection.is_some() && (kind != WatchKind::Child || self.machine.contains(&path)) {
            self.watches.retain(|known| *known != (path.clone(), kind));
            self.watches.push((path.clone(), kind));
            self.update_watch(path, kind, true, self.applied.zxid);
        }
    }

    fn remove_watch(&mut self) {
        if self.connection.is_some() && !self.watches.is_empty() {
            let (path, kind) = self.watches.remove(self.random.usize(..self.watches.len()));
            self.update_watch(path, kind, false, self.applied.zxid);
        }
    }

    fn update_watch(&mut self, path: ZnodePath, kind: WatchKind, is_set: bool, zxid: Zxid) {
        self.note(format_args!("{kind:?} watch at {path}: {is_set}"));
        self.updates += 1;
        self.withheld = None;
        self.unlisted.retain(|watch| *watch != (path.clone(), kind));

        let session = self.session;
        let attachment = self.attachment;
        let number = self.updates;
        let changes = vec![WatchChange { path, kind, zxid, is_set }];
        self.apply(Action::UpdateWatches { session, attachment, number, changes, seen: zxid });
    }

    fn write(&mut self, write: Write) -> Applied {
        self.writer.1 += 1;
        let session = self.writer.0;
        let seq = Seq::new(self.writer.1);
        let operation = Operation { op: OpCode::Create, write: Some(write) };
        self.apply(Action::Write {
            session,
            attachment: Attachment::new(1),
            seq,
            identities: Vec::new(),
            operation,
        })
    }

    fn change(&mut self) {
        let path = self.random.choice(PATHS).unwrap();
        self.change_at(path);
    }

    fn change_at(&mut self, path: &'static str) {
        let path = Text::from_static(path);
        let version = Version::ANY;
        // All permissions except READ.
        let hidden = Acl { permissions: Permissions::from_bits(30), id: Id::anyone() };
        let write = match self.random.u8(..12) {
            _ if !self.machine.contains(&path) => create(path),
            0 => Write::SetAcl { path, acl: Some(vec![hidden]), version },
            1 => Write::SetAcl { path, acl: Some(vec![Acl::open()]), version },
            2..6 => Write::Delete { path, version },
            _ => Write::SetData { path, data: None, version },
        };

        let Applied { zxid, changes, .. } = self.write(write);
        for change in changes {
            self.note(format_args!("{} {:?}", change.path, change.kind));
            let own = Event {
                path: change.path.clone(),
                zxid,
                kind: change.kind.event(),
                is_readable: is_readable(&change.acl),
                is_of_recursive_watch: false,
            };
            self.trigger(own);
            if change.kind != ChangeKind::DataChanged {
                let path = ZnodePath::parse(change.path.parent().unwrap()).unwrap();
                self.trigger(Event {
                    path,
                    zxid,
                    kind: EventKind::ChildrenChanged,
                    is_readable: is_readable(&change.parent_acl),
                    is_of_recursive_watch: false,
                });
            }
        }
    }

    /// Fires the session's watches for an event, and sends, withholds or defers it.
    fn trigger(&mut self, mut event: Event) {
        let is_above = |path: &ZnodePath| event.path != *path && event.path.starts_with(path.as_str());
        event.is_of_recursive_watch =
            self.watches.iter().any(|(path, kind)| *kind == WatchKind::Recursive && is_above(path));

        let is_own = event.kind != EventKind::ChildrenChanged;
        let fires = |(path, kind): &(ZnodePath, WatchKind)| match kind {
            WatchKind::Recursive => is_own && event.path.starts_with(path.as_str()),
            _ if *path != event.path => false,
            WatchKind::Data | WatchKind::Exist => is_own,
            WatchKind::Child => !is_own || event.kind == EventKind::Deleted,
            WatchKind::Persistent => true,
        };

        let fired: Vec<_> = self.watches.iter().filter(|watch| fires(watch)).map(|(_, kind)| *kind).collect();
        self.watches
            .retain(|watch| !fires(watch) || matches!(watch.1, WatchKind::Persistent | WatchKind::Recursive));
        self.events.push(event.clone());

        match &self.connection {
            None => self.missed.extend(fired.into_iter().map(|kind| (event.clone(), kind))),
            Some(_) if fired.is_empty() => {}
            Some(_) => {
                if !event.is_readable {
                    self.withheld = fired.contains(&WatchKind::Data).then(|| event.clone());
                }
                self.send(event, false);
            }
        }
    }

    /// Sends an event, or withholds it.
    fn send(&mut self, event: Event, is_missed: bool) {
        let (member, record) = self.connection.as_mut().unwrap();
        if !event.is_readable {
            let kind = NoticeKind::Withheld { zxid: event.zxid, path_hash: path_hash(&event.path) };
            let notice = Notice { time: self.now, session: self.session, kind };
            return self.members[member].0.connections().notices.push(notice);
        }

        let reports = |(path, kind): &(ZnodePath, WatchKind)| {
            kind.covers(path, &event.path) && kind.reports(event.kind)
        };
        let sent = SentEvent {
            time: self.now,
            zxid: event.zxid,
            path_hash: path_hash(&event.path),
            kind: event.kind,
            is_missed,
            is_unlisted: self.unlisted.iter().any(reports),
        };

        self.unlisted.retain(|watch| !reports(watch) || !watch.1.is_one_shot());
        self.members[member].0.event_encoded(record, sent);
        record.unsent_events = 0;
        record.keep_last_events(self.events_kept);
        self.sent.push(event);
    }

    /// Generates traffic from another client, to fill the ring buffers.
    fn make_noise(&mut self) {
        let member = self.random.usize(..3);
        let session = self.open(member, "10.0.0.3");
        let attachment = Attachment::new(1);
        let zxid = self.applied.zxid;
        let watch = |number| WatchChange {
            path: ZnodePath::parse(&format!("/{number}")).unwrap(),
            kind: WatchKind::Exist,
            zxid,
            is_set: true,
        };
        let changes = (0..self.random.usize(..12)).map(watch).collect();
        self.apply(Action::UpdateWatches { session, attachment, number: 1, changes, seen: zxid });

        self.write(create(Text::from_static("/noise")));
        self.write(Write::Delete { path: Text::from_static("/noise"), version: Version::ANY });

        let records = &mut *self.members[&member].0.connections();
        let kind = NoticeKind::IncompleteCatchUp { since: zxid, until: zxid };
        records.notices.push(Notice { time: self.now, session, kind });
        records.refused.push(RefusedConnection {
            time: self.now,
            address: [10, 0, 0, 3].into(),
            reason: String::new(),
        });
    }

    /// Ends the session in a random way, which becomes its `fate`.
    fn end_session(&mut self) {
        if self.connection.is_none() {
            self.move_session();
        }
        let session = self.session;
        let attachment = self.attachment;
        let member = self.connection.as_ref().unwrap().0;

        let fates = [
            "closed",
            "ended_by_operator",
            "silent",
            "member_failed",
            "refused",
            "closed_by_member",
            "returned_too_late",
            "never_returned",
        ];
        let fate = self.random.choice(fates).unwrap();
        self.note(fate);

        let is_gone = matches!(fate, "refused" | "returned_too_late" | "never_returned")
            || fate == "ended_by_operator" && self.random.bool();
        if is_gone || fate == "closed_by_member" {
            self.disconnect(if is_gone { DisconnectCause::Client } else { DisconnectCause::Member }, 0);
            (0..self.random.usize(..4)).for_each(|_| self.change());
        }

        let leader = &self.members[&0].0;
        match fate {
            "ended_by_operator" => leader.operator_ends(session, "Ann", self.now),
            "member_failed" if member != 0 => {
                leader.set_silent_members(Some(&[id_of(member)].into()), self.now);
            }
            "refused" => {
                let refusal = RefusedConnection {
                    time: self.now + 1,
                    address: ADDRESS.parse().unwrap(),
                    reason: String::new(),
                };
                self.members[&self.random.usize(..3)].0.connections().refused.push(refusal);
            }
            _ => {}
        }

        let silence = if matches!(fate, "closed" | "ended_by_operator") { 0 } else { TIMEOUT + 100 };
        self.pass(silence);
        if fate == "closed" {
            let operation = Operation { op: OpCode::CloseSession, write: Some(Write::CloseSession) };
            self.apply(Action::Write {
                session,
                attachment,
                seq: Seq::new(1),
                identities: Vec::new(),
                operation,
            });
        } else {
            self.apply(Action::ExpireSession { session, attachment });
        }

        if self.connection.is_some() {
            self.disconnect(DisconnectCause::Session, silence);
        }
        if fate == "member_failed" {
            self.members[&member].0.add_member_event(MemberEvent {
                time: self.now,
                kind: MemberEventKind::Stalled { millis: silence },
            });
            self.members[&0].0.set_silent_members(Some(&[].into()), self.now);
        }

        self.pass(1_000);
        if fate == "returned_too_late" {
            self.attach(member);
        }
        self.fate = fate;
    }
}

fn id_of(member: usize) -> MemberId {
    MemberId::new(member as u64 + 1)
}

fn create(path: Text) -> Write {
    let acl = Some(vec![Acl::open()]);
    Write::Create(Create { path, data: None, acl, flags: 0, ttl: None, container: false, with_stat: false })
}
