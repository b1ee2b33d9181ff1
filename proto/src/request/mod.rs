//! Defines the requests of clients.

mod keeper;
mod own;

use bytes::Bytes;

use crate::{Acl, Code, SessionId, Text, Version, Zxid};

pub use keeper::{Details, Dialect, KeeperWrite, List};
pub use own::{EXPLANATIONS, Explanation, SERVER_FACTS, ServerFacts, ZnodeCounters};

/// The operations of `proto/protocol.md`, "Opcodes". The values are those of the client protocol.
#[repr(i32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names are the protocol's own")]
pub enum OpCode {
    Create = 1,
    Delete = 2,
    Exists = 3,
    GetData = 4,
    SetData = 5,
    GetAcl = 6,
    SetAcl = 7,
    GetChildren = 8,
    Sync = 9,
    Ping = 11,
    GetChildren2 = 12,
    Check = 13,
    Multi = 14,
    Create2 = 15,
    Reconfig = 16,
    CheckWatches = 17,
    RemoveWatches = 18,
    CreateContainer = 19,
    CreateTtl = 21,
    MultiRead = 22,
    Auth = 100,
    SetWatches = 101,
    Sasl = 102,
    GetEphemerals = 103,
    GetAllChildrenNumber = 104,
    SetWatches2 = 105,
    AddWatch = 106,
    WhoAmI = 107,
    CloseSession = -11,
    // 500 to 506 are the extensions of ClickHouse Keeper.
    FilteredList = 500,
    CheckNotExists = 501,
    CreateIfNotExists = 502,
    RemoveRecursive = 503,
    CheckStat = 504,
    ListWithDetails = 506,
    /// Corral's own.
    RaiseCounters = 7001,
    /// A multi in Keeper's dialect. Only the log has this number. A client sends [`Self::Multi`],
    /// in which Keeper's operations must stay malformed for ZooKeeper's clients.
    KeeperMulti = -14,
}

impl OpCode {
    /// Returns the operation with this opcode, if ZooKeeper's clients may send it. For its
    /// internal opcodes see [`is_internal`](Self::is_internal).
    pub const fn from_wire(number: i32) -> Option<Self> {
        Some(match number {
            1 => Self::Create,
            2 => Self::Delete,
            3 => Self::Exists,
            4 => Self::GetData,
            5 => Self::SetData,
            6 => Self::GetAcl,
            7 => Self::SetAcl,
            8 => Self::GetChildren,
            9 => Self::Sync,
            11 => Self::Ping,
            12 => Self::GetChildren2,
            13 => Self::Check,
            14 => Self::Multi,
            15 => Self::Create2,
            16 => Self::Reconfig,
            17 => Self::CheckWatches,
            18 => Self::RemoveWatches,
            19 => Self::CreateContainer,
            21 => Self::CreateTtl,
            22 => Self::MultiRead,
            100 => Self::Auth,
            101 => Self::SetWatches,
            102 => Self::Sasl,
            103 => Self::GetEphemerals,
            104 => Self::GetAllChildrenNumber,
            105 => Self::SetWatches2,
            106 => Self::AddWatch,
            107 => Self::WhoAmI,
            -11 => Self::CloseSession,
            _ => return None,
        })
    }

    /// As [`Self::from_wire`], but also with the operations of Keeper and of Corral.
    pub const fn from_any_dialect(number: i32) -> Option<Self> {
        Some(match number {
            500 => Self::FilteredList,
            501 => Self::CheckNotExists,
            502 => Self::CreateIfNotExists,
            503 => Self::RemoveRecursive,
            504 => Self::CheckStat,
            506 => Self::ListWithDetails,
            7001 => Self::RaiseCounters,
            -14 => Self::KeeperMulti,
            _ => return Self::from_wire(number),
        })
    }

    /// Returns the opcode.
    pub const fn to_wire(self) -> i32 {
        self as i32
    }

    /// The first feature level at which the operation may be proposed. A build without that level
    /// would stop at the opcode in the log. Operations that never enter the log have the level 0.
    pub const fn first_level(self) -> u32 {
        match self {
            Self::Create
            | Self::Delete
            | Self::Exists
            | Self::GetData
            | Self::SetData
            | Self::GetAcl
            | Self::SetAcl
            | Self::GetChildren
            | Self::Sync
            | Self::Ping
            | Self::GetChildren2
            | Self::Check
            | Self::Multi
            | Self::Create2
            | Self::Reconfig
            | Self::CheckWatches
            | Self::RemoveWatches
            | Self::CreateContainer
            | Self::CreateTtl
            | Self::MultiRead
            | Self::Auth
            | Self::SetWatches
            | Self::Sasl
            | Self::GetEphemerals
            | Self::GetAllChildrenNumber
            | Self::SetWatches2
            | Self::AddWatch
            | Self::WhoAmI
            | Self::CloseSession
            | Self::FilteredList
            | Self::ListWithDetails => 0,
            Self::CheckNotExists
            | Self::CreateIfNotExists
            | Self::RemoveRecursive
            | Self::CheckStat
            | Self::KeeperMulti => 2,
            Self::RaiseCounters => 3,
        }
    }

    /// Whether the opcode is reserved for ZooKeeper's own servers: createSession and
    /// deleteContainer. ZooKeeper accepts them from every client without checking an ACL
    /// (`proto/protocol.md`, "Malformed and unknown input").
    pub const fn is_internal(number: i32) -> bool {
        matches!(number, -10 | 20)
    }
}

/// A request, classified by how the server processes it.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Changes the replicated state. The body enters the log unparsed. It is parsed when the entry
    /// is applied, so that a malformed write fails in the order of the session's writes.
    Write(OpCode, Bytes),
    /// Answered from the state of this member.
    Read(Read),
    /// Answered when this member has applied everything that was committed before the request.
    Sync(Option<Text>),
    /// Keeps the session alive.
    Ping,
    /// Adds an identity to the connection.
    Auth(Auth),
    /// Continues a SASL exchange.
    Sasl(Bytes),
    /// Restores the watches of a client after a reconnect.
    SetWatches(SetWatches),
    /// Sets a persistent watch.
    AddWatch {
        /// The watched znode, or the root of the watched subtree.
        path: Text,
        /// Whether the watch covers the whole subtree.
        recursive: bool,
    },
    /// Checks for watches, or removes them.
    FindWatches {
        /// The watched znode.
        path: Text,
        /// The kind of watch.
        kind: WatcherType,
        /// Whether to remove the watches that are found.
        remove: bool,
    },
    /// Returns the identities of the connection.
    WhoAmI,
    /// A `getData` of a fact about this server, which is not a znode. Carries the answer.
    Fact(Bytes),
    /// A `getData` below [`EXPLANATIONS`]. Carries the rest of its path.
    Question(String),
    /// An opcode that is unknown or not supported.
    Unsupported(i32),
    /// An opcode that is reserved for ZooKeeper's servers. No client library sends it, so the
    /// server ends the connection.
    Internal,
}

impl Request {
    /// Returns the request if an ensemble at this feature level can serve it.
    ///
    /// # Errors
    /// `Unimplemented` (-6) for a write that some member may not know yet.
    pub fn require_level(self, level: u32) -> Result<Self, Code> {
        match self {
            Self::Write(op, _) if level < op.first_level() => Err(Code::Unimplemented),
            request => Ok(request),
        }
    }
}

/// A request that is answered from the state of this member. It changes nothing but watches.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the fields are the protocol's own: the path asked about, and whether to watch it"
)]
pub enum Read {
    Exists {
        path: Text,
        watch: bool,
    },
    GetData {
        path: Text,
        watch: bool,
    },
    GetAcl {
        path: Text,
    },
    GetChildren {
        path: Text,
        watch: bool,
    },
    GetChildren2 {
        path: Text,
        watch: bool,
    },
    GetEphemerals {
        prefix: Option<Text>,
    },
    GetAllChildrenNumber {
        path: Text,
    },
    /// Each is a `GetData` or a `GetChildren` without a watch.
    MultiRead(Vec<Read>),
    /// Only in Keeper's dialect.
    List(List),
    /// A multiRead in Keeper's dialect. It may also have `Exists`, `GetChildren2` and `List`.
    KeeperMultiRead(Vec<Read>),
}

/// A request that changes the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are the protocol's own")]
pub enum Write {
    Create(Create),
    Delete {
        path: Text,
        version: Version,
    },
    SetData {
        path: Text,
        data: Option<Bytes>,
        version: Version,
    },
    SetAcl {
        path: Text,
        acl: Option<Vec<Acl>>,
        version: Version,
    },
    /// Only valid in a multi.
    Check {
        path: Text,
        version: Version,
    },
    /// Changes the members of the ensemble. Not valid in a multi.
    Reconfig(Reconfig),
    /// Executes all operations or none.
    Multi(Vec<Write>),
    CloseSession,
    /// Only in Keeper's dialect.
    Keeper(KeeperWrite),
    /// Raises versions and sequence counters. Not valid in a multi.
    RaiseCounters(Vec<ZnodeCounters>),
}

impl Write {
    /// The znode that this operation would create.
    pub const fn as_create(&self) -> Option<&Create> {
        match self {
            Self::Create(create) | Self::Keeper(KeeperWrite::CreateIfNotExists(create)) => Some(create),
            _ => None,
        }
    }
}

/// A request to change the members of the ensemble (`proto/protocol.md`, "`/zookeeper/config` and
/// reconfig").
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reconfig {
    /// Members to add or to change: `server.N=...`, separated by commas.
    pub joining: Option<Text>,
    /// Ids of members to remove, separated by commas.
    pub leaving: Option<Text>,
    /// The complete new list of members, separated by commas or line ends. If it is present, the
    /// other two lists are ignored.
    pub members: Option<Text>,
    /// The expected version of the current configuration, or -1 for any.
    pub version: i64,
}

/// Longest time to live of a znode, in milliseconds. ZooKeeper stores it in 40 bits.
pub const TTL_MAX_MS: i64 = (1 << 40) - 1;

/// A request to create a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create {
    /// The path, without the counter if the znode is sequential.
    pub path: Text,
    /// The data. Null and empty are different.
    pub data: Option<Bytes>,
    /// The ACL. Null and empty ones are rejected.
    pub acl: Option<Vec<Acl>>,
    /// The flags as the client sent them. Unknown flags fail with an error code; the request is not
    /// malformed.
    pub flags: i32,
    /// Time to live in milliseconds, if the operation has that field.
    pub ttl: Option<i64>,
    /// Whether the operation is `createContainer`. It creates a container, whatever the flags say.
    pub container: bool,
    /// Whether the reply has the stat: for all operations except `create`.
    pub with_stat: bool,
}

/// The kind of znode to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateMode {
    /// When the znode is deleted.
    pub lifetime: Lifetime,
    /// Whether the parent's counter is appended to the name.
    pub sequential: bool,
}

/// When a znode is deleted, unless a client deletes it before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Never.
    Persistent,
    /// When its session ends.
    Ephemeral,
    /// After its last child.
    Container,
    /// When it has no children and was not written for this many milliseconds.
    Ttl(i64),
}

impl Create {
    /// Returns the kind of znode to create (`proto/protocol.md`, "Create flags"). As in ZooKeeper,
    /// flags 4 mean a plain persistent znode unless the operation is `createContainer`.
    ///
    /// # Errors
    /// In this order: [`Code::BadArguments`] for unknown flags, [`Code::Unimplemented`] for TTL
    /// flags if `ttl_enabled` is false, [`Code::BadArguments`] for an invalid time to live.
    pub const fn mode(&self, ttl_enabled: bool) -> Result<CreateMode, Code> {
        // The flags: 0 persistent, 1 ephemeral, 2 sequential, 3 ephemeral and sequential,
        // 4 container, 5 with a time to live, 6 with a time to live and sequential.
        let (lifetime, sequential) = match (self.flags, self.ttl) {
            (5 | 6, _) if !ttl_enabled => return Err(Code::Unimplemented),
            (5 | 6, Some(ttl @ 1..=TTL_MAX_MS)) => (Lifetime::Ttl(ttl), self.flags == 6),
            // `createTTL` creates no other kinds. ZooKeeper accepts a negative time to live here,
            // and its servers then stop with an error.
            (5 | 6, _) | (0..=4, Some(_)) => return Err(Code::BadArguments),
            (0 | 4, None) => (Lifetime::Persistent, false),
            (1, None) => (Lifetime::Ephemeral, false),
            (2, None) => (Lifetime::Persistent, true),
            (3, None) => (Lifetime::Ephemeral, true),
            _ => return Err(Code::BadArguments),
        };
        Ok(CreateMode { lifetime: if self.container { Lifetime::Container } else { lifetime }, sequential })
    }
}

/// Credentials of an auth request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auth {
    /// The authentication scheme.
    pub scheme: Text,
    /// The credentials, in the form that the scheme defines.
    pub credentials: Bytes,
}

/// The watches that a client restores after a reconnect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetWatches {
    /// The last zxid that the client has seen.
    pub relative_zxid: Zxid,
    /// One-shot watches on the data of znodes that existed.
    pub data: Vec<Text>,
    /// One-shot watches on znodes that did not exist.
    pub exist: Vec<Text>,
    /// One-shot watches on children.
    pub child: Vec<Text>,
    /// Persistent watches.
    pub persistent: Vec<Text>,
    /// Persistent recursive watches.
    pub recursive: Vec<Text>,
}

/// The kind of watch that a request checks for or removes.
#[repr(i32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the protocol's own")]
pub enum WatcherType {
    Children = 1,
    Data = 2,
    Any = 3,
    Persistent = 4,
    PersistentRecursive = 5,
}

/// The first request of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectRequest {
    /// The last zxid that the client has seen, on any member.
    pub last_zxid: Zxid,
    /// The requested session timeout, in milliseconds.
    pub timeout_ms: i32,
    /// The session to resume, or [`SessionId::NONE`] to open one.
    pub session: SessionId,
    /// The password of that session.
    pub password: Bytes,
    /// Whether the client accepts a read-only session. `None` if the request lacks this field.
    /// The response must then lack it too.
    pub read_only: Option<bool>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(flags: i32, ttl: Option<i64>, container: bool, expected: Result<(Lifetime, bool), Code>) {
        let path = Text::from_static("/a");
        let create = Create { path, data: None, acl: None, flags, ttl, container, with_stat: true };
        let mode = create.mode(true).map(|mode| (mode.lifetime, mode.sequential));
        assert_eq!(mode, expected, "flags {flags}, ttl {ttl:?}, container {container}");
    }

    #[test]
    fn flags_and_opcode_decide_the_kind_of_znode() {
        check(0, None, false, Ok((Lifetime::Persistent, false)));
        check(1, None, false, Ok((Lifetime::Ephemeral, false)));
        check(2, None, false, Ok((Lifetime::Persistent, true)));
        check(3, None, false, Ok((Lifetime::Ephemeral, true)));
        check(4, None, false, Ok((Lifetime::Persistent, false)));
        check(0, None, true, Ok((Lifetime::Container, false)));
        check(1, None, true, Ok((Lifetime::Container, false)));
        check(3, None, true, Ok((Lifetime::Container, true)));
        check(5, Some(1), false, Ok((Lifetime::Ttl(1), false)));
        check(6, Some(TTL_MAX_MS), false, Ok((Lifetime::Ttl(TTL_MAX_MS), true)));
        for (flags, ttl) in [(5, Some(0)), (5, Some(-1)), (6, Some(TTL_MAX_MS + 1)), (5, None), (0, Some(1))]
        {
            check(flags, ttl, false, Err(Code::BadArguments));
        }
        check(5, None, true, Err(Code::BadArguments));
        for flags in [-1, 7, i32::MIN] {
            check(flags, None, false, Err(Code::BadArguments));
            check(flags, Some(1), false, Err(Code::BadArguments));
        }
    }

    #[test]
    fn disabled_ttl_is_reported_before_an_invalid_time_to_live() {
        let path = Text::from_static("/a");
        let create =
            Create { path, data: None, acl: None, flags: 5, ttl: None, container: false, with_stat: true };
        assert_eq!(create.mode(false), Err(Code::Unimplemented));
        assert_eq!(
            Create { flags: 6, ttl: Some(-5), ..create.clone() }.mode(false),
            Err(Code::Unimplemented)
        );
        assert_eq!(Create { flags: 7, ..create.clone() }.mode(false), Err(Code::BadArguments));
        assert_eq!(Create { flags: 0, ttl: Some(5), ..create }.mode(false), Err(Code::BadArguments));
    }

    #[test]
    fn write_is_unimplemented_below_its_first_level() {
        let request = Request::Write(OpCode::RaiseCounters, Bytes::new());
        assert_eq!(request.clone().require_level(2), Err(Code::Unimplemented));
        assert_eq!(request.clone().require_level(3), Ok(request));
    }

    /// The previous release stops at any other opcode in its log.
    #[test]
    fn new_opcode_needs_an_unreleased_level() {
        let released =
            [-14..=-14, -11..=-11, 1..=9, 11..=19, 21..=22, 100..=107, 500..=504, 506..=506, 7001..=7001];
        for op in (-10_000..10_000).filter_map(OpCode::from_any_dialect) {
            let is_released = released.iter().any(|numbers| numbers.contains(&op.to_wire()));
            assert_eq!(
                op.first_level() <= crate::release::PREVIOUS_RELEASE.feature_level,
                is_released,
                "{op:?}"
            );
        }
    }
}
