//! Raises a follower's commit index to the entries that both it and its leader have made durable.
//!
//! This is the follower's side of an [early commit](crate::election::early_commit). With three
//! voters, the leader and this member are a majority. So the leader *announces* in its requests how
//! far its log is durable, and this member commits up to there as soon as its own log is durable
//! too.
//!
//! The [`EarlyCommitter`] sits in the stream of requests to Raft, and raises their commit index. If
//! an fsync ends while no request is due, it inserts one without entries, as if the leader had sent
//! it.

use std::pin::Pin;

use futures_util::stream::{self, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use runtime::watch_channel;
use storage::raft::types::{LogId, TypeConfig, Vote};

use crate::election::Election;
use crate::election::early_commit::EarlyCommit;
use crate::peer::fence::IncarnationFence;
use crate::peer::message::{self, AnnouncedEntries};
use crate::unapplied::UnappliedEntries;

type Append = AppendEntriesRequest<TypeConfig>;

/// A request of the leader, and its last announcement.
type Announcing = (Append, AnnouncedEntries);

/// The follower's side of one stream of entries.
pub(super) struct EarlyCommitter {
    early_commit: EarlyCommit,
    unapplied: UnappliedEntries,
    /// Fails once another machine has taken over the leader's id.
    fence: IncarnationFence,
    /// The last entry on this member's disk.
    durable: watch_channel::Receiver<Option<LogId>>,
    /// The leader's vote. `None` before the first request.
    vote: Option<Vote>,
    /// The last entry that was received.
    received: Option<LogId>,
    /// The last entry that the leader has announced as durable.
    announced: Option<LogId>,
    /// The last commit index that Raft was given.
    committed: Option<LogId>,
}

impl EarlyCommitter {
    pub(super) fn new(election: &Election, fence: IncarnationFence) -> Self {
        Self {
            early_commit: election.early_commit().clone(),
            unapplied: election.unapplied().clone(),
            fence,
            durable: election.log().watch_durable(),
            vote: None,
            received: None,
            announced: None,
            committed: None,
        }
    }

    /// Returns the requests for Raft.
    pub(super) fn commit_in(
        self,
        requests: impl Stream<Item = Announcing> + Send,
    ) -> impl Stream<Item = Append> + Send {
        stream::unfold((self, Box::pin(requests)), async |(mut committer, mut requests)| {
            let request = committer.next(requests.as_mut()).await?;
            Some((request, (committer, requests)))
        })
    }

    async fn next(&mut self, mut requests: Pin<&mut impl Stream<Item = Announcing>>) -> Option<Append> {
        loop {
            let waits_for_disk = self.announced > self.committed;
            let request = tokio::select! {
                biased;
                request = requests.next() => self.filter(request?),
                Ok(()) = self.durable.changed(), if waits_for_disk => None,
            };

            let has_committed = self.commit();
            if let Some(request) = request.or_else(|| self.empty_request().filter(|_| has_committed)) {
                return Some(Append { leader_commit: self.committed, ..request });
            }
        }
    }

    /// Returns the leader's request, unless it tells Raft nothing new.
    fn filter(&mut self, (request, announced): Announcing) -> Option<Append> {
        let last = message::last_log_id(&request);
        let is_news = self.vote != Some(request.vote)
            || !request.entries.is_empty()
            || last != self.received
            || request.leader_commit > self.committed;

        self.vote = Some(request.vote);
        self.received = last;
        self.announced = self.announced.max(announced.durable);
        self.committed = self.committed.max(request.leader_commit);
        self.unapplied.announce(announced.last().max(request.leader_commit).min(last));
        is_news.then_some(request)
    }

    /// Advances `committed` as far as possible. Returns whether it has changed.
    fn commit(&mut self) -> bool {
        let Some(vote) = self.vote.filter(|_| self.announced > self.committed) else { return false };
        drop(self.durable.borrow_and_update());
        let upto = self.early_commit.committable(vote.leader_id.term, self.announced);

        // An announcement is the leader's acknowledgement. It no longer counts once the leader has
        // lost its disk and started with a new log. Before this check fails, the entry is safe: the
        // new log asks for the end of this member's log, which includes it.
        let has_risen = upto > self.committed && self.fence.check().is_ok();
        if has_risen {
            self.committed = upto;
        }
        has_risen
    }

    fn empty_request(&self) -> Option<Append> {
        let vote = self.vote?;
        Some(Append { vote, prev_log_id: self.received, entries: Vec::new(), leader_commit: None })
    }
}
