//! Holds an image: a copy of a subtree that is independent of its source and its path.
//!
//! `corral dump`, `load` and `copy` first read a subtree into an [`Image`], and then write that to
//! a file or a server. Paths are relative to the subtree's root, so the image can be loaded
//! anywhere.
use std::collections::HashSet;

use anyhow::{Context as _, Result, ensure};
use proto::request::Lifetime;
use proto::{Acl, ArcSlice, Id, Text};
use serde::{Deserialize, Serialize};

use super::access::is_temporary;
use super::values::{Value, Values};
use crate::cli::reason::Reason;
use crate::cli::znode::target::join;

/// Where an image comes from, and what it lacks.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    /// The path of the subtree, without a chroot.
    pub(super) root: String,
    /// When it was read, or when its backup was taken.
    pub(super) time: String,
    /// Whether containers and TTL znodes are marked as such. To a client they look persistent.
    pub(super) has_kinds: bool,
    /// Whether its backup was taken without a leader.
    pub(super) is_stale: bool,
    /// The subtrees that were left out, because an ACL hid them.
    pub(super) omitted: Vec<String>,
}

/// One znode of an image.
#[derive(Debug)]
pub(super) struct ImageZnode {
    /// Its path below the root; empty for the root.
    pub(super) suffix: Box<str>,
    /// Where its data is stored in [`Image::values`].
    pub(super) data: Value,
    pub(super) acl: ArcSlice<Acl>,
    pub(super) lifetime: Lifetime,
    /// The number that its next sequential child would get.
    pub(super) counter: u32,
    pub(super) version: i32,
    pub(super) aversion: i32,
}

/// A subtree.
///
/// Invariants:
/// * the znodes are ordered by path, so the root is first and each parent precedes its children;
/// * every znode except the root has its parent in the image, and no parent is ephemeral.
#[derive(Debug)]
pub(super) struct Image {
    pub(super) origin: Origin,
    pub(super) znodes: Vec<ImageZnode>,
    /// The data of all znodes, which may be in a temporary file.
    pub(super) values: Values,
    /// For each znode, the index of its parent. The root's entry is unused.
    parents: Vec<u32>,
}

impl Image {
    /// Orders the znodes, and checks that they form a tree.
    pub(super) fn new(origin: Origin, mut znodes: Vec<ImageZnode>, values: Values) -> Result<Self> {
        znodes.sort_unstable_by(|one, other| one.suffix.cmp(&other.suffix));
        ensure!(
            znodes.first().is_some_and(|root| root.suffix.is_empty()),
            Reason::NoNode.with(format_args!("it has no znode {}", origin.root))
        );

        let mut parents = vec![0];
        for [before, znode] in znodes.array_windows() {
            let damaged =
                |fault| Reason::Damaged.with(format_args!("{} {fault}", join(&origin.root, &znode.suffix)));
            ensure!(before.suffix != znode.suffix, damaged("appears twice"));
            let parent = znode.suffix.rsplit_once('/').map_or("", |(parent, _)| parent);
            let found = znodes.binary_search_by(|other| (*other.suffix).cmp(parent)).ok();
            let found = found.filter(|at| znodes[*at].lifetime != Lifetime::Ephemeral);
            parents.push(found.with_context(|| damaged("has no parent"))?.try_into()?);
        }
        Ok(Self { origin, znodes, values, parents })
    }

    /// The index of a znode's parent; `None` for the root.
    pub(super) fn parent(&self, index: usize) -> Option<usize> {
        (index > 0).then(|| self.parents[index] as usize)
    }

    /// The data of a znode.
    pub(super) fn data(&self, index: usize) -> Result<Option<Vec<u8>>> {
        self.values.get(self.znodes[index].data).context("cannot read the temporary file")
    }
}

/// Interns ACLs, in the normalized form in which a server would store them.
#[derive(Default)]
pub(super) struct SharedAcls(HashSet<ArcSlice<Acl>>);

impl SharedAcls {
    /// Returns the shared copy of an ACL.
    pub(super) fn share(&mut self, acl: &[Acl]) -> ArcSlice<Acl> {
        if let Some(known) = self.0.get(acl) {
            return known.clone();
        }

        // Copy the strings, because they may point into a large buffer.
        let copied = |text: &Text| Text::from(&**text);
        let copy =
            |entry: &Acl| Acl { id: Id::new(copied(&entry.id.scheme), copied(&entry.id.id)), ..*entry };
        // Leave out duplicates, and the entry that an interrupted load may have left behind.
        let mut seen = HashSet::new();
        let mut entries = Vec::new();
        for entry in acl {
            if !is_temporary(entry) && seen.insert(entry) {
                entries.push(copy(entry));
            }
        }

        // An empty ACL permits everything, but no client can set it.
        if entries.is_empty() {
            entries.push(Acl::open());
        }

        let shared = ArcSlice::from(entries);
        self.0.insert(shared.clone());
        shared
    }
}
