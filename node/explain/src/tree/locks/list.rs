//! Answers `corral locks`, which lists the locks of the whole tree and says what it leaves out.
//!
//! The server has no notion of a lock, so this searches all ephemeral znodes for two forms: a
//! *queue* of sequential children, and a *single* znode that other sessions watch. A *recipe* is a
//! client library's way to build a lock. See the [parent module](super).
use std::collections::BTreeSet;

use machine::Millis;
use proto::ZnodePath;
use proto::limits::{ITEMS_PER_LOCK_MAX, LOCK_CHILDREN_MAX};

use super::cycles::Waits;
use super::queue::{Contender, Lock, Recipe, is_queued};
use super::verdict::{Doubt, LockFacts, LockVerdict, judge, named_holder};
use super::{address_of, stuck_evidence};
use crate::access::require_readable;
use crate::answer::{Answer, Cell, Conclusion, Evidence, Link, Tone, format};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection};
use crate::session::OpenConnections;

/// The most ephemeral znodes that the search for locks reads.
const EPHEMERALS_MAX: usize = 10 * LOCK_CHILDREN_MAX;

/// The most locks that [`stuck_locks`] examines, which keeps the overview cheap. It is a quarter of
/// the items that an answer may read at once. ("Lock" in `ITEMS_PER_LOCK_MAX` is the read lock on
/// the replica, not a client's lock.)
const EXAMINED_LOCKS_MAX: usize = ITEMS_PER_LOCK_MAX / 4;

/// The locks that a viewer may read, and counts of what was left out.
#[derive(Default)]
pub(super) struct LockList {
    pub(super) locks: Vec<Lock>,
    /// The number of locks that an ACL hides from the viewer.
    hidden: usize,
    /// The number of ephemeral znodes that are in no queue, and that no other session watches.
    unwatched: usize,
}

/// Answers `corral locks`, with the longest wait first.
pub(crate) fn locks(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Answer, Rejection> {
    let mut listing = LockList::of(inquiry);
    let waits_since = |lock: &Lock| lock.waiters().next().and_then(|waiter| waiter.since);
    listing.locks.sort_by_key(|lock| waits_since(lock).unwrap_or(Millis::MAX));

    let skipped = parameters.number("after", 0..=i64::from(i32::MAX))?.unwrap_or(0) as usize;
    let all = &listing.locks;
    let end = skipped + parameters.limit()?;
    let shown = &all[skipped.min(all.len())..end.min(all.len())];

    let mut answer = Answer::new("Locks", &["locks"]);
    answer.next = (all.len() > end).then(|| Link::to("locks").with("after", end));
    answer.conclusion = Some(listing.describe(inquiry.is_current));

    let open = OpenConnections::gather(inquiry, shown.iter().flat_map(Lock::holders).collect(), None);
    let waits = Waits::new(all);
    let age = |since: Option<Millis>| since.map(|since| Cell::millis((inquiry.now - since).max(0))).into();
    let rows = shown.iter().map(|lock| {
        let cycle = waits.cycle(lock).map(|_| Cell::State("cycle of waits", Tone::Warning));
        let verdict = judge(&LockFacts::of(inquiry, lock, &open));
        let first = named_holder(lock, &verdict).unwrap_or(&lock.contenders[0]);
        let state = match verdict {
            LockVerdict::Unknown(Doubt::NoKnownRecipe) => Cell::State("no known lock", Tone::Neutral),
            verdict @ LockVerdict::Stuck { .. } => Cell::State(verdict.name(), Tone::Warning),
            verdict @ LockVerdict::Held if cycle.is_none() => Cell::State(verdict.name(), Tone::Good),
            verdict => Cell::State(verdict.name(), Tone::Neutral),
        };

        vec![
            Cell::Link(lock.path.to_string(), Link::to("explain/lock").with("path", &lock.path)),
            state,
            Cell::Session(first.session),
            address_of(inquiry, first.session).map(Cell::Address).into(),
            age(first.since),
            (lock.recipe != Recipe::Single).then(|| Cell::count(lock.waiters().count())).into(),
            (lock.recipe == Recipe::Single).then(|| Cell::count(lock.waiters().count())).into(),
            age(waits_since(lock)),
            cycle.into(),
        ]
    });
    let columns =
        ["path", "state", "holder", "address", "age_ms", "waiting", "watching", "longest_wait_ms", "hint"];
    answer.add_table("locks", &columns, rows.collect());
    Ok(answer)
}

/// Warnings about the stuck queues that have waiters, and about watched single znodes whose owner
/// is disconnected.
pub(crate) fn stuck_locks(inquiry: &mut Inquiry<'_>) -> [Vec<Evidence>; 2] {
    // These warnings are optional in the overview, so a truncated search must not mark it as
    // partial.
    let was_partial = inquiry.is_partial;
    let mut locks = LockList::of(inquiry).locks;
    inquiry.is_partial = was_partial;

    locks.retain(|lock| lock.recipe != Recipe::Unknown && lock.waiters().next().is_some());
    // Check queues first. There may be many single-znode locks, because service registrations look
    // the same.
    locks.sort_by_key(|lock| lock.recipe == Recipe::Single);
    locks.truncate(EXAMINED_LOCKS_MAX);
    if locks.is_empty() {
        return Default::default();
    }

    let open = OpenConnections::gather(inquiry, locks.iter().flat_map(Lock::holders).collect(), None);
    [Recipe::Queue, Recipe::Single].map(|recipe| {
        let locks = locks.iter().filter(|lock| lock.recipe == recipe);
        locks
            .flat_map(|lock| stuck_evidence(&lock.path, &judge(&LockFacts::of(inquiry, lock, &open)), &open))
            .collect()
    })
}

impl LockList {
    /// Finds all lock queues and the single ephemeral znodes that other sessions watch.
    pub(super) fn of(inquiry: &mut Inquiry<'_>) -> Self {
        let mut listing = Self::default();
        let mut paths = BTreeSet::new();
        let mut left = EPHEMERALS_MAX;

        for id in inquiry.read(|machine| Vec::from_iter(machine.ephemeral_owners())) {
            let owned: Vec<_> = inquiry.read(|machine| {
                machine.ephemerals_of(id).take(left.min(LOCK_CHILDREN_MAX)).cloned().collect()
            });
            left -= owned.len();
            inquiry.is_partial |= left == 0 || owned.len() == LOCK_CHILDREN_MAX;
            for path in owned {
                if inquiry.read(|machine| is_queued(machine, &path)) {
                    paths.extend(path.parent().and_then(|parent| ZnodePath::parse(parent).ok()));
                } else if Lock::is_watched_by_others(inquiry, &path, id) {
                    paths.insert(path);
                } else {
                    listing.unwatched += 1;
                }
            }
        }

        let ignores_no_contender = |_: &Contender| false;
        for path in paths {
            match require_readable(inquiry, &path) {
                Ok(()) => listing.locks.push(Lock::read(inquiry, &path, ignores_no_contender)),
                Err(_) => listing.hidden += 1,
            }
        }
        listing.locks.retain(|lock| !lock.contenders.is_empty());
        listing
    }

    fn describe(&self, is_current: bool) -> Conclusion {
        if !is_current {
            return Conclusion::old_state();
        }

        let count = |recipe| self.locks.iter().filter(|lock| lock.recipe == recipe).count();
        let mut text =
            format!("Sessions hold {} that you may read.", format::counted(count(Recipe::Queue), "lock"));
        for (recipe, noun, rest) in [
            (Recipe::Single, "ephemeral znode", "that other sessions watch, which may be locks too"),
            (Recipe::Unknown, "queue", "of no known recipe"),
        ] {
            if count(recipe) > 0 {
                text += &format!(" The list also has {} {rest}.", format::counted(count(recipe), noun));
            }
        }
        if self.hidden > 0 {
            text += &format!(" ACLs hide {} more from you.", Cell::count(self.hidden));
        }
        if self.unwatched > 0 {
            let znodes = format::counted(self.unwatched, "single ephemeral znode");
            text += &format!(" The list omits {znodes} that no other session watches.");
        }
        Conclusion::new("listed", Tone::Neutral, text)
    }
}
