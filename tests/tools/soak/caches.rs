//! Keeps caches over znodes with unique names, for the whole month.
//!
//! Their deletions fill the members' deletion logs within days. On the last day, a watcher that is
//! away for a while must still find room there.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{JoinHandle, spawn};
use std::time::{Duration, Instant};

use harness::codes::{CREATED, DELETED};
use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::watches::Watch;
use harness::{Connection, Op, Packet, Session};
use proto::limits::HISTORY_CHANGES_MAX;

use crate::workload::Client;

/// Each folder has a watch of its own, and one session keeps the caches of all of them.
const FOLDERS: usize = 2_000;

const JOBS_PER_MULTI: usize = 250;

/// Znodes that come and go on a workday. Their deletions take about a third of the logs.
const DAILY_JOBS: usize = 250_000;

/// Deletions that the absent watcher misses.
const MISSED_JOBS: usize = 100_000;

const PING_INTERVAL: Duration = Duration::from_secs(2);

/// The session with the caches, and the jobs that it watches.
pub(crate) struct Caches {
    is_over: Arc<AtomicBool>,
    /// Ends with the cached znodes, and the number of deletions that it has received.
    watcher: JoinHandle<(BTreeSet<String>, usize)>,
    jobs: usize,
}

impl Caches {
    /// Creates the folders, and watches them at a member that never restarts.
    pub(crate) fn start(member: SocketAddr) -> Self {
        let paths = ["/services".to_owned(), "/jobs".to_owned()].into_iter().chain((0..FOLDERS).map(folder));
        Client::open(&[member]).run(&Vec::from_iter(paths.map(|path| Op::create(&path, b"", PERSISTENT))));

        let mut session = Session::open(&[member], i32::MAX).expect("the member accepts a session");
        for number in 0..FOLDERS {
            let reply = session.call_until_answered(&Watch::Recursive.set_request(&folder(number)));
            assert_eq!(reply.expect("the session lives").err, 0);
        }

        let is_over = Arc::<AtomicBool>::default();
        let watcher = spawn({
            let is_over = is_over.clone();
            move || keep_caches(session, &is_over)
        });
        Self { is_over, watcher, jobs: 0 }
    }

    /// Creates and deletes the znodes of one workday.
    pub(crate) fn run_jobs(&mut self, client: &mut Client) {
        let jobs = self.jobs..self.jobs + DAILY_JOBS;
        run_jobs(client, jobs.map(|job| folder(job % FOLDERS)));
        self.jobs += DAILY_JOBS;
    }

    /// Lets a watcher miss deletions until they have left the history, and checks that it receives
    /// them all at the member `returns_to`. Then checks the caches.
    pub(crate) fn finish(mut self, mut client: Client, leaves: SocketAddr, returns_to: SocketAddr) {
        let (mut watcher, session) = Connection::open(leaves, i32::MAX);
        let seen = watcher.succeed(&Watch::Recursive.set_request("/jobs")).zxid;
        drop(watcher);

        run_jobs(&mut client, std::iter::repeat_n("/jobs".to_owned(), MISSED_JOBS));
        self.run_jobs(&mut client);
        let changes = Op::multi(&vec![Op::set_data("/services", b"", -1); 1_000]);
        (0..HISTORY_CHANGES_MAX / 1_000).for_each(|_| client.run(std::slice::from_ref(&changes)));

        let (mut watcher, response) =
            Connection::connect(returns_to, &ConnectRequest::resume(&session, seen));
        assert_eq!(response.session, session.session, "the absent watcher has expired");
        let (events, _) = watcher.call_with_events(&Op::exists("/jobs", false));
        watcher.succeed(&Op::close_session());
        let deleted = BTreeSet::from_iter(events.into_iter().filter(|(kind, _)| *kind == DELETED));
        assert_eq!(deleted.len(), MISSED_JOBS, "deletions that the absent watcher has received");

        self.is_over.store(true, Relaxed);
        let (cached, deletions) = self.watcher.join().expect("the caches keep their session");
        assert!(
            cached.is_empty() && deletions >= self.jobs,
            "{} znodes after {deletions} deletions",
            cached.len()
        );
        println!("the caches have seen {deletions} deletions, and the absent watcher all {MISSED_JOBS}");
    }
}

fn folder(number: usize) -> String {
    format!("/services/{number:04}")
}

/// Creates and deletes one znode below each of these parents, with a name like that of a lock.
fn run_jobs(client: &mut Client, parents: impl Iterator<Item = String>) {
    let name = |parent| format!("{parent}/_c_{:032x}-{:032x}", fastrand::u128(..), fastrand::u128(..));
    for paths in Vec::from_iter(parents.map(name)).chunks(JOBS_PER_MULTI) {
        let changes = paths.iter().flat_map(|path| [Op::create(path, b"", PERSISTENT), Op::delete(path)]);
        client.run(&[Op::multi(&Vec::from_iter(changes))]);
    }
}

/// Follows the events until a ping is answered that was sent after the end.
fn keep_caches(mut session: Session, is_over: &AtomicBool) -> (BTreeSet<String>, usize) {
    let mut cached = BTreeSet::new();
    let mut deletions = 0;
    loop {
        let is_last = is_over.load(Relaxed);
        let next_ping_at = Instant::now() + PING_INTERVAL;
        let mut received = session.send(&Op::ping()).map(|_| None);
        let mut is_answered = false;
        while received.is_ok() && (!is_answered || Instant::now() < next_ping_at) {
            received = session.receive_until(Instant::now() + PING_INTERVAL);
            match &received {
                Ok(Some(Packet::Event { kind: CREATED, path, .. })) => drop(cached.insert(path.clone())),
                Ok(Some(Packet::Event { path, .. })) => {
                    cached.remove(path);
                    deletions += 1;
                }
                Ok(Some(Packet::Reply(_))) if is_last => return (cached, deletions),
                Ok(Some(Packet::Reply(_))) => is_answered = true,
                Ok(None) | Err(_) => {}
            }
        }

        if received.is_err() {
            session.connect().expect("the session lives");
        }
    }
}
