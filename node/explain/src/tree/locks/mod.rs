//! Infers who holds a lock and who waits. The server knows no locks, only the znodes of recipes.
//!
//! Most locks are a [`queue`] of children. A single ephemeral znode is held by its owner, and its
//! watchers wait. [`verdict`] judges one lock, [`list`] finds all, and [`cycles`] hints at
//! deadlocks.

mod cycles;
mod list;
pub(crate) mod queue;
pub(crate) mod verdict;

use std::collections::BTreeSet;

use cycles::Waits;
use list::Survey;
pub(crate) use list::{locks, stuck_locks};
use proto::limits::ITEMS_PER_LOCK_MAX;
use proto::request::Read;
use proto::{Reply, SessionId, ZnodePath};
pub(crate) use queue::sequence_number;
use queue::{Contender, Lock, Recipe, is_lease, is_lock_name};
use verdict::{Doubt, LockFacts, LockVerdict, judge};

use crate::answer::{Answer, Cell, Conclusion, Evidence, Link, Tone, format};
use crate::session::OpenConnections;
use crate::{Inquiry, Parameters, Rejection};

/// Says who gets the lock at `parent` when the znodes for which `leaves` is true are deleted.
pub(crate) fn next_holders(
    ask: &mut Inquiry<'_>,
    parent: &ZnodePath,
    leaves: impl Fn(&ZnodePath, SessionId) -> bool,
) -> Vec<Evidence> {
    let (before, after) =
        (Lock::read(ask, parent, |_| false), Lock::read(ask, parent, |it| leaves(&it.path, it.session)));
    let describe =
        |id: &SessionId| Evidence::inferred(None, format!("Session {id} gets the lock {parent}.")).about(*id);
    after
        .holders()
        .difference(&before.holders())
        .filter(|_| before.recipe == Recipe::Queue)
        .map(describe)
        .collect()
}

/// Answers `corral explain lock`.
pub(crate) fn explain_lock(
    ask: &mut Inquiry<'_>,
    path: &ZnodePath,
    given: &Parameters,
) -> Result<Answer, Rejection> {
    let mut answer = Answer::new(format!("Lock {path}"), &["explain", "lock", path]);
    super::require_readable(ask, path)?;
    // Users of Curator's semaphore know only the path above its leases.
    let [leases, locks] = ["leases", "locks"].map(|name| {
        ZnodePath::parse(&format!("{path}/{name}")).ok().filter(|it| ask.read(|machine| machine.contains(it)))
    });
    let path = &leases.filter(|_| locks.is_some()).unwrap_or_else(|| path.clone());
    super::require_readable(ask, path)?;
    let lock = Lock::read(ask, path, |_| false);
    let shown = &lock.contenders[..lock.contenders.len().min(given.limit()?)];
    ask.is_partial |= shown.len() < lock.contenders.len();
    let open =
        OpenConnections::gather(ask, shown.iter().map(|it| it.session).chain(lock.holders()).collect(), None);

    let verdict = judge(&LockFacts::of(ask, &lock, &open));
    let mut conclusion = match (&verdict, lock.contenders.first()) {
        (LockVerdict::Unknown(Doubt::OldState), _) => Conclusion::old_state(),
        (LockVerdict::Unknown(Doubt::TooLong), _) => {
            Conclusion::unknown(format_args!("{path} has too many children"))
        }
        (_, None) => without_contenders(ask, path),
        (_, Some(first)) => describe(ask, &lock, first, &verdict).because(warnings(path, &verdict, &open)),
    };
    if ask.is_current && lock.recipe == Recipe::Queue && lock.waiters().next().is_some() {
        conclusion = with_cycle(ask, conclusion, &lock);
    }
    answer.conclusion = Some(conclusion);
    if shown.is_empty() {
        return Ok(answer);
    }

    let rows = shown.iter().map(|it| {
        let read = Read::GetData { path: it.path.as_str().into(), watch: false };
        let data = match ask.read(|machine| machine.read(&read, SessionId::NONE, ask.viewer.as_identities()))
        {
            Ok(Reply::Data(Some(data), _)) if it.since.is_some() => {
                String::from_utf8_lossy(&data[..data.len().min(60)]).into_owned()
            }
            _ => String::new(),
        };
        vec![
            if it.holds { Cell::State("holds", Tone::Good) } else { Cell::State("waits", Tone::Neutral) },
            Cell::Session(it.session),
            address_of(ask, it.session).map(Cell::Address).into(),
            open.of_session(it.session).map(|open| Cell::text(&open.users)).into(),
            it.since.map(|since| Cell::millis((ask.now - since).max(0))).into(),
            open.expires_in(it.session).map(Cell::millis).into(),
            Cell::Link(it.path.name().to_owned(), Link::to("znode").with("path", &it.path)),
            Cell::text(data),
        ]
    });
    answer.add_table(
        "queue",
        &["state", "session", "address", "user", "age_ms", "expires_in_ms", "znode", "data"],
        rows.collect(),
    );
    Ok(answer)
}

/// Words the verdict about a lock that has a holder.
fn describe(ask: &Inquiry<'_>, lock: &Lock, first: &Contender, verdict: &LockVerdict) -> Conclusion {
    let others = match lock.holders().len() {
        0 | 1 => String::new(),
        holders => format!(" with {}", format::counted(holders - 1, "other session")),
    };
    let waiting = match BTreeSet::from_iter(lock.waiters().map(|it| it.session)).len() {
        0 => "nobody waits".to_owned(),
        1 => "1 session waits".to_owned(),
        count => format!("{} wait", format::counted(count, "session")),
    };
    let from = address_of(ask, first.session).unwrap_or_default();
    let holds = format!("{} from {from} holds {}{others}, and {waiting}", first.session, lock.path);
    let says = |tone, text: String| Conclusion::new(verdict.name(), tone, text);
    let conclusion = match verdict {
        LockVerdict::Stuck { disconnected, .. } => {
            says(Tone::Warning, format!("The lock is stuck. Session {holds}.")).advise(match disconnected.is_empty() {
                true => "A waiter without a watch never wakes: restart its client.",
                false => "A disconnected holder keeps the lock until its session expires, or `corral end-session ID` ends it.",
            })
        }
        LockVerdict::Unknown(Doubt::NoKnownRecipe) => says(Tone::Neutral, format!("If this is a lock, session {holds}."))
            .advise("The names are those of no known lock, so this may be a list of services or of tasks, or a barrier."),
        LockVerdict::Unknown(Doubt::Holder(id)) => {
            says(Tone::Neutral, format!("Session {holds}, but the member of session {id} has not reported whether it is connected."))
        }
        LockVerdict::Unknown(Doubt::Waiter(id)) => {
            says(Tone::Neutral, format!("Session {holds}, but session {id} has no watch yet.")).advise("Try again in five seconds.")
        }
        _ => says(Tone::Neutral, format!("Session {holds}.")),
    };
    let why = match lock.recipe {
        Recipe::Single => "is ephemeral",
        Recipe::Queue if is_lease(first.path.name()) => "is a lease",
        Recipe::Queue | Recipe::Unknown => "comes first",
    };
    let age = format::millis(ask.now - first.since.unwrap_or(ask.now));
    let reason = format!("Its znode {} {why}, and was created {age} ago.", first.path.name());
    conclusion.because([Evidence::inferred(first.since, reason).about(first.session)])
}

/// Words a path that has no ephemeral contenders.
fn without_contenders(ask: &Inquiry<'_>, path: &ZnodePath) -> Conclusion {
    let is_contender = |child: &&ZnodePath| is_lock_name(child.name());
    let persistent = ask
        .read(|machine| machine.children_from(path, "").take(ITEMS_PER_LOCK_MAX).find(is_contender).cloned());
    if let Some(child) = persistent {
        return Conclusion::unknown(format_args!(
            "{child} is named as in a lock, but is not ephemeral, so no session owns it"
        ))
        .advise("`corral explain znode PATH` names the client that created it.");
    }
    let why = match ask.read(|machine| machine.contains(path)) {
        true => "it is not ephemeral and has no ephemeral sequential children",
        false => "it does not exist",
    };
    Conclusion::new(LockVerdict::Free.name(), Tone::Good, format!("Nobody holds {path}: {why}."))
        .advise("`corral locks` lists the locks.")
}

/// Adds the hint at a deadlock, if the lock is part of a cycle of waits.
fn with_cycle(ask: &mut Inquiry<'_>, mut conclusion: Conclusion, lock: &Lock) -> Conclusion {
    let locks = Survey::of(ask, false).locks;
    let Some(cycle) = Waits::new(&locks).cycle(lock) else { return conclusion };
    let held = [&lock.path].into_iter().chain(cycle.iter().map(|(_, path)| *path));
    let steps = cycle.iter().zip(held).map(|((id, awaited), held)| {
        Evidence::inferred(None, format!("Session {id} holds {held}, and waits for {awaited}.")).about(*id)
    });
    conclusion.text += " The waits form a cycle, so this may be a deadlock.";
    conclusion.tone = Tone::Warning;
    conclusion
        .because(steps)
        .advise("A cycle is harmless if different threads of a session hold and wait. Take a thread dump.")
}

/// Says why a lock is stuck.
fn warnings(path: &ZnodePath, verdict: &LockVerdict, open: &OpenConnections) -> Vec<Evidence> {
    let LockVerdict::Stuck { disconnected, unwatching } = verdict else { return Vec::new() };
    let holders = disconnected.iter().map(|&id| {
        let left = open
            .expires_in(id)
            .map(|left| format!(", and expires in {}", format::millis(left)))
            .unwrap_or_default();
        Evidence::recorded(
            None,
            format!("The holder of {path}, session {id}, is connected to no member{left}."),
        )
        .about(id)
    });
    let waiters = unwatching.iter().map(|&id| {
        let text =
            format!("Session {id} waits for {path}, but watches neither an earlier child nor the parent.");
        Evidence::inferred(None, text).about(id)
    });
    holders.chain(waiters).collect()
}

fn address_of(ask: &Inquiry<'_>, id: SessionId) -> Option<String> {
    ask.read(|machine| machine.session(id).map(|live| live.address.to_string()))
}
