//! Runs an ensemble whose operator makes mistakes in the server lines.
//!
//! A run has the first start and a few changes of the members. For each, the operator has an
//! *intended* file, and brings it to the hosts one after the other, at random moments. Some hosts
//! first get a wrong file: an old one, or one with a mistyped id or address, or with a line too few
//! or too many. Each edit is followed by a reload or a restart. Three things must hold:
//!
//! * There is never more than one quorum. The invariant checker sees to the data, and
//!   `check_voters` to the members' opinions of who votes.
//! * While the files are wrong, an ensemble that has served still commits writes.
//! * Once all hosts have the intended file, the ensemble has exactly those members, and all serve.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use openraft::async_runtime::WatchReceiver;
use proto::server_list::ServerList;
use runtime::ElectionTimeouts;
use runtime::rng::SimRng;
use runtime::spawn_unowned;
use storage::raft::types::{LogId, StoredMembership};
use tokio::time::{Instant, sleep};

use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::run::{SimResult, check_final_states, record_run, start_clients, supervise};
use crate::simulation::server_lines::{SimFile, SimLine, server_list};
use crate::simulation::workload::NoWorkload;

/// How long the ensemble may take to commit a write, or to follow files that agree.
const TIMEOUT: Duration = Duration::from_secs(30);

const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// An id that no machine has, and a host name that leads to none.
const MISTYPED: u64 = 99;

/// Runs one seed with this number of initial voters.
pub(in crate::simulation) fn run(seed: u64, voters: u64, verbose: bool) -> SimResult {
    record_run(verbose, async |checker| {
        let workload = Arc::new(NoWorkload);
        let mut cluster = SimCluster::with_size(SimRng::new(seed), checker, None, [voters, 0, 2], workload);
        let unstarted = Arc::get_mut(&mut cluster).expect("no task has the cluster yet");
        unstarted.timeouts = ElectionTimeouts::default();
        unstarted.sync_limit = Duration::from_secs(2);

        supervise(cluster.clone());
        spawn_unowned(check_voters(cluster.clone()));
        let clients = start_clients(&cluster);

        let mut operator = Operator { intended: cluster.file(1), cluster: cluster.clone(), last_host: 10 };
        operator.start_ensemble().await;
        for _ in 0..cluster.rng.in_range(1..4) {
            operator.change_members().await;
        }

        cluster.finish();
        check_final_states(&cluster, &clients).await;
    })
}

/// The operator. Each member keeps the machine with its number, and a new host is a new name for
/// it.
struct Operator {
    cluster: Arc<SimCluster>,
    intended: SimFile,
    /// The number in the newest host name.
    last_host: u64,
}

impl Operator {
    /// Starts the voters, some of them with an old or a wrong file.
    async fn start_ensemble(&self) {
        let mut old = self.intended.clone();
        old.retain(|id, _| *id <= self.cluster.voters.div_ceil(2));

        for machine in self.in_random_order(&self.intended) {
            let file = match self.cluster.rng.in_range(0..4) {
                0 if old.contains_key(&machine) => old.clone(),
                1 => self.with_slip(machine, &self.intended),
                _ => self.intended.clone(),
            };
            self.cluster.edit_file(machine, file);
            self.cluster.start_after(machine, self.cluster.rng.millis(0..500));
        }

        self.pause().await;
        self.correct_files().await;
    }

    /// Makes one change, or only mistakes.
    async fn change_members(&mut self) {
        let cluster = self.cluster.clone();
        let before = self.intended.clone();
        let member = cluster.rng.choose(&Vec::from_iter(before.keys().copied()));
        let free = Vec::from_iter((1..=cluster.size).filter(|id| !before.contains_key(id)));
        let newcomer = (!free.is_empty()).then(|| cluster.rng.choose(&free));
        let is_spare = before.values().filter(|line| line.votes).count() > 2;

        match (cluster.rng.in_range(0..7), newcomer) {
            (0, Some(newcomer)) => self.add_host(newcomer, cluster.rng.chance(700)),
            (1, _) if is_spare => drop(self.intended.remove(&member)),
            (2, Some(newcomer)) if is_spare => {
                cluster.crash_either_way(member);
                self.intended.remove(&member);
                self.add_host(newcomer, true);
            }
            (3, _) if is_spare => self.add_host(member, before[&member].votes),
            // The line is withdrawn before its member has ever started.
            (4, Some(newcomer)) => {
                let mut withdrawn = before.clone();
                withdrawn.insert(newcomer, SimLine { host: MISTYPED, votes: cluster.rng.chance(700) });
                for machine in self.in_random_order(&before) {
                    self.apply(machine, withdrawn.clone()).await;
                }
            }
            (5, _) => self.rename_host(member),
            _ => {}
        }

        self.roll_out_with_slips(&before).await;
        self.correct_files().await;
    }

    /// Gives a member an empty machine under a new name. Its old name leads nowhere.
    fn add_host(&mut self, id: u64, votes: bool) {
        self.cluster.crash(id);
        self.cluster.wipe_disks(id);
        for old_name in (1..=self.last_host).filter(|host| self.cluster.network.names().leads_to(*host) == id)
        {
            self.point_name(old_name, MISTYPED);
        }

        self.intended.insert(id, SimLine { host: id, votes });
        self.rename_host(id);
    }

    /// Gives a member's machine a further name.
    fn rename_host(&mut self, id: u64) {
        self.last_host += 1;
        self.point_name(self.last_host, id);
        self.intended.entry(id).and_modify(|line| line.host = self.last_host);
    }

    fn point_name(&self, host: u64, machine: u64) {
        (1..=self.cluster.size)
            .for_each(|caller| self.cluster.network.names().set_record(caller, host, machine));
    }

    /// Edits some hosts and forgets others. The ensemble must keep committing.
    async fn roll_out_with_slips(&self, before: &SimFile) {
        let rng = &self.cluster.rng;
        // Wrong addresses may reach all files. Any other mistake of a majority is a valid request.
        let mistyped = rng.chance(200).then(|| rng.choose(&Vec::from_iter(self.intended.keys().copied())));
        let careless = rng.choose(&Vec::from_iter(before.keys().copied()));

        for machine in self.in_random_order(&self.intended) {
            let mut file = self.intended.clone();
            let is_running = self.cluster.running(machine).is_some();
            match mistyped {
                Some(id) if id != machine && is_running => {
                    file.entry(id).and_modify(|line| line.host = MISTYPED);
                }
                None if machine == careless && is_running => file = self.with_slip(machine, &file),
                _ if rng.chance(200) => continue,
                _ => {}
            }
            self.apply(machine, file).await;
        }

        self.pause().await;
        self.expect_commit().await;
    }

    /// The file with one mistake in the line of another member.
    fn with_slip(&self, own: u64, file: &SimFile) -> SimFile {
        let rng = &self.cluster.rng;
        let mut file = file.clone();
        let other = rng.choose(&Vec::from_iter(file.keys().copied().filter(|id| *id != own)));
        let line = file[&other];

        match rng.in_range(0..5) {
            0 => drop(file.insert(other, SimLine { host: MISTYPED, ..line })),
            // The address of another member, or of a spare machine.
            1 => drop(file.insert(other, SimLine { host: rng.in_range(1..self.cluster.size + 1), ..line })),
            2 => drop(file.remove(&other).and_then(|line| file.insert(MISTYPED, line))),
            3 if file.len() > 2 => drop(file.remove(&other)),
            _ => drop(file.insert(MISTYPED, SimLine { host: MISTYPED, votes: true })),
        }
        file
    }

    /// Edits a file, and reloads or restarts its member. A member that is down is started.
    async fn apply(&self, machine: u64, file: SimFile) {
        let cluster = &self.cluster;
        // A start at which all peers have new addresses is that of a copy of the ensemble.
        let last = cluster.file(machine);
        let keeps_a_peer = file.iter().any(|(id, line)| *id != machine && last.get(id) == Some(line));
        let may_restart = keeps_a_peer || file == self.intended;
        cluster.edit_file(machine, file);

        if may_restart && cluster.rng.chance(300) {
            if cluster.rng.chance(500) {
                cluster.shut_down(machine).await;
            }
            cluster.crash(machine);
        }
        cluster.reload(machine).await;
        cluster.clone().start(machine).await;
        self.pause().await;
    }

    /// Brings the intended file to all its hosts, and waits until the ensemble follows it.
    async fn correct_files(&self) {
        for machine in self.in_random_order(&self.intended) {
            if self.cluster.file(machine) != self.intended || self.cluster.running(machine).is_none() {
                self.apply(machine, self.intended.clone()).await;
            }
        }

        let deadline = Instant::now() + TIMEOUT;
        while let Some(difference) = self.difference().filter(|_| !self.cluster.is_over()) {
            if Instant::now() > deadline {
                self.cluster.checker.report_violation(&format!("all files agree, but {difference}"));
            }
            sleep(CHECK_INTERVAL).await;
        }

        // A removed observer would ask to be added again.
        let removed = (1..=self.cluster.size).filter(|machine| !self.intended.contains_key(machine));
        removed.for_each(|machine| self.cluster.crash(machine));
    }

    /// How the ensemble differs from the intended file, if it does.
    fn difference(&self) -> Option<String> {
        let intended = server_list(&self.intended);
        // An observer that lists itself stays until it is stopped.
        let is_unlisted_observer = |id: u64| {
            !self.intended.contains_key(&id)
                && self.cluster.running(id).is_some()
                && self.cluster.file(id).get(&id).is_some_and(|line| !line.votes)
        };

        self.intended.keys().find_map(|id| {
            let Some(running) = self.cluster.running(*id) else {
                return Some(format!("member {id} is down"));
            };
            let status = running.consensus.status().borrow().clone();
            if status.obstacle().is_some() || !status.vote_recovered {
                return Some(format!("member {id} does not serve or vote: {status:?}"));
            }

            let members = status
                .members
                .iter()
                .filter(|(id, _)| id.get() > self.cluster.size || !is_unlisted_observer(id.get()));
            let members = Vec::from_iter(members.map(|(id, (_, votes))| (id.get(), *votes)));
            if !self.intended.iter().map(|(id, line)| (*id, line.votes)).eq(members.iter().copied()) {
                return Some(format!("member {id} has the members {members:?}"));
            }

            let published = ServerList::parse(&running.consensus.read(Machine::member_list));
            (published != intended).then(|| format!("member {id} publishes {:?}", published.lines()))
        })
    }

    async fn expect_commit(&self) {
        let before = self.cluster.acknowledged();
        let deadline = Instant::now() + TIMEOUT;
        // A write may have been committed just before the last edit took effect.
        while self.cluster.acknowledged() < before + 20 && !self.cluster.is_over() {
            if Instant::now() > deadline {
                self.cluster.checker.report_violation("a wrong file has stopped all writes");
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn in_random_order(&self, file: &SimFile) -> Vec<u64> {
        let mut machines = Vec::from_iter(file.keys().copied());
        machines.sort_by_cached_key(|_| self.cluster.rng.next_u64());
        machines
    }

    /// Waits for anything between no time at all and several elections.
    async fn pause(&self) {
        let rng = &self.cluster.rng;
        sleep(rng.millis(0..rng.choose(&[20, 200, 1_500]))).await;
    }
}

/// Checks that the members with data agree on the voters in each membership entry. Raft takes that
/// for granted, and could otherwise elect a leader among each group of voters.
async fn check_voters(cluster: Arc<SimCluster>) {
    let membership = |running: &RunningMember| -> Option<Arc<StoredMembership>> {
        let metrics = running.consensus.member.raft()?.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.last_log_index > Some(0)).then(|| metrics.membership_config.clone())
    };

    let mut known: BTreeMap<Option<LogId>, BTreeSet<_>> = BTreeMap::new();
    loop {
        for (machine, running) in cluster.all_running() {
            let Some(membership) = membership(&running) else { continue };
            let voters = BTreeSet::from_iter(membership.voter_ids());
            let first = known.entry(*membership.log_id()).or_insert_with(|| voters.clone());
            if *first != voters {
                let violation =
                    format!("two quorums: member {machine} has the voters {voters:?}, not {first:?}");
                cluster.checker.report_violation(&violation);
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}
