//! Judges whether a lock is free, held or stuck.
//!
//! A lock is stuck if a holder is disconnected, or if a waiter has no watch that would wake it.
use machine::{Machine, Millis, WatchKind};
use proto::limits::ITEMS_PER_LOCK_MAX;
use proto::path::ancestors;
use proto::{SessionId, ZnodePath, Zxid};

use super::queue::{Contender, Lock, Recipe, sequence_number};
use crate::Inquiry;
use crate::session::OpenConnections;

/// A waiter is expected to set its watch within this many milliseconds of a change to the queue.
const WATCH_DELAY_MAX: Millis = 5_000;

/// What is known about a lock.
#[derive(Clone, Debug)]
pub(crate) struct LockFacts {
    /// Whether these facts come from a current state.
    pub(crate) is_current: bool,
    pub(crate) recipe: Recipe,
    /// Whether all children were read.
    pub(crate) is_complete: bool,
    /// Each holder, and whether it is connected; `None` if its member has not reported that.
    pub(crate) holders: Vec<(SessionId, Option<bool>)>,
    /// The waiters that would not be woken by a release.
    pub(crate) unwatching: Vec<SessionId>,
    /// Whether these waiters have had time to set a watch; `None` if the records do not say.
    pub(crate) is_settled: Option<bool>,
}

/// The state of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LockVerdict {
    Free,
    Held,
    Stuck { disconnected: Vec<SessionId>, unwatching: Vec<SessionId> },
    Unknown(Doubt),
}

/// Why the state of a lock is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    OldState,
    TooLong,
    NoKnownRecipe,
    /// This holder's member has not reported whether it is connected.
    Holder(SessionId),
    /// This waiter has no watch, but may be about to set one.
    Waiter(SessionId),
}

impl LockVerdict {
    /// The machine-readable keyword.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Free => "free",
            Self::Held => "held",
            Self::Stuck { .. } => "stuck",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// Judges a lock.
pub(crate) fn judge(facts: &LockFacts) -> LockVerdict {
    let holders = |wanted| {
        facts.holders.iter().filter(move |(_, is_connected)| *is_connected == wanted).map(|(id, _)| *id)
    };
    let disconnected: Vec<_> = holders(Some(false)).collect();
    let unwatching = if facts.is_settled == Some(true) { facts.unwatching.clone() } else { Vec::new() };
    let unsure_waiter = facts.unwatching.first().filter(|_| facts.is_settled.is_none()).copied();

    match holders(None).next().map(Doubt::Holder).or(unsure_waiter.map(Doubt::Waiter)) {
        _ if !facts.is_current => LockVerdict::Unknown(Doubt::OldState),
        _ if !facts.is_complete => LockVerdict::Unknown(Doubt::TooLong),
        _ if facts.holders.is_empty() => LockVerdict::Free,
        _ if facts.recipe == Recipe::Unknown => LockVerdict::Unknown(Doubt::NoKnownRecipe),
        _ if disconnected.len() + unwatching.len() > 0 => LockVerdict::Stuck { disconnected, unwatching },
        Some(doubt) => LockVerdict::Unknown(doubt),
        None => LockVerdict::Held,
    }
}

impl LockFacts {
    /// Collects the facts. `open` has the connections of the holders.
    pub(super) fn of(inquiry: &Inquiry<'_>, lock: &Lock, open: &OpenConnections) -> Self {
        let member = |id| inquiry.read(|machine| machine.session(id).map(|live| live.connection.member));
        let holders = lock
            .holders()
            .into_iter()
            .map(|id| (id, member(id).and_then(|member| open.is_connected(id, member))));

        let is_old = |time: Millis| inquiry.now - time >= WATCH_DELAY_MAX;
        // Waiters at a semaphore's gate watch the gate, which is checked as a separate lock.
        let waiters = lock
            .waiters()
            .filter(|waiter| waiter.path.parent() == Some(&lock.path) && waiter.since.is_some_and(is_old));
        let unwatching = waiters
            .take(ITEMS_PER_LOCK_MAX)
            .filter(|waiter| !inquiry.read(|machine| would_wake(machine, &lock.path, waiter)));
        let unwatching = unwatching.map(|waiter| waiter.session).collect();

        let (changed, clock) = inquiry.read(|machine| {
            (machine.stat_at(&lock.path).map(|stat| Zxid::from_wire(stat.pzxid)), machine.clock())
        });
        let records = inquiry.context.recorder.applied_records();
        let changed_at =
            changed.and_then(|zxid| records.authors.get(zxid)).map(|transaction| transaction.at.time);
        // If the change has no record, it happened before the records begin.
        let at_the_latest =
            records.complete_after(records.authors.cut_at()).map_or(clock, |start| start.time);
        drop(records);

        Self {
            is_current: inquiry.is_current,
            recipe: lock.recipe,
            is_complete: lock.is_complete,
            holders: holders.collect(),
            unwatching,
            is_settled: changed_at.map(is_old).or(is_old(at_the_latest).then_some(true)),
        }
    }
}

/// Whether a waiter watches an earlier child or the parent.
fn would_wake(machine: &Machine, parent: &ZnodePath, waiter: &Contender) -> bool {
    let number = sequence_number(waiter.path.name());
    let watches_from = |up: &str| {
        let mut own = machine.watchers_at(up, waiter.session).take_while(|(id, _)| *id == waiter.session);
        own.any(|(_, watch)| {
            watch.fired.is_none() && (up == parent.as_str() || watch.kind == WatchKind::Recursive)
        })
    };

    let is_earlier =
        |path: &ZnodePath| path.parent() == Some(parent) && sequence_number(path.name()) < number;
    let below =
        machine.watches_of(waiter.session, Some(parent)).take_while(|(path, _)| path.starts_with(&**parent));

    ancestors(parent).chain([parent.as_str()]).any(watches_from)
        || below.take(ITEMS_PER_LOCK_MAX).any(|(path, watch)| watch.fired.is_none() && is_earlier(path))
}
