//! Injects bugs that the simulation must detect.
//!
//! A simulation that detects nothing would pass too. So tests switch on one [`Bug`] at a time, and
//! require a failure. The code under test asks [`is_injected`] at the place where the bug would be.
//! `make simulate BUG=LocalClock` shows such a failure. Each variant describes the wrong behavior.

use machine::{Action, Command, Machine};

use super::sim_process;

/// A bug that can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A leader does not accept that a follower's log is shorter than what it acknowledged, which
    /// is openraft's default. The leader keeps asking for entries that were lost with the disk, and
    /// the follower receives nothing until they are purged.
    ReversionForbidden,
    /// The log disk acknowledges entries before they are fsynced.
    AcknowledgedBeforeSync,
    /// The log disk acknowledges entries that it failed to write.
    FailedWriteAcknowledged,
    /// A vote is sent before it is durable.
    VoteNotFlushed,
    /// The truncation of the log is never fsynced.
    TruncationNotFlushed,
    /// A member with an empty disk votes.
    EmptyDiskVotes,
    /// A member with an empty disk stands for election before it has caught up.
    EmptyDiskCampaigns,
    /// A member with an empty disk acknowledges entries before it has queried the other members.
    EmptyDiskAcknowledges,
    /// A voter that follows without its vote acknowledges entries before they are committed.
    LearnerCompletesQuorum,
    /// A member confirms the incarnation of a new machine without storing it.
    IncarnationNotSaved,
    /// Calls in flight continue after the peer was replaced by another machine.
    ReplacedPeerKeepsCalls,
    /// Equal terms and indexes count as proof that two logs have not diverged. Every other bug
    /// except `NewestDataOutvoted` disables that check too, so that it cannot hide the bug from the
    /// oracles.
    HistoryNotChecked,
    /// A member that has just started trusts its disk, and does not ask the voters for newer
    /// commits. Every other bug disables that question too, for the same reason.
    NewestDataOutvoted,
    /// A majority of members with new logs starts serving together with the one surviving member.
    LostMajorityIgnored,
    /// The addresses in the log are used even after the configuration was edited.
    FileEditsIgnored,
    /// A member takes part in elections without comparing its first entry with those of the others.
    FirstEntryNotCompared,
    /// An empty machine claims its id as soon as a peer has tried its address.
    ProbeCountsAsCall,
    /// A process counts as a member, although that member's address leads to another one.
    CloneAdmitted,
    /// A follower that lacks the entry before an append request acknowledges it, also for requests
    /// without entries. Either answer alone would be corrected by the other.
    GapAcknowledged,
    /// After a crash the state may lack older writes than the ones it has.
    StateOutOfOrder,
    /// The log is purged up to entries that are not durable in the state.
    PurgedBeforeDurable,
    /// After a restart the log is purged of entries that were replayed and are not yet durable in
    /// the state.
    PurgedAtStart,
    /// The log is purged of entries that a snapshot receiver needs next.
    LogNotHeldForSnapshot,
    /// A snapshot claims a newer position than it contains.
    SnapshotPositionAhead,
    /// A snapshot lacks the watches.
    SnapshotWithoutWatches,
    /// A snapshot lacks the feature level.
    SnapshotWithoutLevel,
    /// The feature level is raised although observers do not support the new one.
    RaiseIgnoresObservers,
    /// Writes of an old attachment of the session are applied.
    StaleAttachmentAccepted,
    /// A repeated write is applied again.
    RepeatedWriteApplied,
    /// As in ZooKeeper, only the member that a client is connected to knows its watches.
    WatchesNotReplicated,
    /// A deletion below a recursive watch is forgotten when it leaves the history, as at feature
    /// level 3.
    OldDeletionsDropped,
    /// A session expires for a forgotten deletion that its client was sent, but has not confirmed.
    UnconfirmedCountsAsMissed,
    /// Every read waits for the end of any session that owns a znode.
    SessionEndTouchesAllReads,
    /// No read waits for the end of a session.
    SessionEndTouchesNoRead,
    /// A session is expired although it was attached again after the decision.
    ExpiryIgnoresAttachment,
    /// A new leader reconciles the membership with the published members before it has applied the
    /// entries committed earlier.
    ReconcilesBeforeApply,
    /// A voter supports a new election while it still saves its vote in the last one.
    VotesInterrupted,
    /// Confirmations never expire: a member considers its sessions confirmed forever.
    ConfirmationNeverAges,
    /// A member answers its client for 3/8 of the session timeout after a confirmation, instead of
    /// 1/3.
    LeaseTooLong,
    /// A leader renews a session although the next leader may end it sooner.
    RenewalIgnoresSuccessor,
    /// Slow counts as dead: the reply to a heartbeat waits for the follower's disk.
    HeartbeatWaitsForDisk,
    /// A leader that cannot do its work does not step down.
    NoHandover,
    /// Too early: sessions age while no client can be served.
    SessionsAgeInOutage,
    /// Too late: as in ZooKeeper, each new leader gives all sessions their full timeout.
    ElectionRenewsSessions,
    /// Elections and leases ignore the round trips between the members.
    RoundTripsIgnored,
    /// Two members that pre-vote at the same time both grant each other's request.
    NoPreVoteTiebreak,
    /// A leader whose stream of heartbeats breaks waits for the next regular heartbeat.
    BrokenStreamUnanswered,
    /// Each member stamps transactions with its own clock at apply.
    LocalClock,
    /// A read index is returned without asking a quorum.
    ReadIndexWithoutQuorum,
    /// A read index is returned before it is applied.
    ReadIndexNotAwaited,
    /// A read joins a read index that was requested before the read arrived.
    ReadJoinsEarlierIndex,
    /// A read index lacks the entries that a follower may have committed before its leader (early
    /// commit).
    ReadIndexIgnoresAnnouncement,
    /// A follower commits an entry before its leader's fsync.
    CommitBeforeLeaderFsync,
    /// A read index accepts the next reply of a quorum as proof, however old the request was.
    AcknowledgementsMisdated,
    /// A member that has caught up once serves for as long as it receives heartbeats.
    LagIgnored,
    /// A member mistakes a commit index from before its leader's first commit for the current one.
    OldCommitIndexTrusted,
    /// A connection that leads to the wrong member is kept.
    WrongPartyKept,
    /// A connection whose calls stay unanswered is kept for as long as it is open.
    SilentConnectionKept,
    /// A member keeps the vote of an empty log together with a newer state.
    VoteBehindState,
    /// A member votes with a log that it knows to be an old copy.
    OldLogTrusted,
    /// Each new connection depends on a successful name lookup.
    LastAddressForgotten,
    /// A leader stays in its term after its leadership transfer has failed.
    TransferNeverEnds,
    /// openraft answers pre-votes, with its own lease.
    OpenraftAnswersPreVotes,
    /// openraft rejects votes while its own lease lasts.
    OpenraftLeaseRejectsVotes,
    /// openraft starts no election while its own lease lasts.
    OpenraftLeaseDelaysCandidates,
}

/// Whether `bug` is injected into the current process.
pub fn is_injected(bug: Bug) -> bool {
    sim_process::with_current(|process| process.is_some_and(|process| process.bug == Some(bug)))
}

/// Whether any bug is injected into the current process.
pub fn has_any() -> bool {
    sim_process::with_current(|process| process.is_some_and(|process| process.bug.is_some()))
}

/// Returns the command as altered by the injected bug, or `None` if it stays as it is.
pub fn altered_command(machine: &Machine, command: &Command) -> Option<Command> {
    let (bug, now) = sim_process::with_current(|process| {
        process.and_then(|process| Some((process.bug?, process.wall_clock())))
    })?;

    let mut command = command.clone();
    if bug == Bug::LocalClock {
        command.time = now;
    }

    match &mut command.action {
        Action::Write { session, attachment, seq, .. } => {
            let session = machine.session(*session)?;
            if bug == Bug::StaleAttachmentAccepted && *attachment < session.attachment {
                *attachment = session.attachment;
                *seq = session.next_seq;
            }
            if bug == Bug::RepeatedWriteApplied
                && *attachment == session.attachment
                && *seq < session.next_seq
            {
                *seq = session.next_seq;
            }
        }
        Action::UpdateWatches { changes, .. } if bug == Bug::WatchesNotReplicated => changes.clear(),
        Action::ConfirmEvents { sent, .. } if bug == Bug::UnconfirmedCountsAsMissed => sent.clear(),
        Action::ExpireSession { session, attachment } if bug == Bug::ExpiryIgnoresAttachment => {
            *attachment = machine.session(*session)?.attachment;
        }
        _ => {}
    }
    Some(command)
}
