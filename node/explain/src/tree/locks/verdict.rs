//! Judges whether a lock is free, held or stuck.
//!
//! A lock is stuck if a holder is disconnected, or if a waiter has no watch that would wake it. A
//! waiter needs a moment to set its watch, so it counts only once the queue has *settled*: it has
//! not changed for five seconds.
use machine::{Machine, Millis, WatchKind};
use proto::limits::ITEMS_PER_LOCK_MAX;
use proto::path::{ancestors, sequence_number};
use proto::{SessionId, ZnodePath, Zxid};

use super::queue::{Contender, Lock, Recipe};
use crate::inquiry::Inquiry;
use crate::session::OpenConnections;

/// A waiter is expected to set its watch within this many milliseconds of a change to the queue.
const WATCH_DELAY_MAX: Millis = 5_000;

/// What is known about a lock.
#[derive(Clone, Debug)]
pub(crate) struct LockFacts {
    /// Whether these facts come from a current state.
    pub(crate) is_current: bool,
    /// How the lock is built from znodes.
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
    /// No session holds the lock.
    Free,
    /// The lock is held, and is not stuck.
    Held,
    /// These holders are disconnected, or these waiters have no watch.
    Stuck { disconnected: Vec<SessionId>, unwatching: Vec<SessionId> },
    /// The facts are not sufficient for a verdict.
    Unknown(Doubt),
}

/// Why the state of a lock is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The queried member's state may be stale.
    OldState,
    /// The queue has too many children to read them all.
    TooLong,
    /// The names of the children are those of no known lock.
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

/// The holder that an answer names: one that is disconnected, or else the first.
pub(super) fn named_holder<'a>(lock: &'a Lock, verdict: &LockVerdict) -> Option<&'a Contender> {
    let is_at_fault = |holder: &&Contender| matches!(verdict, LockVerdict::Stuck { disconnected, .. } if disconnected.contains(&holder.session));
    lock.contenders.iter().find(is_at_fault).or(lock.contenders.first())
}

/// Judges a lock.
pub(crate) fn judge(facts: &LockFacts) -> LockVerdict {
    if !facts.is_current {
        return LockVerdict::Unknown(Doubt::OldState);
    }
    if !facts.is_complete {
        return LockVerdict::Unknown(Doubt::TooLong);
    }
    if facts.holders.is_empty() {
        return LockVerdict::Free;
    }
    if facts.recipe == Recipe::Unknown {
        return LockVerdict::Unknown(Doubt::NoKnownRecipe);
    }

    let disconnected = facts.holders.iter().filter(|(_, is_connected)| *is_connected == Some(false));
    let disconnected: Vec<_> = disconnected.map(|(id, _)| *id).collect();
    let unwatching = if facts.is_settled == Some(true) { facts.unwatching.clone() } else { Vec::new() };
    if !disconnected.is_empty() || !unwatching.is_empty() {
        return LockVerdict::Stuck { disconnected, unwatching };
    }

    // Nothing is known to be wrong, but a missing fact could hide it.
    if let Some((id, _)) = facts.holders.iter().find(|(_, is_connected)| is_connected.is_none()) {
        return LockVerdict::Unknown(Doubt::Holder(*id));
    }
    if facts.is_settled.is_none()
        && let Some(id) = facts.unwatching.first()
    {
        return LockVerdict::Unknown(Doubt::Waiter(*id));
    }
    LockVerdict::Held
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

        // The parent's `pzxid` is the last change of the queue. The records have its time.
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

        let is_settled = match changed_at {
            Some(time) => Some(is_old(time)),
            None if is_old(at_the_latest) => Some(true),
            None => None,
        };

        Self {
            is_current: inquiry.is_current,
            recipe: lock.recipe,
            is_complete: lock.is_complete,
            holders: holders.collect(),
            unwatching,
            is_settled,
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
