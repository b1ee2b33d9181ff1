//! Tests that readers get exactly their events at any pace, and what that costs.
//!
//! A [`Member`] applies random writes and appends their events to the queues. Each [`Client`]
//! computes from its own watches which events it must get, and compares them with what its reader
//! returns. Small queues drop events, and a reader must notice that.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Wake, Waker};

use machine::{Action, Command, ConnectionId, EntryFlags, EventId, Machine, Operation, Outcome, WatchEvent};
use proto::path::is_within;
use proto::request::{Create, Write};
use proto::{Acl, Attachment, EventKind, MemberId, OpCode, Seq, SessionId, Text, Version, Zxid};

use super::*;

const PATHS: [&str; 5] = ["/a", "/a/b", "/a/b/c", "/a/d", "/e"];

/// A state machine whose changes enter the queues.
struct Member {
    machine: Machine,
    queues: Arc<EventQueues>,
    session: SessionId,
    seq: u64,
}

impl Member {
    fn new(queue_bytes: usize) -> Self {
        let mut machine = Machine::new();
        let connection = ConnectionId { member: MemberId::new(1), boot: 1, number: 1 };
        let open = Action::Open { connection, password: [0; 16], timeout_ms: 1, address: Text::from("::1") };
        let Outcome::Opened { session, .. } = machine.apply(&command(open)).outcome else {
            panic!("no session")
        };
        let queues = Arc::new(EventQueues::default());
        queues.set_limit(queue_bytes);
        Self { machine, queues, session, seq: 0 }
    }

    /// Applies a write, and returns its events.
    fn write(&mut self, write: Write) -> Vec<(EventId, String)> {
        self.seq += 1;
        let applied = self.machine.apply(&command(Action::Write {
            session: self.session,
            attachment: Attachment::new(1),
            seq: Seq::new(self.seq),
            identities: Vec::new(),
            operation: Operation { op: OpCode::Multi, write: Some(write) },
        }));

        let mut events = Vec::new();
        for (ordinal, change) in (0..).zip(&applied.changes) {
            let id = EventId { zxid: applied.zxid, ordinal, kind: change.kind.event() };
            events.push((id, change.path.to_string()));
            if id.kind != EventKind::DataChanged {
                let parent = change.path.parent().unwrap().to_owned();
                events.push((EventId { kind: EventKind::ChildrenChanged, ..id }, parent));
            }
        }
        for (id, path) in &events {
            self.queues.append(WatchEvent { id: *id, path, acl: None });
        }
        events
    }
}

fn command(action: Action) -> Command {
    Command { time: 0, flags: EntryFlags::default(), action }
}

fn set(path: &str) -> Write {
    Write::SetData { path: path.into(), data: None, version: Version::ANY }
}

fn any_write(random: &mut fastrand::Rng) -> Write {
    let path = Text::from(PATHS[random.usize(..PATHS.len())]);
    let acl = Some(vec![Acl::open()]);
    match random.u8(..7) {
        0 | 1 => Write::Create(Create {
            path,
            data: None,
            acl,
            flags: 0,
            ttl: None,
            container: false,
            with_stat: false,
        }),
        2 => Write::Delete { path, version: Version::ANY },
        3 => Write::Multi(vec![set(&path), set("/"), set(&path)]),
        _ => set(&path),
    }
}

#[derive(Default)]
struct WakeCount(AtomicUsize);

impl Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// A connection, and what its client should receive.
struct Client {
    reader: EventReader,
    /// Changes of its watches that the reader has not applied, each with the zxid that it follows.
    mailbox: VecDeque<(Zxid, ReaderUpdate)>,
    watches: BTreeSet<WatchedPath>,
    /// The events that it must still receive, in order.
    expected: VecDeque<EventId>,
}

impl Client {
    fn new(member: &Member, waker: Waker) -> Self {
        let reader = EventReader::new(member.queues.clone(), Arc::from([]), waker);
        let (mailbox, watches, expected) = Default::default();
        Self { reader, mailbox, watches, expected }
    }

    /// Sets a watch, or removes it if the client has it.
    fn toggle(&mut self, member: &Member, path: &str, is_recursive: bool) {
        let watched = WatchedPath { path: path.into(), is_recursive };
        let update = if self.watches.remove(&watched) {
            ReaderUpdate::Unsubscribe(watched)
        } else {
            self.watches.insert(watched.clone());
            ReaderUpdate::Subscribe(member.queues.subscribe(watched))
        };
        self.mailbox.push_back((member.machine.last_zxid(), update));
    }

    fn expect(&mut self, events: &[(EventId, String)]) {
        for (id, path) in events {
            let covers = |watched: &WatchedPath| match watched.is_recursive {
                true => id.kind != EventKind::ChildrenChanged && is_within(path, &watched.path),
                false => *watched.path == **path,
            };
            self.expected.extend(self.watches.iter().any(covers).then_some(id));
        }
    }

    /// Receives about this many events, or takes an update. Returns false if nothing is left.
    fn step(&mut self, count: usize) -> Result<bool, EventsDropped> {
        let end_of_queues = self.reader.end_of_queues();
        let next_update = self.mailbox.front().map(|(zxid, _)| EventId::first_after(*zxid));
        let Some(end) = next_update.or(end_of_queues) else { return Ok(false) };

        match self.reader.next_before(end)? {
            Some(batch) => {
                let mut left = count;
                batch.send_while(|event, _| {
                    assert_eq!(Some(event.id), self.expected.pop_front());
                    self.reader.advance_to(event.id.successor());
                    left -= 1;
                    left > 0
                });
            }
            None => {
                self.reader.advance_to(end);
                self.mailbox.pop_front().into_iter().for_each(|(_, update)| self.reader.update(update));
            }
        }
        Ok(true)
    }

    fn read_all(&mut self) -> Result<(), EventsDropped> {
        while self.step(1_000)? {}
        assert_eq!(self.expected, []);
        Ok(())
    }
}

fn watcher_of_root(member: &Member, waker: Waker) -> Client {
    let mut client = Client::new(member, waker);
    client.toggle(member, "/", true);
    client.read_all().unwrap();
    client
}

#[test]
fn readers_of_any_pace_get_each_event_of_their_watches_once_and_in_order() {
    let mut closed = 0;
    for (seed, queue_bytes) in (0..30).zip([0, 2_000, 1 << 20].into_iter().cycle()) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut member = Member::new(queue_bytes);
        let mut clients = [1, 3, 40].map(|slowness| (slowness, Client::new(&member, Waker::noop().clone())));

        for _ in 0..2_000 {
            let events = member.write(any_write(&mut random));
            assert!(member.queues.bytes() <= queue_bytes, "seed {seed}");

            for (slowness, client) in &mut clients {
                client.expect(&events);
                match random.u16(..500) {
                    0 => *client = Client::new(&member, Waker::noop().clone()),
                    1..20 => client.toggle(&member, PATHS[random.usize(..PATHS.len())], random.bool()),
                    _ => {}
                }
                while random.u8(..=*slowness) == 0 {
                    match client.step(random.usize(1..9)) {
                        Ok(true) => {}
                        Ok(false) => break,
                        Err(EventsDropped) => {
                            assert!(queue_bytes < 1 << 20, "seed {seed}");
                            *client = Client::new(&member, Waker::noop().clone());
                            closed += 1;
                        }
                    }
                }
            }
        }

        let open = clients.into_iter().filter_map(|(_, mut client)| client.read_all().ok().map(|()| client));
        let _open: Vec<_> = open.collect();
        assert_eq!(member.queues.bytes(), 0, "seed {seed}: all events are read");
    }
    assert!(closed > 100, "only {closed} readers were too slow");
}

#[test]
fn busy_queue_drops_its_own_events_and_no_others() {
    let mut member = Member::new(100 << 10);
    let [mut quiet, mut busy] = ["/zookeeper/quota", "/"].map(|path| {
        let mut client = Client::new(&member, Waker::noop().clone());
        client.toggle(&member, path, false);
        client
    });

    (0..1_000).for_each(|_| quiet.expect(&member.write(set("/zookeeper/quota"))));
    (0..10_000).for_each(|_| busy.expect(&member.write(set("/"))));
    assert_eq!([&mut quiet, &mut busy].map(Client::read_all), [Ok(()), Err(EventsDropped)]);
}

#[test]
fn readers_that_keep_up_take_no_memory_although_they_are_never_all_idle() {
    let mut member = Member::new(usize::MAX);
    let mut clients = [(); 2].map(|()| watcher_of_root(&member, Waker::noop().clone()));
    for turn in 0..10_000 {
        let events = member.write(set("/"));
        clients.iter_mut().for_each(|client| client.expect(&events));
        clients[turn % 2].read_all().unwrap();
        assert!(member.queues.bytes() < 16 << 10, "{} bytes", member.queues.bytes());
    }
}

#[test]
fn apply_wakes_nobody_and_the_dispatcher_wakes_each_reader_once() {
    let mut member = Member::new(1 << 20);
    let wakes = Arc::new(WakeCount::default());
    let _clients: Vec<_> = (0..100).map(|_| watcher_of_root(&member, wakes.clone().into())).collect();

    member.write(set("/"));
    let bytes_of_one = member.queues.bytes();
    member.write(set("/"));
    assert!(member.queues.bytes() <= 2 * bytes_of_one && bytes_of_one < 500, "{bytes_of_one} bytes");
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);

    for (has_more, woken) in [(true, 60), (false, 100), (false, 100)] {
        assert_eq!((member.queues.dispatcher.wake(60), wakes.0.load(Ordering::Relaxed)), (has_more, woken));
    }
}

#[test]
fn queue_keeps_its_events_until_the_slowest_reader_has_read_them_or_is_gone() {
    let mut member = Member::new(1 << 20);
    let [mut fast, slow] = [(); 2].map(|()| watcher_of_root(&member, Waker::noop().clone()));
    fast.expect(&member.write(set("/")));
    fast.read_all().unwrap();

    assert!(member.queues.bytes() > 0);
    drop(slow);
    assert_eq!(member.queues.bytes(), 0);
}
