//! Predicts which reads a log entry can change, without applying it.
//!
//! The prediction errs on one side only: a write that will fail still counts.

use std::collections::HashMap;
use std::hash::BuildHasher;

use bytes::Bytes;
use foldhash::fast::FixedState;
use machine::{Action, CONFIG, QUOTAS};
use proto::SessionId;
use proto::request::{Create, KeeperWrite, List, Read, Write};

use storage::entry;

/// The most ending sessions of one entry whose ephemeral znodes each read looks up. With more, the
/// entry touches every read.
const ENDING_SESSIONS_MAX: usize = 16;

/// What the transactions of one entry may change.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// The hash of each [`Target`], with its writer if that is a single session.
    targets: HashMap<u64, Option<SessionId>, FixedState>,
    ending_sessions: Vec<SessionId>,
}

/// A part of the tree that a write changes.
#[derive(Hash)]
enum Target<'a> {
    /// The data, ACL, stat or list of children of one znode.
    Znode(&'a str),
    /// Each znode whose path is this text and a counter.
    Sequence(&'a str),
    WholeTree,
}

impl<'a> Target<'a> {
    /// The prefix of a sequential znode may itself end in digits, and its counter may be negative.
    fn sequence_of(path: &'a str) -> Self {
        Self::Sequence(path.trim_end_matches(|last: char| last.is_ascii_digit() || last == '-'))
    }

    fn key(&self) -> u64 {
        FixedState::default().hash_one(self)
    }
}

impl Footprint {
    /// The footprint of an encoded entry. A damaged one has none, because apply stops there.
    pub(super) fn of_batch(batch: &Bytes) -> Self {
        let mut footprint = Self::default();
        for command in entry::decode(batch).unwrap_or_default() {
            footprint.add_action(&command.action);
        }
        footprint
    }

    fn add_action(&mut self, action: &Action) {
        match action {
            Action::Write { session, operation, .. } => {
                if let Some(write) = &operation.write {
                    self.add_write(write, *session);
                }
            }
            Action::ExpireSession { session, .. } => self.ending_sessions.push(*session),
            Action::ExpireZnode { path, .. } => self.add_with_parent(path, None),
            Action::SetMemberList { .. } => self.add(&Target::Znode(CONFIG), None),
            Action::Open { .. }
            | Action::Attach { .. }
            | Action::UpdateWatches { .. }
            | Action::ConfirmEvents { .. }
            | Action::FinishReconfig { .. }
            | Action::SetClusterId { .. }
            | Action::RaiseFeatureLevel { .. } => {}
        }
    }

    fn add_write(&mut self, write: &Write, session: SessionId) {
        let writer = Some(session);
        match write {
            Write::Create(create) | Write::Keeper(KeeperWrite::CreateIfNotExists(create)) => {
                self.add_create(create, writer);
            }
            Write::Delete { path, .. } => self.add_with_parent(path, writer),
            Write::SetData { path, .. } | Write::SetAcl { path, .. } => {
                self.add(&Target::Znode(path), writer);
            }
            Write::Multi(writes) => writes.iter().for_each(|write| self.add_write(write, session)),
            Write::CloseSession => self.ending_sessions.push(session),
            Write::RaiseCounters(_) | Write::Keeper(KeeperWrite::RemoveRecursive { .. }) => {
                self.add(&Target::WholeTree, writer);
            }
            Write::Check { .. }
            | Write::Reconfig(_)
            | Write::Keeper(KeeperWrite::CheckNotExists { .. } | KeeperWrite::CheckStat { .. }) => {}
        }
    }

    fn add_create(&mut self, create: &Create, writer: Option<SessionId>) {
        self.add_with_parent(&create.path, writer);
        if create.mode(true).is_ok_and(|mode| mode.sequential) {
            self.add(&Target::sequence_of(&create.path), writer);
        }
    }

    fn add_with_parent(&mut self, path: &str, writer: Option<SessionId>) {
        let parent = path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty());
        self.add(&Target::Znode(path), writer);
        self.add(&Target::Znode(parent.unwrap_or("/")), writer);
    }

    fn add(&mut self, target: &Target<'_>, writer: Option<SessionId>) {
        let known = self.targets.entry(target.key()).or_insert(writer);
        *known = known.filter(|known| Some(*known) == writer);
    }

    /// Whether the entry may change the answer to this read. The reader's own writes do not count,
    /// because its connection answers them first anyway.
    ///
    /// `owns_znodes` says whether a session has ephemeral znodes in the replica. Those that it is
    /// about to create are in a footprint themselves.
    pub(super) fn touches(
        &self,
        read: &Read,
        reader: SessionId,
        owns_znodes: impl Fn(SessionId) -> bool,
    ) -> bool {
        self.has_target_of(read, reader)
            || self.ending_sessions.len() > ENDING_SESSIONS_MAX
            || self.ending_sessions.iter().copied().any(owns_znodes)
    }

    fn has_target_of(&self, read: &Read, reader: SessionId) -> bool {
        let is_foreign = |writer: &Option<SessionId>| *writer != Some(reader);
        match read {
            Read::MultiRead(reads) | Read::KeeperMultiRead(reads) => {
                reads.iter().any(|read| self.has_target_of(read, reader))
            }
            Read::Exists { path, .. }
            | Read::GetData { path, .. }
            | Read::GetAcl { path }
            | Read::GetChildren { path, .. }
            | Read::GetChildren2 { path, .. }
            | Read::List(List { path, details: None, .. })
                if !path.starts_with(QUOTAS) =>
            {
                let targets = [Target::Znode(path), Target::sequence_of(path), Target::WholeTree];
                targets.iter().filter_map(|target| self.targets.get(&target.key())).any(is_foreign)
            }
            // These reads depend on many znodes, and so does the usage of a quota.
            _ => self.targets.values().any(is_foreign),
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::Version;

    use super::*;

    const WRITER: SessionId = SessionId::from_wire(1);
    const READER: SessionId = SessionId::from_wire(2);

    fn create(path: &'static str, flags: i32) -> Write {
        let path = path.into();
        Write::Create(Create {
            path,
            data: None,
            acl: None,
            flags,
            ttl: None,
            container: false,
            with_stat: false,
        })
    }

    fn set(path: &'static str) -> Write {
        Write::SetData { path: path.into(), data: None, version: Version::ANY }
    }

    fn get(path: &'static str) -> Read {
        Read::GetData { path: path.into(), watch: false }
    }

    fn footprint(writes: &[(SessionId, &Write)]) -> Footprint {
        let mut footprint = Footprint::default();
        writes.iter().for_each(|(session, write)| footprint.add_write(write, *session));
        footprint
    }

    #[test]
    fn write_touches_the_reads_that_it_can_change_and_no_others() {
        let delete = Write::Delete { path: "/a/b".into(), version: Version::ANY };
        let check = Write::Check { path: "/a".into(), version: Version::ANY };
        let removal = Write::Keeper(KeeperWrite::RemoveRecursive { path: "/a".into(), znodes_max: 9 });
        let count = Read::GetAllChildrenNumber { path: "/".into() };

        for (write, touched, untouched) in [
            (
                set("/a/b"),
                vec![get("/a/b"), get("/zookeeper/quota/a/zookeeper_stats")],
                vec![get("/a"), get("/a/c")],
            ),
            (create("/a", 0), vec![get("/a"), get("/"), count], vec![get("/a1"), get("/b")]),
            (delete, vec![get("/a/b"), get("/a")], vec![get("/"), get("/a/c")]),
            (create("/a/n1-", 3), vec![get("/a/n1-0000000007"), get("/a")], vec![get("/a/m-0000000007")]),
            (create("/a/", 2), vec![get("/a/0000000007"), get("/a/-2147483648")], vec![get("/a/b")]),
            (Write::Multi(vec![check, set("/b")]), vec![get("/b")], vec![get("/a")]),
            (
                set("/b"),
                vec![Read::MultiRead(vec![get("/a"), get("/b")])],
                vec![Read::MultiRead(vec![get("/a")])],
            ),
            (removal, vec![get("/a/b/c")], vec![]),
        ] {
            let footprint = footprint(&[(WRITER, &write)]);
            let touches = |read: &Read| footprint.touches(read, READER, |_| true);
            assert!(touched.iter().all(touches), "{write:?}");
            assert!(!untouched.iter().any(touches), "{write:?}");
        }
    }

    #[test]
    fn own_writes_hold_no_read_back_and_hide_no_others() {
        let write = set("/a");
        for (writers, expected) in
            [([READER, READER], false), ([READER, WRITER], true), ([WRITER, READER], true)]
        {
            let footprint = footprint(&writers.map(|writer| (writer, &write)));
            assert_eq!(footprint.touches(&get("/a"), READER, |_| false), expected, "{writers:?}");
        }
    }

    #[test]
    fn end_of_a_session_counts_only_if_it_has_ephemeral_znodes() {
        let footprint = footprint(&[(WRITER, &Write::CloseSession)]);
        assert!(footprint.touches(&get("/lock"), READER, |session| session == WRITER));
        assert!(!footprint.touches(&get("/lock"), READER, |session| session == READER));
    }
}
