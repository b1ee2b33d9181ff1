//! Defines the requests of a burst, and the parts of their replies that are checked.
//!
//! A *burst* is a series of pipelined requests. Its writes go to the client's *own* znodes, which
//! no other client writes.

use checkers::watch_checker::history::Watch;
use checkers::watch_checker::paths::{PathId, Paths};
use harness::Op;
use harness::connection::Reply;
use harness::op::flags::PERSISTENT;

/// A write to one of the client's own znodes. The data of a znode is a number.
#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    Create { path: PathId, value: u64 },
    SetData { path: PathId, value: u64, version: i32 },
    Delete { path: PathId },
}

/// Kind of a read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Read {
    GetData { watch: bool },
    Exists { watch: bool },
    GetChildren { watch: bool },
    GetAcl,
}

/// A request of a burst.
#[derive(Clone, Debug)]
pub(super) enum Request {
    /// One write, or a multi of several.
    Write(Vec<Write>),
    Read(Read, PathId),
    Ping,
    Sync,
    AddWatch(Watch, PathId),
    RemoveWatch(Watch, PathId),
}

/// What a reply says about the znodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    /// The error code of the request, or of the operation that failed in a multi.
    Failed(i32),
    Data {
        data: String,
        version: i32,
    },
    Stat {
        version: i32,
        children: usize,
    },
    /// The paths of the children, in ascending order.
    Children(Vec<String>),
}

impl Write {
    fn encode(self, paths: &Paths) -> Op {
        match self {
            Self::Create { path, value } => {
                Op::create(paths.name(path), value.to_string().as_bytes(), PERSISTENT)
            }
            Self::SetData { path, value, version } => {
                Op::set_data(paths.name(path), value.to_string().as_bytes(), version)
            }
            Self::Delete { path } => Op::delete(paths.name(path)),
        }
    }
}

impl Request {
    /// Returns the watch that the request asks for.
    pub(super) fn watch(&self) -> Option<(Watch, PathId)> {
        match *self {
            Self::Read(Read::GetData { watch: true }, path) => Some((Watch::Data, path)),
            Self::Read(Read::Exists { watch: true }, path) => Some((Watch::Exists, path)),
            Self::Read(Read::GetChildren { watch: true }, path) => Some((Watch::Child, path)),
            Self::AddWatch(watch, path) => Some((watch, path)),
            _ => None,
        }
    }

    pub(super) fn encode(&self, paths: &Paths) -> Op {
        match *self {
            Self::Write(ref writes) => match writes[..] {
                [write] => write.encode(paths),
                _ => Op::multi(&writes.iter().map(|write| write.encode(paths)).collect::<Vec<_>>()),
            },
            Self::Read(Read::GetData { watch }, path) => Op::get_data(paths.name(path), watch),
            Self::Read(Read::Exists { watch }, path) => Op::exists(paths.name(path), watch),
            Self::Read(Read::GetChildren { watch }, path) => Op::get_children(paths.name(path), watch),
            Self::Read(Read::GetAcl, path) => Op::get_acl(paths.name(path)),
            Self::Ping => Op::ping(),
            Self::Sync => Op::sync("/"),
            Self::AddWatch(watch, path) => watch.set_request(paths.name(path)),
            Self::RemoveWatch(watch, path) => watch.remove_request(paths.name(path)),
        }
    }

    /// Decodes the reply to this request.
    pub(super) fn decode_reply(&self, paths: &Paths, reply: &Reply) -> Answer {
        match *self {
            _ if reply.err != 0 => Answer::Failed(reply.err),
            // All results of a failed multi have the type -1.
            Self::Write(ref writes) if writes.len() > 1 && reply.body.starts_with(&[0xff; 4]) => {
                Answer::Failed(reply.multi_errors().into_iter().find(|err| *err != 0).unwrap_or_default())
            }
            Self::Read(Read::GetData { .. }, _) => {
                let (data, stat) = reply.data();
                let data = String::from_utf8_lossy(&data.unwrap_or_default()).into_owned();
                Answer::Data { data, version: stat.version }
            }
            Self::Read(Read::Exists { .. }, _) => {
                let stat = reply.stat();
                Answer::Stat { version: stat.version, children: stat.num_children.try_into().unwrap() }
            }
            Self::Read(Read::GetChildren { .. }, path) => {
                let parent = paths.name(path);
                Answer::Children(reply.children().iter().map(|name| format!("{parent}/{name}")).collect())
            }
            _ => Answer::Done,
        }
    }
}
