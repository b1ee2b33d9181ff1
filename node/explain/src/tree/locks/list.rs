//! Lists the locks of the whole tree, and says what the list leaves out.
use std::collections::BTreeSet;

use machine::Millis;
use proto::ZnodePath;
use proto::limits::{ITEMS_PER_LOCK_MAX, LOCK_CHILDREN_MAX};

use super::cycles::Waits;
use super::queue::{Lock, Recipe, is_queued};
use super::verdict::{Doubt, LockFacts, LockVerdict, judge};
use super::{address_of, warnings};
use crate::answer::{Answer, Cell, Conclusion, Evidence, Link, Tone, format};
use crate::session::OpenConnections;
use crate::tree::require_readable;
use crate::{Inquiry, Parameters, Rejection};

/// Ephemeral znodes that the search for locks reads.
const EPHEMERALS_MAX: usize = 10 * LOCK_CHILDREN_MAX;

/// The locks that a viewer may read.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) locks: Vec<Lock>,
    /// The number of those that an ACL hides.
    hidden: usize,
    /// The number of ephemeral znodes that are in no queue, and for which nobody waits.
    unwatched: usize,
}

/// Answers `corral locks`: longest wait first.
pub(crate) fn locks(ask: &mut Inquiry<'_>, given: &Parameters) -> Result<Answer, Rejection> {
    let mut survey = Survey::of(ask, true);
    let waits_since = |lock: &Lock| lock.waiters().next().and_then(|it| it.since);
    survey.locks.sort_by_key(|lock| waits_since(lock).unwrap_or(Millis::MAX));
    let skipped = given.number("after", 0..=i64::from(i32::MAX))?.unwrap_or(0) as usize;
    let all = &survey.locks;
    let end = skipped + given.limit()?;
    let shown = &all[skipped.min(all.len())..end.min(all.len())];
    let mut answer = Answer::new("Locks", &["locks"]);
    answer.next = (all.len() > end).then(|| Link::to("locks").with("after", end));
    answer.conclusion = Some(survey.describe(ask.is_current));

    let open = OpenConnections::gather(ask, shown.iter().flat_map(Lock::holders).collect(), None);
    let waits = Waits::new(all);
    let age = |since: Option<Millis>| since.map(|since| Cell::millis((ask.now - since).max(0))).into();
    let rows = shown.iter().map(|lock| {
        let cycle = waits.cycle(lock).map(|_| Cell::State("cycle of waits", Tone::Warning));
        let state = match judge(&LockFacts::of(ask, lock, &open)) {
            LockVerdict::Unknown(Doubt::NoKnownRecipe) => Cell::State("no known lock", Tone::Neutral),
            verdict @ LockVerdict::Stuck { .. } => Cell::State(verdict.name(), Tone::Warning),
            verdict @ LockVerdict::Held if cycle.is_none() => Cell::State(verdict.name(), Tone::Good),
            verdict => Cell::State(verdict.name(), Tone::Neutral),
        };
        let first = &lock.contenders[0];
        vec![
            Cell::Link(lock.path.to_string(), Link::to("explain/lock").with("path", &lock.path)),
            state,
            Cell::Session(first.session),
            address_of(ask, first.session).map(Cell::Address).into(),
            age(first.since),
            Cell::count(lock.waiters().count()),
            age(waits_since(lock)),
            cycle.into(),
        ]
    });
    let columns = ["path", "state", "holder", "address", "age_ms", "waiting", "longest_wait_ms", "hint"];
    answer.add_table("locks", &columns, rows.collect());
    Ok(answer)
}

/// Warnings about the stuck locks for which somebody waits.
pub(crate) fn stuck_locks(ask: &mut Inquiry<'_>) -> Vec<Evidence> {
    // These warnings are extras of the overview, which is complete without them.
    let was_partial = ask.is_partial;
    let mut locks = Survey::of(ask, true).locks;
    ask.is_partial = was_partial;
    locks.retain(|lock| lock.recipe != Recipe::Unknown && lock.waiters().next().is_some());
    // Singles may be many, because registrations look like them.
    locks.sort_by_key(|lock| lock.recipe == Recipe::Single);
    locks.truncate(ITEMS_PER_LOCK_MAX / 4);
    if locks.is_empty() {
        return Vec::new();
    }
    let open = OpenConnections::gather(ask, locks.iter().flat_map(Lock::holders).collect(), None);
    locks
        .iter()
        .flat_map(|lock| warnings(&lock.path, &judge(&LockFacts::of(ask, lock, &open)), &open))
        .collect()
}

impl Survey {
    /// Finds all queues, and perhaps the single znodes that others watch. Each has a holder.
    pub(super) fn of(ask: &mut Inquiry<'_>, has_singles: bool) -> Self {
        let mut survey = Self::default();
        let mut paths = BTreeSet::new();
        let mut left = EPHEMERALS_MAX;
        for id in ask.read(|machine| Vec::from_iter(machine.ephemeral_owners())) {
            let owned: Vec<_> =
                ask.read(|it| it.ephemerals_of(id).take(left.min(LOCK_CHILDREN_MAX)).cloned().collect());
            left -= owned.len();
            ask.is_partial |= left == 0 || owned.len() == LOCK_CHILDREN_MAX;
            for path in owned {
                if ask.read(|machine| is_queued(machine, &path)) {
                    paths.extend(path.parent().and_then(|parent| ZnodePath::parse(parent).ok()));
                } else if has_singles && Lock::is_watched_by_others(ask, &path, id) {
                    paths.insert(path);
                } else {
                    survey.unwatched += 1;
                }
            }
        }
        for path in paths {
            match require_readable(ask, &path) {
                Ok(()) => survey.locks.push(Lock::read(ask, &path, |_| false)),
                Err(_) => survey.hidden += 1,
            }
        }
        survey.locks.retain(|lock| !lock.contenders.is_empty());
        survey
    }

    fn describe(&self, is_current: bool) -> Conclusion {
        if !is_current {
            return Conclusion::old_state();
        }
        let known = self.locks.iter().filter(|lock| lock.recipe != Recipe::Unknown).count();
        let mut text = format!("Sessions hold {} that you may read.", format::counted(known, "lock"));
        if known < self.locks.len() {
            text += &format!(
                " The list also has {} of no known recipe.",
                format::counted(self.locks.len() - known, "queue")
            );
        }
        if self.hidden > 0 {
            text += &format!(" ACLs hide {} more from you.", Cell::count(self.hidden));
        }
        if self.unwatched > 0 {
            let znodes = format::counted(self.unwatched, "single ephemeral znode");
            text += &format!(" The list omits {znodes} that nobody watches.");
        }
        Conclusion::new("listed", Tone::Neutral, text)
    }
}
