//! Compares the prediction of a footprint with what applying its write really changes.

use machine::{
    Action, Command, ConnectionId, EntryFlags, FeatureLevel, Identities, Machine, Operation, Outcome,
};
use proto::request::{Create, Details, KeeperWrite, List, Read, Write, ZnodeCounters};
use proto::{Acl, Attachment, Id, MemberId, OpCode, Permissions, SessionId, Text, Version};

use super::footprint::Footprint;

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

const USAGE: &str = "/zookeeper/quota/a/zookeeper_stats";

/// Existing znodes, and the names that the writes below give to new ones.
const PATHS: [&str; 18] = [
    "",
    "/",
    "/a",
    "/a/b",
    "/a/b/c",
    "/a/b/c/lock",
    "/a/mine",
    "/a1",
    "/new",
    "/a/new",
    "/queue",
    "/queue/n1-0000000000",
    "/queue/n1-0000000001",
    "/queue/0000000001",
    "/locks",
    "/locks/held",
    "/zookeeper/quota/a",
    USAGE,
];

fn create(path: &'static str, flags: i32) -> Write {
    let (data, acl) = (Some("count=9".into()), Some(vec![Acl::open()]));
    Write::Create(Create {
        path: path.into(),
        data,
        acl,
        flags,
        ttl: None,
        container: false,
        with_stat: false,
    })
}

fn set(path: &'static str) -> Write {
    Write::SetData { path: path.into(), data: None, version: Version::ANY }
}

fn delete(path: &'static str) -> Write {
    Write::Delete { path: path.into(), version: Version::ANY }
}

fn get(path: &'static str) -> Read {
    Read::GetData { path: path.into(), watch: false }
}

/// A state in which the reader and the writer both own znodes.
struct Replica {
    machine: Machine,
    reader: SessionId,
    writer: SessionId,
}

impl Replica {
    fn new() -> Self {
        let mut replica = Self { machine: Machine::new(), reader: SessionId::NONE, writer: SessionId::NONE };
        for to in std::iter::successors(FeatureLevel::FIRST.next(), |level| level.next()) {
            replica.apply(Action::RaiseFeatureLevel { to });
        }
        (replica.reader, replica.writer) = (replica.open(1), replica.open(2));

        let quota = ["/zookeeper/quota/a", "/zookeeper/quota/a/zookeeper_limits", USAGE];
        let persistent = ["/a", "/a/b", "/a/b/c", "/a1", "/queue", "/locks"].into_iter().chain(quota);
        let owned = [create("/a/b/c/lock", EPHEMERAL), create("/locks/held", EPHEMERAL)];
        let writes =
            persistent.map(|path| create(path, 0)).chain(owned).chain([create("/queue/n1-", SEQUENTIAL)]);
        replica.apply(replica.write(replica.writer, Write::Multi(writes.collect())));
        replica.apply(replica.write(replica.reader, create("/a/mine", EPHEMERAL)));
        assert!(replica.machine.contains("/a/mine"));
        replica
    }

    fn apply(&mut self, action: Action) -> Outcome {
        self.machine.apply(&Command { time: 0, flags: EntryFlags::default(), action }).outcome
    }

    fn open(&mut self, number: u64) -> SessionId {
        let connection = ConnectionId { member: MemberId::new(1), boot: 1, number };
        match self.apply(Action::Open { connection, password: [0; 16], timeout_ms: 1, address: Text::new() })
        {
            Outcome::Opened { session, .. } => session,
            outcome => panic!("{outcome:?}"),
        }
    }

    fn write(&self, session: SessionId, write: Write) -> Action {
        let seq = self.machine.session(session).unwrap().next_seq;
        let operation = Operation { op: OpCode::Multi, write: Some(write) };
        Action::Write { session, attachment: Attachment::new(1), seq, identities: Vec::new(), operation }
    }

    fn answer(&self, read: &Read) -> impl PartialEq + use<> {
        self.machine.read(read, self.reader, Identities { address: &Text::new(), authenticated: &[] })
    }
}

fn all_reads() -> impl Iterator<Item = Read> {
    let of_paths = PATHS.into_iter().map(Text::from).flat_map(|path| {
        let details = Some(Details { stats: true, data: true });
        [
            Read::GetData { path: path.clone(), watch: false },
            Read::GetChildren { path: path.clone(), watch: false },
            Read::GetAllChildrenNumber { path: path.clone() },
            Read::List(List { path, watch: false, ephemeral: None, details }),
        ]
    });
    of_paths.chain([Read::GetEphemerals { prefix: None }, Read::MultiRead(vec![get("/a1"), get("/locks")])])
}

#[test]
fn write_holds_back_exactly_the_reads_whose_answer_it_changes() {
    let closed = Some(vec![Acl { permissions: Permissions::ADMIN, id: Id::new("world", "anyone") }]);
    let counters = ZnodeCounters { path: "/locks".into(), version: 9, aversion: 9, sequence: 9 };
    for write in [
        set("/a/b"),
        set("/locks"),
        Write::SetAcl { path: "/locks".into(), acl: closed, version: Version::ANY },
        create("/new", 0),
        create("/a/new", 0),
        create("/queue/n1-", SEQUENTIAL),
        create("/queue/", SEQUENTIAL),
        delete("/a/mine"),
        delete("/locks/held"),
        Write::Multi(vec![Write::Check { path: "/a".into(), version: Version::ANY }, set("/a1")]),
        Write::Keeper(KeeperWrite::RemoveRecursive { path: "/locks".into(), znodes_max: 9 }),
        Write::RaiseCounters(vec![counters]),
        Write::CloseSession,
    ] {
        let (before, mut after) = (Replica::new(), Replica::new());
        let action = before.write(before.writer, write.clone());
        let footprint = Footprint::of([&action].into_iter());
        after.apply(action);

        for read in all_reads() {
            let is_changed = before.answer(&read) != after.answer(&read);
            let waits = footprint.touches(&read, before.reader, Some(&before.machine));
            assert_eq!(waits, is_changed, "{read:?} behind {write:?}");
            assert!(!waits || footprint.touches(&read, before.reader, None), "{read:?} behind {write:?}");
        }
    }
}

#[test]
fn own_writes_hold_no_read_back_and_hide_no_others() {
    let replica = Replica::new();
    let Replica { reader, writer, .. } = replica;
    for (writers, expected) in [([reader, reader], false), ([reader, writer], true), ([writer, reader], true)]
    {
        let footprint = Footprint::of(writers.map(|session| replica.write(session, set("/a"))).iter());
        assert_eq!(footprint.touches(&get("/a"), reader, None), expected, "{writers:?}");
    }
}

#[test]
fn counter_of_a_sequential_znode_may_be_negative() {
    let replica = Replica::new();
    let footprint = Footprint::of([replica.write(replica.writer, create("/queue/", SEQUENTIAL))].iter());
    assert!(footprint.touches(&get("/queue/-2147483648"), replica.reader, Some(&replica.machine)));
}
