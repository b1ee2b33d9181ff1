//! Tells a follower how far the leader's log is durable, in place of the commit index.
//!
//! This is the leader's side of an [early commit](crate::election::early_commit). With three
//! voters, an entry is committed once the leader and one follower have it on disk. So the leader
//! *announces* its own fsync, and the follower commits the entry as soon as it has finished its
//! own.
//!
//! The [`Announcer`] sits in the stream of openraft's requests to one follower, and changes it in
//! two ways:
//!
//! * It adds the last durable entry to each request. If the log becomes durable while no request is
//!   due, it sends one without entries.
//! * Whenever the commit index rises, openraft sends a *commit notice*: a request without entries.
//!   A follower that has acknowledged the announced entry does not need it. So the notice is held
//!   back for a moment, and dropped if that acknowledgement arrives.

use std::pin::Pin;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, Sleep, sleep};

use crate::election::early_commit::EarlyCommit;
use crate::peer::fence::IncarnationFence;
use crate::peer::message;
use crate::peer::replication_progress::ReplicationProgress;
use crate::raft::types::{LogId, TypeConfig, Vote};
use crate::runtime::watch_channel;

type Append = AppendEntriesRequest<TypeConfig>;

/// How long a notice waits for the follower's acknowledgement, which usually follows that of
/// the other follower closely. The clients of a follower with a slow disk wait this much longer.
const NOTICE_DELAY: Duration = Duration::from_millis(1);

/// The leader's side of one stream of entries.
pub(super) struct Announcer {
    early_commit: EarlyCommit,
    /// Fails once another machine has taken over the follower's id.
    fence: IncarnationFence,
    /// What the follower has acknowledged.
    progress: ReplicationProgress,
    /// The last entry on this member's disk.
    durable: watch_channel::Receiver<Option<LogId>>,
    /// The leader's vote. `None` before the first request.
    vote: Option<Vote>,
    /// The last entry that was sent.
    sent: Option<LogId>,
    /// The commit index in openraft's last request.
    committed: Option<LogId>,
    /// The last commit index that was sent.
    notified: Option<LogId>,
    /// The last entry that was announced.
    announced: Option<LogId>,
    /// Whether a commit notice is being held back.
    holds_notice: bool,
    /// Fires when the held notice must be sent. Reused, because a new timer costs a system call.
    notice_timer: Pin<Box<Sleep>>,
}

impl Announcer {
    pub(super) fn new(
        early_commit: EarlyCommit,
        fence: IncarnationFence,
        progress: ReplicationProgress,
        durable: watch_channel::Receiver<Option<LogId>>,
    ) -> Self {
        Self {
            early_commit,
            fence,
            progress,
            durable,
            vote: None,
            sent: None,
            committed: None,
            notified: None,
            announced: None,
            holds_notice: false,
            notice_timer: Box::pin(sleep(NOTICE_DELAY)),
        }
    }

    /// Returns the requests to send, each with the last announced entry.
    pub(super) fn announce_in(
        self,
        requests: impl Stream<Item = Append> + Send,
    ) -> impl Stream<Item = (Append, Option<LogId>)> + Send {
        stream::unfold((self, Box::pin(requests)), async |(mut announcer, mut requests)| {
            let request = announcer.next(requests.as_mut()).await?;
            Some(((request, announcer.announced), (announcer, requests)))
        })
    }

    /// Waits for the next request to send. Returns `None` when openraft's requests have ended.
    async fn next(&mut self, mut requests: Pin<&mut impl Stream<Item = Append>>) -> Option<Append> {
        loop {
            let has_unannounced = self.has_unannounced_entries();

            // openraft's requests come first, because an announcement can travel with them.
            let request = tokio::select! {
                biased;
                request = requests.next() => self.filter(request?),
                Ok(()) = self.durable.changed(), if has_unannounced => None,
                () = &mut self.notice_timer, if self.holds_notice => self.release_notice(),
            };

            // A new announcement needs a request of its own if there is none to carry it.
            let has_announced = self.announce();
            let Some(request) = request.or_else(|| self.empty_request().filter(|_| has_announced)) else {
                continue;
            };

            self.notified = self.committed;
            self.holds_notice = false;
            return Some(request);
        }
    }

    /// Returns openraft's request, unless it is a notice that the follower may not need.
    fn filter(&mut self, request: Append) -> Option<Append> {
        let is_notice = self.vote.is_some() && request.entries.is_empty();
        self.vote = Some(request.vote);
        self.sent = message::last_log_id(&request);
        self.committed = request.leader_commit;

        let is_covered = self.announced.is_some() && self.committed <= self.announced;
        if !(is_notice && is_covered) {
            return Some(request);
        }

        if !self.holds_notice && !self.progress.has_matched(self.committed) {
            self.holds_notice = true;
            self.notice_timer.as_mut().reset(Instant::now() + NOTICE_DELAY);
        }
        None
    }

    /// Returns the notice that was held back, if the follower still needs it.
    fn release_notice(&mut self) -> Option<Append> {
        self.holds_notice = false;
        self.empty_request().filter(|_| !self.progress.has_matched(self.committed))
    }

    /// Whether the follower could use an announcement of entries that it was sent.
    fn has_unannounced_entries(&self) -> bool {
        self.progress.commits_early() && self.sent > self.announced.max(self.notified)
    }

    /// Advances `announced` as far as possible. Returns whether that is news for the follower.
    fn announce(&mut self) -> bool {
        let Some(vote) = self.vote.filter(|_| self.has_unannounced_entries()) else { return false };
        drop(self.durable.borrow_and_update());

        // The disk of a replaced machine does not count toward a majority. If the machine is
        // replaced only after this check, that is safe: its successor asks for the end of this
        // member's log, which includes these entries.
        if self.fence.check().is_err() {
            return false;
        }

        let upto = self.early_commit.announce(vote.leader_id.term, self.fence.peer, self.sent);
        let is_news = upto > self.announced.max(self.notified);
        self.announced = self.announced.max(upto);
        is_news
    }

    fn empty_request(&self) -> Option<Append> {
        let vote = self.vote?;
        Some(Append { vote, prev_log_id: self.sent, entries: Vec::new(), leader_commit: self.committed })
    }
}
