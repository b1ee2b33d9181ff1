//! Describes the part of the tree on which the answer to a read depends.

use machine::QUOTAS;
use proto::request::{List, Read};

/// The name of the znode that shows the usage of a quota.
const USAGE_NAME: &str = "/zookeeper_stats";

/// The znodes at and below one path that a read shows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reach<'a> {
    pub(super) root: &'a str,
    /// Creations and deletions show down to this many levels below the root. Even a stat shows one
    /// level, because it counts the children.
    pub(super) depth: usize,
    /// The same for new data and versions; `None` if the answer has no stat.
    pub(super) data_depth: Option<usize>,
}

impl<'a> Reach<'a> {
    /// The reaches of a read of one path. A multiRead and `getEphemerals` have none of their own.
    pub(super) fn of(read: &'a Read) -> impl Iterator<Item = Self> {
        let own = match read {
            Read::GetChildren { path, .. } => Some(Self::new(path, 1, None)),
            Read::GetAllChildrenNumber { path } => Some(Self::new(path, usize::MAX, None)),
            Read::List(List { path, details: Some(_), .. }) => Some(Self::new(path, 2, Some(1))),
            Read::Exists { path, .. }
            | Read::GetData { path, .. }
            | Read::GetAcl { path }
            | Read::GetChildren2 { path, .. }
            | Read::List(List { path, details: None, .. }) => Some(Self::new(path, 1, Some(0))),
            Read::GetEphemerals { .. } | Read::MultiRead(_) | Read::KeeperMultiRead(_) => None,
        };

        // A usage changes with each write below its path, and is counted anew when a quota is set.
        let counted = own.and_then(Self::counted_path).into_iter().flat_map(|path| [path, QUOTAS]);
        own.into_iter().chain(counted.map(|root| Self::new(root, usize::MAX, Some(usize::MAX))))
    }

    const fn new(path: &'a str, depth: usize, data_depth: Option<usize>) -> Self {
        // The empty path names the root too.
        Self { root: if path.is_empty() { "/" } else { path }, depth, data_depth }
    }

    /// The path of the quota whose usage it shows, if any.
    fn counted_path(self) -> Option<&'a str> {
        let below_quotas = self.root.strip_prefix(QUOTAS)?;
        match self.data_depth? {
            0 => below_quotas.strip_suffix(USAGE_NAME),
            _ => Some(below_quotas),
        }
    }
}
