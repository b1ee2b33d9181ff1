//! Keeps the ensemble that all rows share, and measures a load on it.
//!
//! A *row* is one application load. While it runs, *probe clients* may measure how long the
//! requests of other clients wait. A *small run* has reduced sizes, and its figures mean nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op};

use super::probe_client::ProbeClient;
use super::{Cost, Costs};
use crate::client::Client;
use crate::counters::Counters;
use crate::ensemble;
use crate::environment::Environment;
use crate::measure::Scale;
use crate::results::Side;

/// The data of ordinary znodes.
pub(super) const VALUE: &[u8] = &[b'v'; 100];

/// The znode that probe clients read and write.
const PROBE_PATH: &str = "/probe";

/// A small run divides the sizes of all loads by this.
const SMALL_DIVISOR: usize = 100;

/// A warm-up divides the work of long loads by this.
const WARM_UP_DIVISOR: usize = 5;

/// A running ensemble, with the znodes of the rows so far.
#[derive(Debug)]
pub(super) struct Testbed {
    ensemble: Ensemble,
    pub(super) scale: Scale,
    /// Whether the current run of a load does not count.
    pub(super) is_warming_up: bool,
    /// The paths of the leaves, by the root of their tree.
    trees: BTreeMap<String, Rc<[String]>>,
}

/// A tree whose leaves have random names.
#[derive(Clone, Copy, Debug)]
pub(super) struct TreeShape<'a> {
    pub(super) root: &'a str,
    /// Znodes between the root and the leaves. With 0, the leaves are children of the root.
    pub(super) directories: usize,
    pub(super) leaves: usize,
    pub(super) data: &'a [u8],
}

/// What else is measured during and after a load.
#[derive(Clone, Copy, Debug)]
pub(super) struct Surroundings {
    /// The member at which a probe client reads. A second probe client writes at another member.
    pub(super) probe_client_at: Option<SocketAddr>,
    /// The minimum time after the load during which costs are still counted.
    pub(super) aftermath: Duration,
}

impl<'a> TreeShape<'a> {
    /// Children of one znode.
    pub(super) fn flat(root: &'a str, leaves: usize, data: &'a [u8]) -> Self {
        Self { root, directories: 0, leaves, data }
    }
}

impl Testbed {
    /// Starts three members.
    pub(super) fn start(side: Side, scale: Scale, environment: &mut Environment) -> Result<Self> {
        let ensemble = Ensemble::start(&ensemble::options_for_clients(side));
        environment.record_server(side, &ensemble)?;
        let testbed = Self { ensemble, scale, is_warming_up: true, trees: BTreeMap::new() };
        testbed.create([Op::create(PROBE_PATH, VALUE, PERSISTENT)])?;
        Ok(testbed)
    }

    /// Returns the client addresses, beginning with a follower and ending with the leader.
    pub(super) fn servers(&self) -> Vec<SocketAddr> {
        ensemble::client_addresses(&self.ensemble)
    }

    pub(super) fn follower(&self) -> SocketAddr {
        self.ensemble.address(self.ensemble.follower())
    }

    pub(super) fn leader(&self) -> SocketAddr {
        self.ensemble.address(self.ensemble.wait_for_leader())
    }

    /// Returns a size, reduced in a small run.
    pub(super) fn size(&self, full: usize) -> usize {
        if self.scale.small { full.div_ceil(SMALL_DIVISOR) } else { full }
    }

    /// Returns a number of operations, reduced in a small run and in a warm-up.
    pub(super) fn work(&self, full: usize) -> usize {
        self.size(if self.is_warming_up { full / WARM_UP_DIVISOR } else { full })
    }

    /// Returns the paths of a tree's leaves. The first call creates the tree.
    pub(super) fn tree(&mut self, shape: TreeShape) -> Result<Rc<[String]>> {
        let TreeShape { root, directories, leaves, data } = shape;
        if let Some(paths) = self.trees.get(root) {
            return Ok(Rc::clone(paths));
        }

        // Both servers get the same names.
        let mut random = fastrand::Rng::with_seed(leaves as u64);
        let directories: Vec<String> = (0..directories).map(|number| format!("{root}/{number}")).collect();
        let leaf = |_| {
            let parent = random.choice(&directories).map_or(root, String::as_str);
            format!("{parent}/{:016x}", random.u64(..))
        };
        let paths: Rc<[String]> = (0..leaves).map(leaf).collect();

        let parents = [root].into_iter().chain(directories.iter().map(String::as_str));
        let creates = parents.map(|path| Op::create(path, b"", PERSISTENT));
        self.create(creates.chain(paths.iter().map(|path| Op::create(path, data, PERSISTENT))))
            .with_context(|| format!("create {root}"))?;

        self.trees.insert(root.to_owned(), Rc::clone(&paths));
        Ok(paths)
    }

    /// Measures a load, which returns its number of operations.
    pub(super) fn measure(
        &self,
        surroundings: Surroundings,
        load: impl FnOnce() -> Result<usize>,
    ) -> Result<Costs> {
        let leader = self.leader();
        Counters::read_when_idle(&self.ensemble)?;
        let probe_clients =
            surroundings.probe_client_at.map_or(Ok(Vec::new()), |at| self.start_probe_clients(at))?;

        let before = Counters::read(&self.ensemble)?;
        let started = Instant::now();
        let operations = load()? as f64;
        let elapsed = started.elapsed();
        ensure!(operations > 0.0, "the load made no request");
        std::thread::sleep(if self.scale.small {
            surroundings.aftermath / 10
        } else {
            surroundings.aftermath
        });

        let mut figures = BTreeMap::new();
        for (cost, probe_client) in probe_clients {
            figures.insert(cost, probe_client.stop()?.as_secs_f64());
        }
        let after = Counters::read_when_idle(&self.ensemble)?;
        figures.extend([
            (Cost::Time, elapsed.as_secs_f64() / operations),
            (Cost::Cpu, after.cpu_s_since(&before) / operations),
            (Cost::Written, (after.written_bytes - before.written_bytes) / operations),
        ]);
        Ok(Costs { figures, leader_changed: self.leader() != leader })
    }

    fn start_probe_clients(&self, member: SocketAddr) -> Result<Vec<(Cost, ProbeClient)>> {
        let other =
            self.servers().into_iter().find(|server| *server != member).context("only one member runs")?;
        Ok(vec![
            (Cost::LongestRead, ProbeClient::start(member, Op::get_data(PROBE_PATH, false))?),
            (Cost::LongestWrite, ProbeClient::start(other, Op::set_data(PROBE_PATH, VALUE, -1))?),
        ])
    }

    /// Creates znodes, and waits until all members have them.
    fn create(&self, creates: impl IntoIterator<Item = Op>) -> Result<()> {
        let mut client = Client::open(self.follower())?;
        client.run_in_multis(creates)?;
        client.close()?;
        ensemble::sync_members(&self.servers())
    }
}
