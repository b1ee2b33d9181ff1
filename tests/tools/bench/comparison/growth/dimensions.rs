//! Lists the dimensions in which a load can grow, with their sizes.

use anyhow::Result;

use super::trial::Trial;
use super::{session_loads, znode_loads};

/// A small run divides the sizes by this.
const SMALL_DIVISOR: usize = 20;

/// A load with a size.
#[derive(Debug)]
pub(crate) struct Dimension {
    /// Name on the command line.
    pub(crate) id: &'static str,
    /// What the sizes count.
    pub(super) description: &'static str,
    /// The second size makes ten times the work of the first, and takes Corral a few seconds.
    sizes: [usize; 2],
    pub(super) load: fn(&mut Trial, usize) -> Result<()>,
}

/// All dimensions, in the order of their runs.
pub(crate) const DIMENSIONS: [Dimension; 11] = [
    Dimension {
        id: "grow-sessions",
        description: "sessions",
        sizes: [1_500, 15_000],
        load: session_loads::open_and_close,
    },
    Dimension {
        id: "grow-watchers",
        description: "watchers of one path",
        sizes: [1_500, 15_000],
        load: session_loads::watch_one_path,
    },
    Dimension {
        id: "grow-persistent",
        description: "persistent watches",
        sizes: [10_000, 100_000],
        load: session_loads::watch_persistently,
    },
    Dimension {
        id: "grow-recursive",
        description: "recursive watches",
        sizes: [10_000, 100_000],
        load: session_loads::watch_recursively,
    },
    Dimension {
        id: "grow-children",
        description: "children of one znode",
        sizes: [15_000, 150_000],
        load: znode_loads::fill_and_empty_parent,
    },
    // The work is the bytes of all paths. A chain of n levels has about n² of them, so the depth
    // grows by √10. `ANCESTOR_PATH_BYTES_MAX` allows about 1,400 levels.
    Dimension {
        id: "grow-depth",
        description: "levels of a chain (ten times the bytes of paths)",
        sizes: [400, 1_265],
        load: znode_loads::build_and_remove_chains,
    },
    Dimension {
        id: "grow-ephemerals",
        description: "ephemerals of one session",
        sizes: [15_000, 150_000],
        load: znode_loads::own_ephemerals,
    },
    Dimension {
        id: "grow-acls",
        description: "distinct ACLs",
        sizes: [10_000, 100_000],
        load: znode_loads::use_distinct_acls,
    },
    Dimension {
        id: "grow-ttl",
        description: "TTL znodes",
        sizes: [10_000, 100_000],
        load: znode_loads::expire_ttl_znodes,
    },
    Dimension {
        id: "grow-containers",
        description: "containers",
        sizes: [10_000, 100_000],
        load: znode_loads::empty_containers,
    },
    Dimension {
        id: "grow-lock",
        description: "waiters of a lock",
        sizes: [300, 3_000],
        load: session_loads::pass_lock,
    },
];

impl Dimension {
    /// Returns the smaller and the larger size.
    pub(super) fn sizes(&self, small: bool) -> [usize; 2] {
        self.sizes.map(|size| if small { size / SMALL_DIVISOR } else { size })
    }
}
