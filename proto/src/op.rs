//! Encodes client requests, for the command line, the load generator and tests.
//!
//! Each constructor of [`Op`] encodes one request, and [`Op::put`] frames it with an xid.

use bytes::{Bytes, BytesMut};

use crate::Acl;
use crate::jute::write::Writer;
use crate::jute::{acl, frame};
use crate::request::{ConnectRequest, CreateMode, Lifetime, OpCode, ZnodeCounters};

/// Bytes of the xid and the opcode before a body, which `jute.maxbuffer` counts too.
pub const REQUEST_HEADER_BYTES: usize = 8;

/// Bytes of the header before each operation of a multi, and of the end marker.
pub const MULTI_HEADER_BYTES: usize = 9;

/// An encoded request without its xid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// The opcode. Tests also send unknown ones.
    pub opcode: i32,
    /// The encoded record of the operation.
    pub body: Bytes,
}

/// Flags of a create request.
pub mod flags {
    /// The znode exists until a client deletes it.
    pub const PERSISTENT: i32 = 0;
    /// The znode is deleted when its session ends.
    pub const EPHEMERAL: i32 = 1;
    /// The parent's counter is appended to the name.
    pub const SEQUENTIAL: i32 = 2;
    /// Ephemeral and sequential.
    pub const EPHEMERAL_SEQUENTIAL: i32 = 3;
    /// The znode is deleted after its last child.
    pub const CONTAINER: i32 = 4;
    /// The znode is deleted when it has no children and was not written for its time to live.
    pub const TTL: i32 = 5;
    /// With a time to live, and sequential.
    pub const TTL_SEQUENTIAL: i32 = 6;
}

impl Op {
    /// Appends the request as a frame with this xid.
    pub fn put(&self, out: &mut BytesMut, xid: i32) {
        frame::put(out, |out| {
            out.int(xid);
            out.int(self.opcode);
            out.extend_from_slice(&self.body);
        });
    }

    /// Creates a request with any opcode and any record.
    pub fn raw(op: i32, body: impl FnOnce(&mut BytesMut)) -> Self {
        let mut bytes = BytesMut::new();
        body(&mut bytes);
        Self { opcode: op, body: bytes.freeze() }
    }

    fn new(op: OpCode, body: impl FnOnce(&mut BytesMut)) -> Self {
        Self::raw(op.to_wire(), body)
    }

    /// Raises the versions and the sequence counter of one znode.
    pub fn raise_counters(ZnodeCounters { path, version, aversion, sequence }: &ZnodeCounters) -> Self {
        Self::new(OpCode::RaiseCounters, |body| {
            body.count(1);
            body.text(path);
            [version, aversion, sequence].into_iter().for_each(|number| body.int(*number));
        })
    }

    /// Joins requests of [`Self::raise_counters`] into one.
    pub fn raise_all_counters(requests: &[Self]) -> Self {
        Self::new(OpCode::RaiseCounters, |body| {
            body.count(requests.len());
            requests.iter().for_each(|request| body.extend_from_slice(&request.body[size_of::<i32>()..]));
        })
    }

    /// `create`: the reply has the path.
    pub fn create(path: &str, data: &[u8], flags: i32) -> Self {
        Self::new(OpCode::Create, |out| create_record(out, path, data, flags))
    }

    /// `create2`: the reply has the path and the stat.
    pub fn create2(path: &str, data: &[u8], flags: i32) -> Self {
        Self::new(OpCode::Create2, |out| create_record(out, path, data, flags))
    }

    /// `createContainer`: the reply has the path and the stat.
    pub fn create_container(path: &str) -> Self {
        Self::create_container_with(path, b"")
    }

    /// `createContainer` with data.
    pub fn create_container_with(path: &str, data: &[u8]) -> Self {
        Self::new(OpCode::CreateContainer, |out| create_record(out, path, data, flags::CONTAINER))
    }

    /// `createTTL`: the reply has the path and the stat.
    pub fn create_ttl(path: &str, data: &[u8], ttl_ms: i64) -> Self {
        Self::new(OpCode::CreateTtl, |out| {
            create_record(out, path, data, flags::TTL);
            out.long(ttl_ms);
        })
    }

    /// Creates any kind of znode, with any ACL and with data that may be null.
    pub fn create_znode(path: &str, data: Option<&[u8]>, entries: &[Acl], mode: CreateMode) -> Self {
        let (opcode, flags) = match (mode.lifetime, mode.sequential) {
            (Lifetime::Persistent, false) => (OpCode::Create, flags::PERSISTENT),
            (Lifetime::Persistent, true) => (OpCode::Create, flags::SEQUENTIAL),
            (Lifetime::Ephemeral, false) => (OpCode::Create, flags::EPHEMERAL),
            (Lifetime::Ephemeral, true) => (OpCode::Create, flags::EPHEMERAL_SEQUENTIAL),
            (Lifetime::Container, false) => (OpCode::CreateContainer, flags::CONTAINER),
            // No flag means "sequential container". The opcode alone makes the znode a container,
            // so the flags need only ask for the sequence number (see `Create::mode`).
            (Lifetime::Container, true) => (OpCode::CreateContainer, flags::SEQUENTIAL),
            (Lifetime::Ttl(_), false) => (OpCode::CreateTtl, flags::TTL),
            (Lifetime::Ttl(_), true) => (OpCode::CreateTtl, flags::TTL_SEQUENTIAL),
        };

        Self::new(opcode, |out| {
            out.text(path);
            out.buffer(data);
            acl::write_list(out, entries);
            out.int(flags);
            if let Lifetime::Ttl(ttl_ms) = mode.lifetime {
                out.long(ttl_ms);
            }
        })
    }

    /// `delete` of any version.
    pub fn delete(path: &str) -> Self {
        Self::delete_version(path, -1)
    }

    /// `delete` of one version (-1 for any).
    pub fn delete_version(path: &str, version: i32) -> Self {
        Self::new(OpCode::Delete, |out| path_and_version(out, path, version))
    }

    /// `check`, which is only valid in a multi.
    pub fn check(path: &str, version: i32) -> Self {
        Self::new(OpCode::Check, |out| path_and_version(out, path, version))
    }

    /// ClickHouse Keeper's `checkStat`, for a multi: the znode at `path` was created by the
    /// transaction `czxid`, and its ACL has the version `aversion` (-1 for any).
    pub fn check_creation(path: &str, czxid: i64, aversion: i32) -> Self {
        // -1 matches any value.
        let stat = crate::Stat {
            czxid,
            mzxid: -1,
            ctime: -1,
            mtime: -1,
            version: -1,
            cversion: -1,
            aversion,
            ephemeral_owner: -1,
            data_length: -1,
            num_children: -1,
            pzxid: -1,
        };
        Self::new(OpCode::CheckStat, |out| {
            out.text(path);
            out.int(crate::Version::ANY.get());
            out.stat(&stat);
        })
    }

    /// `exists`.
    pub fn exists(path: &str, watch: bool) -> Self {
        Self::new(OpCode::Exists, |out| path_and_watch(out, path, watch))
    }

    /// `getData`.
    pub fn get_data(path: &str, watch: bool) -> Self {
        Self::new(OpCode::GetData, |out| path_and_watch(out, path, watch))
    }

    /// `getChildren`.
    pub fn get_children(path: &str, watch: bool) -> Self {
        Self::new(OpCode::GetChildren, |out| path_and_watch(out, path, watch))
    }

    /// `getChildren2`.
    pub fn get_children2(path: &str, watch: bool) -> Self {
        Self::new(OpCode::GetChildren2, |out| path_and_watch(out, path, watch))
    }

    /// `setData` of one version (-1 for any).
    pub fn set_data(path: &str, data: &[u8], version: i32) -> Self {
        Self::set_nullable_data(path, Some(data), version)
    }

    /// The same with data that may be null.
    pub fn set_nullable_data(path: &str, data: Option<&[u8]>, version: i32) -> Self {
        Self::new(OpCode::SetData, |out| {
            out.text(path);
            out.buffer(data);
            out.int(version);
        })
    }

    /// `setACL` to an ACL with one entry, for any version.
    pub fn set_acl(path: &str, permissions: i32, scheme: &str, id: &str) -> Self {
        Self::new(OpCode::SetAcl, |out| {
            out.text(path);
            out.count(1);
            out.int(permissions);
            out.text(scheme);
            out.text(id);
            let any_version = -1;
            out.int(any_version);
        })
    }

    /// `setACL` to any ACL, for one version of the old one (-1 for any).
    pub fn set_acl_entries(path: &str, entries: &[Acl], aversion: i32) -> Self {
        Self::new(OpCode::SetAcl, |out| {
            out.text(path);
            acl::write_list(out, entries);
            out.int(aversion);
        })
    }

    /// The same request with a body of at least this size. Servers ignore what follows a record.
    pub fn padded(&self, bytes: usize) -> Self {
        Self::raw(self.opcode, |out| {
            out.extend_from_slice(&self.body);
            out.resize(bytes.max(self.body.len()), 0);
        })
    }

    /// `sync`.
    pub fn sync(path: &str) -> Self {
        Self::new(OpCode::Sync, |out| out.text(path))
    }

    /// A `reconfig` that replaces the member list of this version (-1 for any). `members` has all
    /// server lines, separated by commas.
    pub fn reconfig(members: &str, version: i64) -> Self {
        Self::new(OpCode::Reconfig, |out| {
            // The joining and the leaving members, which only an incremental change has.
            out.buffer(None);
            out.buffer(None);
            out.buffer(Some(members.as_bytes()));
            out.long(version);
        })
    }

    /// `ping`. Clients send it with the xid -2.
    pub fn ping() -> Self {
        Self::new(OpCode::Ping, |_| {})
    }

    /// `closeSession`.
    pub fn close_session() -> Self {
        Self::new(OpCode::CloseSession, |_| {})
    }

    /// `auth`. Clients send it with the xid -4.
    pub fn auth(scheme: &str, credentials: &[u8]) -> Self {
        Self::new(OpCode::Auth, |out| {
            // The `type` field, which servers ignore.
            out.int(0);
            out.text(scheme);
            out.buffer(Some(credentials));
        })
    }

    /// `sasl`, with one token.
    pub fn sasl(token: &[u8]) -> Self {
        Self::new(OpCode::Sasl, |out| out.buffer(Some(token)))
    }

    /// `whoAmI`.
    pub fn who_am_i() -> Self {
        Self::new(OpCode::WhoAmI, |_| {})
    }

    /// `getACL`.
    pub fn get_acl(path: &str) -> Self {
        Self::new(OpCode::GetAcl, |out| out.text(path))
    }

    /// `create` of an empty persistent znode whose ACL has one entry.
    pub fn create_with_acl(path: &str, permissions: i32, scheme: &str, id: &str) -> Self {
        Self::new(OpCode::Create, |out| {
            out.text(path);
            out.buffer(Some(b""));
            out.count(1);
            out.int(permissions);
            out.text(scheme);
            out.text(id);
            out.int(flags::PERSISTENT);
        })
    }

    /// `addWatch`: mode 0 is persistent, mode 1 persistent and recursive.
    pub fn add_watch(path: &str, mode: i32) -> Self {
        Self::new(OpCode::AddWatch, |out| {
            out.text(path);
            out.int(mode);
        })
    }

    /// `removeWatches`: kind 1 is children, 2 data, 3 any, 4 persistent, 5 persistent recursive.
    pub fn remove_watches(path: &str, kind: i32) -> Self {
        Self::new(OpCode::RemoveWatches, |out| {
            out.text(path);
            out.int(kind);
        })
    }

    /// `setWatches`: one-shot watches on data, on znodes that do not exist, and on children.
    pub fn set_watches(relative_zxid: i64, [data, exist, child]: [&[&str]; 3]) -> Self {
        Self::new(OpCode::SetWatches, |out| set_watches_record(out, relative_zxid, &[data, exist, child]))
    }

    /// `setWatches2`: like `setWatches`, followed by persistent and persistent recursive watches.
    pub fn set_watches2(relative_zxid: i64, lists: [&[&str]; 5]) -> Self {
        Self::new(OpCode::SetWatches2, |out| set_watches_record(out, relative_zxid, &lists))
    }

    /// `multi` with these operations.
    pub fn multi(operations: &[Self]) -> Self {
        Self::new(OpCode::Multi, |out| {
            for operation in operations {
                multi_header(out, operation.opcode, false);
                out.extend_from_slice(&operation.body);
            }
            // The end marker.
            multi_header(out, -1, true);
        })
    }
}

/// Appends a connect request as a frame.
pub fn put_connect_request(out: &mut BytesMut, request: &ConnectRequest) {
    frame::put(out, |out| {
        let protocol_version = 0;
        out.int(protocol_version);
        out.long(request.last_zxid.to_wire());
        out.int(request.timeout_ms);
        out.long(request.session.to_wire());
        out.buffer(Some(&request.password));
        if let Some(read_only) = request.read_only {
            out.boolean(read_only);
        }
    });
}

fn create_record(out: &mut BytesMut, path: &str, data: &[u8], flags: i32) {
    out.text(path);
    out.buffer(Some(data));
    // The ACL `world:anyone:cdrwa`.
    out.count(1);
    out.int(31);
    out.text("world");
    out.text("anyone");
    out.int(flags);
}

fn path_and_version(out: &mut BytesMut, path: &str, version: i32) {
    out.text(path);
    out.int(version);
}

fn path_and_watch(out: &mut BytesMut, path: &str, watch: bool) {
    out.text(path);
    out.boolean(watch);
}

fn set_watches_record(out: &mut BytesMut, relative_zxid: i64, lists: &[&[&str]]) {
    out.long(relative_zxid);
    for list in lists {
        out.count(list.len());
        for path in *list {
            out.text(path);
        }
    }
}

fn multi_header(out: &mut BytesMut, op: i32, done: bool) {
    out.int(op);
    out.boolean(done);
    // The error field, which has no meaning in a request.
    out.int(-1);
}
