//! Changes the leaves of the audited trees, and records each change for the later comparison.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, ensure};
use fastrand::Rng;
use harness::codes::{BAD_VERSION, CREATED, DATA_CHANGED, DELETED, NO_NODE, NODE_EXISTS};
use harness::connection::create_with_acl_entries;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op, Session};

/// The number of directories in a tree. Each has one writer.
pub(super) const DIRECTORIES: usize = 4;

/// The number of leaves in a directory.
pub(super) const LEAVES: usize = 40;

/// One of two trees that get the same changes in the same transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tree {
    /// Everyone may read it.
    Open,
    /// Only clients with credentials may read it. The writers need none.
    Private,
}

impl Tree {
    pub(super) const BOTH: [Self; 2] = [Self::Open, Self::Private];

    pub(super) fn root(self) -> &'static str {
        if self == Self::Open { "/open" } else { "/private" }
    }

    pub(super) fn credentials(self) -> &'static str {
        if self == Self::Open { "" } else { "anna:secret" }
    }

    pub(super) fn create(self, path: &str) -> Op {
        const ALL: i32 = 31;
        const WRITE_CREATE_DELETE: i32 = 14;
        let private =
            [(ALL, "digest", "anna:Wap/fLaD11BLJBT+7fkDcVxaT7c="), (WRITE_CREATE_DELETE, "world", "anyone")];
        match self {
            Self::Open => Op::create(path, b"", PERSISTENT),
            Self::Private => create_with_acl_entries(path, PERSISTENT, private.into_iter()),
        }
    }
}

/// The only session that writes to one directory of both trees.
#[derive(Debug)]
pub(super) struct Writer {
    session: Session,
    rng: Rng,
    directory: usize,
    /// The data version of each leaf that exists.
    versions: [Option<i32>; LEAVES],
    /// The types of the changes of each leaf, in order.
    changes: [Vec<i32>; LEAVES],
}

impl Writer {
    /// Opens a session, and creates the directory.
    pub(super) fn open(ensemble: &Ensemble, directory: usize, rng: Rng) -> Result<Self> {
        let mut members = ensemble.addresses();
        let first = directory % members.len();
        members.rotate_left(first);
        let session = Session::open(&members, 60_000).map_err(|lost| anyhow!("no session: {lost:?}"))?;

        let changes = std::array::from_fn(|_| Vec::new());
        let mut writer = Self { session, rng, directory, versions: [None; LEAVES], changes };

        writer.write(|tree| tree.create(tree.root()))?;
        writer.write(|tree| tree.create(&format!("{}/{directory}", tree.root())))?;
        Ok(writer)
    }

    /// Creates, writes or deletes a random leaf other than the marker.
    pub(super) fn change_any(&mut self) -> Result<()> {
        let leaf = self.rng.usize(1..LEAVES);
        let may_delete = self.rng.usize(..4) == 0;
        self.change(leaf, may_delete)
    }

    /// Changes the marker: the first leaf, which is never deleted.
    pub(super) fn change_marker(&mut self) -> Result<()> {
        self.change(0, false)
    }

    /// Returns the types of all changes in a tree, by path.
    pub(super) fn changes(&self, tree: Tree) -> BTreeMap<String, Vec<i32>> {
        (0..LEAVES).map(|leaf| (leaf_path(tree, self.directory, leaf), self.changes[leaf].clone())).collect()
    }

    /// Returns the data version that a leaf must have.
    pub(super) fn version(&self, leaf: usize) -> Option<i32> {
        self.versions[leaf]
    }

    fn change(&mut self, leaf: usize, may_delete: bool) -> Result<()> {
        let directory = self.directory;
        let (kind, version) = match self.versions[leaf] {
            None => (CREATED, None),
            Some(version) => (if may_delete { DELETED } else { DATA_CHANGED }, Some(version)),
        };

        self.write(|tree| match (leaf_path(tree, directory, leaf), version) {
            (path, None) => tree.create(&path),
            (path, Some(version)) if may_delete => Op::delete_version(&path, version),
            (path, Some(version)) => Op::set_data(&path, b"", version),
        })?;

        self.versions[leaf] = (kind != DELETED).then(|| version.map_or(0, |version| version + 1));
        self.changes[leaf].push(kind);
        Ok(())
    }

    /// Writes exactly once: retrying a write that has succeeded fails the version check.
    fn write(&mut self, op: impl Fn(Tree) -> Op) -> Result<()> {
        let reply = self.session.call_until_answered(&Op::multi(&Tree::BOTH.map(op)));
        let error = reply.map_err(|lost| anyhow!("a writer has lost its session: {lost:?}"))?.err;
        ensure!([0, NO_NODE, NODE_EXISTS, BAD_VERSION].contains(&error), "a write has failed with {error}");
        Ok(())
    }
}

pub(super) fn leaf_path(tree: Tree, directory: usize, leaf: usize) -> String {
    format!("{}/{directory}/{leaf}", tree.root())
}
