//! Defines the records of the archive, and the groups that share its space.
//!
//! A full archive drops records from its largest groups, so that a flood displaces only its own
//! records. Groups are nested. The deletion of `/app/queue/task-0000000017` belongs to the
//! deletions by clients, within these to `/app`, then to `/app/queue`, to its author, and to the
//! names that begin with `task-`.
//!
//! The file stores records as JSON, which later releases must be able to read. So do not rename
//! anything here or in the types that records contain, and give new fields a default.
use std::hash::{BuildHasher as _, Hash};

use foldhash::fast::FixedState;
use machine::Millis;
use proto::{SessionId, ZnodePath};
use serde::{Deserialize, Serialize};

use crate::recorder::author::Author;
use crate::recorder::moment::Moment;
use crate::recorder::series::MemberEvent;
use crate::recorder::session_report::SessionReport;
use crate::recorder::sessions::SessionEvent;

/// Something that an operator may ask about days later.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Record {
    /// A deletion or a change of an ACL.
    Change(RareChange),
    /// A session has expired.
    Expiry(Box<Expiry>),
    /// A client has lost its watches with its session.
    StaleClient(Box<StaleClient>),
    /// Something has happened to this member.
    Member(MemberEvent),
}

/// A deletion or a change of an ACL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RareChange {
    /// The zxid and the time of the transaction.
    pub at: Moment,
    /// The changed znode.
    pub path: ZnodePath,
    /// Whether the znode was deleted. Otherwise its ACL was changed.
    pub is_deletion: bool,
    /// Who made the change.
    pub author: Author,
}

/// An expired session, with everything that this member knew about it. These facts are kept or
/// dropped together, because a subset could suggest the wrong cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Expiry {
    /// The event that ended the session.
    pub end: SessionEvent,
    /// What this member knew about the session. The serialized name is permanent.
    #[serde(rename = "testimony")]
    pub session_report: SessionReport,
}

/// An expired session whose address has since opened new sessions that lack its watches.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StaleClient {
    /// The end of the session that had the watches.
    pub end: SessionEvent,
    /// The later sessions that may belong to the same client.
    pub successors: Vec<SessionId>,
}

/// The nested groups that a record belongs to, as hashes, from the widest to the narrowest. The
/// first is its kind.
pub(super) type Groups = [u32; 8];

/// The number of groups that identify the source of a change: one for the kind, four for the
/// parent's path, and one for the author.
pub(super) const SOURCE_DEPTH: usize = 6;

impl Record {
    /// When it happened.
    pub(super) const fn time(&self) -> Millis {
        match self {
            Self::Change(change) => change.at.time,
            Self::Expiry(expiry) => expiry.end.at.time,
            Self::StaleClient(stale) => stale.end.at.time,
            Self::Member(event) => event.time,
        }
    }

    pub(super) fn groups(&self) -> Groups {
        match self {
            Self::Change(change) => groups_of_change(&change.path, change.is_deletion, &change.author),
            Self::Expiry(expiry) => groups_of_session("expiry", &expiry.end),
            Self::StaleClient(stale) => groups_of_session("stale client", &stale.end),
            Self::Member(event) => {
                [hash("member"), hash(std::mem::discriminant(&event.kind)), 0, 0, 0, 0, 0, 0]
            }
        }
    }
}

/// The groups of a session's end: the kind of record, the application, and the client's address.
fn groups_of_session(kind: &str, event: &SessionEvent) -> Groups {
    let end = event.end();
    let address = end.map(|end| &end.address);

    // Addresses change when pods restart, but an application keeps its paths.
    let ephemeral = end.and_then(|end| end.first_ephemerals.first());
    let watched = end.and_then(|end| end.first_watches.first()).map(|watch| &watch.path);
    let application = ephemeral.or(watched).map(|path| Vec::from_iter(path.split('/').map(stem)));

    [hash(kind), hash(application), hash(address), 0, 0, 0, 0, 0]
}

/// The groups of a change: its kind, the names down to its parent, its author, and its own name.
/// Apply calls this, so it allocates nothing.
pub(super) fn groups_of_change(path: &str, is_deletion: bool, author: &Author) -> Groups {
    const AUTHOR: usize = SOURCE_DEPTH - 1;
    const DEEPEST_PARENT: usize = AUTHOR - 1;

    let mut groups = Groups::default();
    groups[0] = hash((is_deletion, std::mem::discriminant(author)));

    // All deeper components of a long path share one group.
    let (parent, name) = path.rsplit_once('/').unwrap_or_default();
    for (depth, name) in parent.split('/').enumerate().skip(1) {
        let group = &mut groups[depth.min(DEEPEST_PARENT)];
        *group = hash((*group, stem(name)));
    }

    if let Author::Client { address, users, .. } = author {
        groups[AUTHOR] = hash((address, users));
    }
    groups[SOURCE_DEPTH..].copy_from_slice(&[hash(stem(name)), hash(path)]);
    groups
}

/// A name without its counter or random id, which would put each znode in a group of its own. For
/// example, `task-` for `task-0000000017`, and `_c_` for Curator's `_c_af3e…-lock-0000000002`.
fn stem(name: &str) -> &str {
    match name.bytes().position(|byte| byte.is_ascii_digit()) {
        Some(digit) => name[..digit].trim_end_matches(|c: char| c.is_ascii_hexdigit() || c == '-'),
        None => name,
    }
}

/// A collision is harmless: the two groups merely share their space.
fn hash(value: impl Hash) -> u32 {
    FixedState::default().hash_one(value) as u32
}
