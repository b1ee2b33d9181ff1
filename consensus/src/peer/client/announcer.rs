//! Tells a follower how far the leader's log is durable, in place of the commit index.
//!
//! This is the leader's side of an [early commit](crate::election::early_commit). With three
//! voters, an entry is committed once the leader and one follower have it on disk. So the leader
//! *announces* its own fsync, and the follower commits the entry as soon as it has finished its
//! own.
//!
//! The [`Announcer`] sits in the stream of openraft's requests to one member, and changes it in
//! three ways:
//!
//! * It adds the last durable entry to each request. If the log becomes durable while no request is
//!   due, it sends one without entries.
//! * A member that cannot commit early, such as an observer, receives the announcements to the
//!   others as a *hint*, so that its reads [wait for those entries](crate::unapplied).
//! * Whenever the commit index rises, openraft sends a *commit notice*: a request without entries.
//!   It is dropped if the follower has acknowledged the announced entry, and so commits it itself.

use std::pin::Pin;

use futures_util::stream::{self, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use runtime::watch_channel;
use storage::raft::types::{LogId, TypeConfig, Vote, term_of};

use crate::election::Election;
use crate::election::early_commit::EarlyCommit;
use crate::peer::fence::IncarnationFence;
use crate::peer::message::{self, AnnouncedEntries};
use crate::peer::replication_progress::ReplicationProgress;
use crate::unapplied::UnappliedEntries;

type Append = AppendEntriesRequest<TypeConfig>;

/// The leader's side of one stream of entries.
pub(super) struct Announcer {
    early_commit: EarlyCommit,
    unapplied: UnappliedEntries,
    /// Fails once another machine has taken over the follower's id.
    fence: IncarnationFence,
    /// What the follower has acknowledged.
    progress: ReplicationProgress,
    /// The last entry on this member's disk.
    durable: watch_channel::Receiver<Option<LogId>>,
    /// The last entry that was announced in any stream.
    announced_to_any: watch_channel::Receiver<Option<LogId>>,
    /// The leader's vote. `None` before the first request.
    vote: Option<Vote>,
    /// The last entry that was sent.
    sent: Option<LogId>,
    /// The commit index in openraft's last request.
    committed: Option<LogId>,
    /// The last commit index that was sent.
    notified: Option<LogId>,
    /// What was last announced in this stream.
    announced: AnnouncedEntries,
}

impl Announcer {
    pub(super) fn new(election: &Election, fence: IncarnationFence, progress: ReplicationProgress) -> Self {
        Self {
            early_commit: election.early_commit().clone(),
            unapplied: election.unapplied().clone(),
            fence,
            progress,
            durable: election.log().watch_durable(),
            announced_to_any: election.early_commit().watch_announced(),
            vote: None,
            sent: None,
            committed: None,
            notified: None,
            announced: AnnouncedEntries::default(),
        }
    }

    /// Returns the requests to send, each with the last announcement.
    pub(super) fn announce_in(
        self,
        requests: impl Stream<Item = Append> + Send,
    ) -> impl Stream<Item = (Append, AnnouncedEntries)> + Send {
        stream::unfold((self, Box::pin(requests)), async |(mut announcer, mut requests)| {
            let request = announcer.next(requests.as_mut()).await?;
            Some(((request, announcer.announced), (announcer, requests)))
        })
    }

    /// Waits for the next request to send. Returns `None` when openraft's requests have ended.
    async fn next(&mut self, mut requests: Pin<&mut impl Stream<Item = Append>>) -> Option<Append> {
        loop {
            let has_unannounced = self.sent > self.known();
            let news =
                if self.progress.commits_early() { &mut self.durable } else { &mut self.announced_to_any };

            // openraft's requests come first, because an announcement can travel with them.
            let request = tokio::select! {
                biased;
                request = requests.next() => self.filter(request?),
                Ok(()) = news.changed(), if has_unannounced => None,
            };

            // A new announcement needs a request of its own if there is none to carry it.
            let known = self.known();
            self.announce();
            let Some(request) = request.or_else(|| self.empty_request().filter(|_| self.known() > known))
            else {
                continue;
            };

            // Read indexes rely on this coming before the request leaves.
            self.notified = self.committed;
            self.unapplied.announce(self.known());
            return Some(request);
        }
    }

    /// Returns openraft's request, unless it is a notice that the follower does not need.
    fn filter(&mut self, request: Append) -> Option<Append> {
        let is_notice = self.vote.is_some() && request.entries.is_empty();
        self.vote = Some(request.vote);
        self.sent = message::last_log_id(&request);
        self.committed = request.leader_commit;

        let is_announced = self.announced.durable.is_some() && self.committed <= self.announced.durable;
        let commits_itself = is_announced && self.progress.has_matched(self.committed);
        (!(is_notice && commits_itself)).then_some(request)
    }

    /// The last entry that the follower knows to be announced or committed.
    fn known(&self) -> Option<LogId> {
        self.announced.last().max(self.notified)
    }

    /// Advances `announced` as far as possible.
    fn announce(&mut self) {
        let Some(vote) = self.vote.filter(|_| self.sent > self.known()) else { return };
        if !self.progress.commits_early() {
            let hint = self.sent.min(*self.announced_to_any.borrow_and_update());
            self.announced.hint = hint.filter(|_| term_of(hint) == vote.leader_id.term);
            return;
        }
        drop(self.durable.borrow_and_update());

        // The disk of a replaced machine does not count toward a majority. If the machine is
        // replaced only after this check, that is safe: its successor asks for the end of this
        // member's log, which includes these entries.
        if self.fence.check().is_ok() {
            let upto = self.early_commit.announce(vote.leader_id.term, self.fence.peer, self.sent);
            self.announced.durable = self.announced.durable.max(upto);
        }
    }

    fn empty_request(&self) -> Option<Append> {
        let vote = self.vote?;
        Some(Append { vote, prev_log_id: self.sent, entries: Vec::new(), leader_commit: self.committed })
    }
}
