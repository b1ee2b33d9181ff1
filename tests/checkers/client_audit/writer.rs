//! Changes the leaves of the audited trees, and records each change for the later comparison.

use anyhow::{Result, anyhow};
use fastrand::Rng;
use harness::connection::create_with_acl_entries;
use harness::op::flags::PERSISTENT;
use harness::write_tracker::{ChangeKind, WriteTracker};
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
}

/// The only session that writes to one directory of both trees.
#[derive(Debug)]
pub(super) struct Writer {
    session: Session,
    rng: Rng,
    directory: usize,
    pub(super) tracker: WriteTracker,
}

impl Writer {
    pub(super) fn open(ensemble: &Ensemble, directory: usize, rng: Rng) -> Result<Self> {
        let mut members = ensemble.addresses();
        let first = directory % members.len();
        members.rotate_left(first);
        let session = Session::open(&members, 60_000).map_err(|lost| anyhow!("no session: {lost:?}"))?;

        let mut tracker = WriteTracker::new(&[]);
        tracker.create_request = |path, _| create_request(path);
        Ok(Self { session, rng, directory, tracker })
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

    fn change(&mut self, leaf: usize, may_delete: bool) -> Result<()> {
        // After a lost reply the tracker reads the last znode, so that must be the open one.
        let paths = [Tree::Private, Tree::Open].map(|tree| leaf_path(tree, self.directory, leaf));
        let kind = match self.tracker.version(&paths[0]) {
            None => ChangeKind::Created,
            Some(_) if may_delete => ChangeKind::Deleted,
            Some(_) => ChangeKind::DataChanged,
        };
        self.tracker.execute(&mut self.session, &paths.map(|path| (path, kind)).into())
    }
}

/// Creates the roots and the directories of both trees.
pub(super) fn create_directories(ensemble: &Ensemble) {
    let mut client = ensemble.open(1);
    for root in Tree::BOTH.map(Tree::root) {
        let directories = (0..DIRECTORIES).map(|directory| format!("{root}/{directory}"));
        for path in [root.to_owned()].into_iter().chain(directories) {
            assert_eq!(client.call(&create_request(&path)).err, 0);
        }
    }
}

fn create_request(path: &str) -> Op {
    const ALL: i32 = 31;
    const WRITE_CREATE_DELETE: i32 = 14;
    let private =
        [(ALL, "digest", "anna:Wap/fLaD11BLJBT+7fkDcVxaT7c="), (WRITE_CREATE_DELETE, "world", "anyone")];

    if path.starts_with(Tree::Private.root()) {
        create_with_acl_entries(path, PERSISTENT, private.into_iter())
    } else {
        Op::create(path, b"", PERSISTENT)
    }
}

pub(super) fn leaf_path(tree: Tree, directory: usize, leaf: usize) -> String {
    format!("{}/{directory}/{leaf}", tree.root())
}
