//! Sends `sync` and a read to every member right after another member has acknowledged a write.
//!
//! This catches stale reads from a deposed leader. The clients with random requests rarely read
//! from a partitioned member: they block there on a write, and then leave. These readers send
//! nothing while no write is being acknowledged, so they are idle and still connected when a new
//! leader acknowledges its first write.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use fastrand::Rng;
use harness::session::SessionLost;

use super::client::{RecordingClient, RoundContext};
use super::history::{Answer, Reply, Request, Session};
use super::round::LONG_TIMEOUT_MS;

/// The number of readers pinned to each member. One of them may be waiting for a sync when a fault
/// begins.
const PINNED_READERS: usize = 2;

/// Longest pause of a reader between two reads, in milliseconds.
const PAUSE_MS_MAX: u64 = 150;

/// Longest wait for a write. It is longer than an election.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The acknowledged write with the highest zxid.
#[derive(Debug, Default)]
pub(super) struct LastWrite {
    write: Mutex<AcknowledgedWrite>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct AcknowledgedWrite {
    zxid: i64,
    /// Id of the member that acknowledged it.
    member: usize,
    path: String,
}

impl LastWrite {
    /// Records the successful writes among the replies of a member.
    pub(super) fn record(&self, member: usize, requests: &[Request], replies: &[Option<Reply>]) {
        for (request, reply) in requests.iter().zip(replies).filter(|(request, _)| request.is_write()) {
            let Some(Reply { zxid, result: Ok(answer), .. }) = reply else { continue };
            let path = match answer {
                Answer::MultiFailed(_) => None,
                Answer::Created(path, _) => Some(path.as_str()),
                _ => request.parts().last().and_then(Request::path),
            };

            let mut last = self.write.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(path) = path
                && *zxid > last.zxid
            {
                *last = AcknowledgedWrite { zxid: *zxid, member, path: path.to_owned() };
                self.changed.notify_all();
            }
        }
    }

    /// Waits until a member other than this one acknowledges a write, and returns its path.
    fn next_elsewhere(&self, member: usize) -> Option<String> {
        let last = self.write.lock().unwrap_or_else(PoisonError::into_inner);
        let known = last.zxid;
        let waited = self
            .changed
            .wait_timeout_while(last, WRITE_WAIT_MAX, |last| last.zxid == known || last.member == member);
        let (last, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        (!wait.timed_out()).then(|| last.path.clone())
    }
}

/// A client that only syncs and reads.
#[derive(Debug)]
pub(super) struct SyncReader {
    context: RoundContext,
    root: String,
    rng: Rng,
    /// Index of its member. A reader without one moves after each read, so that it arrives with a
    /// zxid that a deposed leader has never seen.
    pinned_member: Option<usize>,
    /// False if the members must do without it.
    sends_sync: bool,
}

impl SyncReader {
    /// For each member, its pinned readers and one reader that moves.
    pub(super) fn for_all_members(
        context: &RoundContext,
        root: &str,
        sends_sync: bool,
        rng: &mut Rng,
    ) -> Vec<Self> {
        (0..context.members.len())
            .flat_map(|member| [Some(member); PINNED_READERS].into_iter().chain([None]))
            .map(|pinned_member| Self {
                context: context.clone(),
                root: root.to_owned(),
                rng: rng.fork(),
                pinned_member,
                sends_sync,
            })
            .collect()
    }

    /// Reads until `stop` is set, and returns the records of all its sessions.
    pub(super) fn run(mut self, last_write: &LastWrite, stop: &AtomicBool) -> Vec<Session> {
        let mut sessions = Vec::new();
        while !stop.load(Ordering::SeqCst) {
            let opened =
                RecordingClient::open_at(&self.context, self.pinned_member, LONG_TIMEOUT_MS, self.rng.fork());
            let Ok(mut client) = opened else { continue };
            // The session may expire while its only member is down. The log decides whether it did.
            sessions.push(match self.read_until_stopped(&mut client, last_write, stop) {
                Ok(()) => client.close(),
                Err(_) => client.into_log(),
            });
        }
        sessions
    }

    fn read_until_stopped(
        &mut self,
        client: &mut RecordingClient,
        last_write: &LastWrite,
        stop: &AtomicBool,
    ) -> Result<(), SessionLost> {
        let moves = self.pinned_member.is_none();
        loop {
            if moves {
                client.dial_ahead();
            }
            std::thread::sleep(Duration::from_millis(self.rng.u64(..=PAUSE_MS_MAX)));
            if stop.load(Ordering::SeqCst) {
                return Ok(());
            }

            let path = last_write.next_elsewhere(client.member_id()).unwrap_or_else(|| self.root.clone());
            let sync = self.sends_sync.then(|| Request::Sync(path.clone()));
            let requests = Vec::from_iter(sync.into_iter().chain([Request::GetData(path)]));
            client.send_all(requests.clone())?;
            if moves {
                client.disconnect();
                client.send_all(requests)?;
            }
        }
    }
}
