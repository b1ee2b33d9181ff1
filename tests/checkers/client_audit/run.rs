//! Runs the rounds of a client audit: writes, one fault, and a check of all caches.
//!
//! Each client library runs as a program that caches a tree of znodes. A round has these steps:
//!
//! 1. The writers change the trees, and a fault is injected after two seconds.
//! 2. The writers stop, during the fault or soon after it.
//! 3. A last change goes to the *marker*, a znode that is never deleted. The round waits until the
//!    *listeners*, the Java programs with a persistent recursive watch, have received it.
//! 4. Every cache must converge to its tree within [`STALE_AFTER`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use fastrand::Rng;
use harness::relay::{Relay, RelayOptions};
use harness::{Ensemble, Op, wait};

use super::application::Leaves;
use super::library::Program;
use super::writer::{DIRECTORIES, LEAVES, Tree, Writer, create_directories, leaf_path};
use super::{Fault, Library, Report};

/// The pause of a writer after each change.
const WRITE_PAUSE: Duration = Duration::from_millis(4);

/// How long after the last change a cache may differ from the tree before it counts as stale. This
/// leaves time for a client to time out and reconnect.
const STALE_AFTER: Duration = Duration::from_secs(30);

/// The programs, relays and writers of an audit.
#[derive(Debug)]
pub struct Audit<'a> {
    ensemble: &'a mut Ensemble,
    programs: Vec<Program>,
    relays: Vec<Relay>,
    writers: Vec<Writer>,
    rng: Rng,
    report: Report,
}

impl<'a> Audit<'a> {
    /// Starts all programs against an empty ensemble, and waits until their watches are set.
    ///
    /// # Errors
    /// If a program cannot be built or started.
    pub fn start(ensemble: &'a mut Ensemble, seed: u64) -> Result<Self> {
        let mut rng = Rng::with_seed(seed);
        let relays = ensemble.addresses().into_iter().map(|member| {
            Relay::start(member, RelayOptions { pause_seed: Some(rng.u64(..)), ..RelayOptions::default() })
        });
        let relays = relays.collect::<Result<Vec<_>, _>>()?;
        let servers = relays.iter().map(|relay| relay.address().to_string()).collect::<Vec<_>>().join(",");

        create_directories(ensemble);

        let mut programs = Vec::new();
        let logs = ensemble.directory(1).with_file_name("clients");
        // Start them in pairs, because ten JVMs that start together starve each other's sessions.
        for library in Library::ALL {
            for tree in Tree::BOTH {
                programs.push(Program::start(library, tree, &servers, &logs)?);
            }
            wait::until(&format!("{library:?} watches"), || {
                programs.iter().all(|program| program.application().is_ready).then_some(())
            });
        }

        // Their sessions would have expired while the programs were installed and built.
        let writers = (0..DIRECTORIES).map(|directory| Writer::open(ensemble, directory, rng.fork()));
        let writers = writers.collect::<Result<_>>()?;
        Ok(Self { ensemble, programs, relays, writers, rng, report: Report::default() })
    }

    /// Injects a fault under load, and checks all caches. Returns a line for each stale one.
    ///
    /// # Errors
    /// If a write fails or is lost.
    pub fn run_round(&mut self, fault: Fault) -> Result<Vec<String>> {
        let (events_before, repeated_before) = self.listener_counts();

        let Self { ensemble, programs, relays, writers, rng, .. } = self;
        let stop = AtomicBool::new(false);
        scope(|scope| {
            let _stopping = wait::StopOnDrop(&stop);
            let write = |writer: &mut Writer| {
                while !stop.load(Ordering::SeqCst) {
                    writer.change_any()?;
                    sleep(WRITE_PAUSE);
                }
                anyhow::Ok(())
            };
            let threads: Vec<_> =
                writers.iter_mut().map(|writer| scope.spawn(move || write(writer))).collect();

            sleep(Duration::from_secs(2));
            // The writes either stop during the fault, or continue while the clients reconnect.
            let stops_early = rng.bool();
            fault.inject(ensemble, relays, programs, rng, || stop.store(stops_early, Ordering::SeqCst));
            if !stops_early {
                sleep(Duration::from_millis(rng.u64(..2_500)));
            }

            stop.store(true, Ordering::SeqCst);
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().map_err(|_| anyhow!("a writer panicked"))?)
        })?;

        let stale = self.check_caches()?;

        let (events, repeated) = self.listener_counts();
        let counts = self.report.faults.entry(fault).or_default();
        counts.rounds += 1;
        counts.events += events - events_before;
        counts.repeated += repeated - repeated_before;
        Ok(stale)
    }

    /// Returns the result of all rounds so far.
    pub fn report(&self) -> Report {
        let mut report = self.report.clone();

        for program in &self.programs {
            let mut application = program.application();
            let Program { library, tree, .. } = program;
            let counts = report.libraries.entry(*library).or_default();
            if *library == Library::JavaWatcher {
                let mut changes = BTreeMap::<_, Vec<_>>::new();
                let all = self.writers.iter().flat_map(|writer| &writer.tracker.changes);
                for (_, kind, path) in all.filter(|(.., path)| path.starts_with(tree.root())) {
                    changes.entry(path.clone()).or_default().push(*kind as i32);
                }
                counts.lost += application.lost_events(&changes);
            }
            counts.due += application.notifications;
            report
                .failures
                .extend(application.failure.iter().map(|why| format!("{library:?} {tree:?}: {why}")));
        }

        report.libraries.values_mut().for_each(|counts| counts.due += counts.lost);
        report
    }

    fn listeners(&self) -> impl Iterator<Item = &Program> {
        self.programs.iter().filter(|program| program.library == Library::JavaWatcher)
    }

    /// Returns the new and the repeated events of the listeners.
    fn listener_counts(&self) -> (u64, u64) {
        self.listeners().map(Program::application).fold((0, 0), |(events, repeated), application| {
            (events + application.notifications, repeated + application.repeated)
        })
    }

    /// Waits until the caches have converged. Counts those that have not, and returns a line for
    /// each.
    fn check_caches(&mut self) -> Result<Vec<String>> {
        // Once a listener has received the newest change, no older one can follow. ZooKeeper loses
        // the changes made during a reconnect, so keep changing the marker until one arrives.
        let trees = wait::until("the listeners have received the marker", || {
            let trees = match self.writers[0].change_marker().and_then(|()| self.read_trees()) {
                Ok(trees) => trees,
                Err(error) => return Some(Err(error)),
            };
            let has_marker = |program: &Program| {
                let application = program.application();
                let tree = &trees[&program.tree];
                application.failure.is_some()
                    || tree.values().all(|mzxid| application.newest_event() >= *mzxid)
            };
            wait::within(Duration::from_secs(1), || self.listeners().all(has_marker).then_some(()))?;
            Some(Ok(trees))
        })?;

        let is_settled = |program: &Program| {
            let application = program.application();
            program.library == Library::JavaWatcher
                || application.failure.is_some()
                || application.stale_paths(&trees[&program.tree]).is_empty()
        };
        wait::within(STALE_AFTER, || self.programs.iter().all(is_settled).then_some(()));

        let mut lines = Vec::new();
        for program in &self.programs {
            let mut application = program.application();
            let Program { library, tree, .. } = program;
            let stale = application.stale_paths(&trees[tree]);
            if let (Some(first), None) = (stale.first(), &application.failure) {
                lines.push(format!("{library:?} is stale at {first} and {} more", stale.len() - 1));
                let counts = self.report.libraries.entry(*library).or_default();
                counts.stale_caches += 1;
                // The listener's lost events are counted one by one.
                counts.lost += if *library == Library::JavaWatcher { 0 } else { stale.len() as u64 };
                application.repair(&trees[tree]);
            }
        }
        Ok(lines)
    }

    /// Reads the leaves of both trees, and checks that they reflect every write.
    fn read_trees(&self) -> Result<BTreeMap<Tree, Leaves>> {
        let mut reader = self.ensemble.open(1);
        reader.call(&Op::auth("digest", Tree::Private.credentials().as_bytes()));
        reader.call(&Op::sync("/"));

        let mut trees = BTreeMap::from(Tree::BOTH.map(|tree| (tree, Leaves::new())));
        for (tree, leaves) in &mut trees {
            for (directory, leaf) in
                (0..DIRECTORIES).flat_map(|directory| (0..LEAVES).map(move |leaf| (directory, leaf)))
            {
                let path = leaf_path(*tree, directory, leaf);
                let reply = reader.call(&Op::exists(&path, false));
                let stat = (reply.err == 0).then(|| reply.stat());
                let version = stat.as_ref().map(|stat| stat.version);
                ensure!(
                    version == self.writers[directory].tracker.version(&path),
                    "{path} has the version {version:?}"
                );
                leaves.extend(stat.map(|stat| (path, stat.mzxid)));
            }
        }

        reader.call(&Op::close_session());
        Ok(trees)
    }
}
