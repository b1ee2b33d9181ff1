//! Answers `corral explain lock`: who holds a lock, who waits for it, and whether it is stuck.
//!
//! The server has no notion of a lock. Client libraries such as Curator and kazoo build locks from
//! ephemeral znodes, following a *recipe*, and this module infers the state of a lock from these
//! znodes. A *contender* is a session that holds the lock or waits for it. There are two forms:
//!
//! * Most locks are a queue of ephemeral sequential children. The first child holds the lock, and
//!   each waiter watches an earlier child or the parent.
//! * A single ephemeral znode is held by its owner. The sessions that watch it may be waiting, or
//!   may only want its data, so the answers call them watchers.
//!
//! A lock is *stuck* if its holder is disconnected, or if a waiter has no watch to wake it.
//!
//! [`queue`] reads the contenders of one lock, and [`verdict`] judges them. [`list`] finds all
//! locks in the tree, and [`cycles`] looks for possible deadlocks. This file builds the answer.

mod cycles;
mod list;
pub(crate) mod queue;
pub(crate) mod verdict;

use std::collections::BTreeSet;

use cycles::Waits;
use list::LockList;
pub(crate) use list::{locks, stuck_locks};
use proto::limits::ITEMS_PER_LOCK_MAX;
use proto::request::Read;
use proto::{Reply, SessionId, ZnodePath};
use queue::{Contender, Lock, Recipe, is_lease, is_lock_name, is_queued};
use verdict::{Doubt, LockFacts, LockVerdict, judge, named_holder};

use crate::access::require_readable;
use crate::answer::{Answer, Cell, Conclusion, Evidence, Link, Tone, format};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection};
use crate::session::OpenConnections;

/// The number of bytes of a contender's data that the table shows.
const DATA_PREVIEW_BYTES: usize = 60;

/// Answers `corral explain lock`.
pub(crate) fn explain_lock(
    inquiry: &mut Inquiry<'_>,
    path: &ZnodePath,
    parameters: &Parameters,
) -> Result<Answer, Rejection> {
    let mut answer = Answer::new(format!("Lock {path}"), &["explain", "lock", path]);
    let asked = path;
    require_readable(inquiry, asked)?;
    let path = &queue_path(inquiry, asked);
    require_readable(inquiry, path)?;

    // Read the queue, and ask the members which of its sessions are connected.
    let lock = Lock::read(inquiry, path, |_| false);
    let shown = &lock.contenders[..lock.contenders.len().min(parameters.limit()?)];
    inquiry.note_cut(shown.len(), lock.contenders.len(), "sessions");
    if !inquiry.viewer.is_operator {
        // The owner of a znode is part of its stat.
        lock.contenders.iter().try_for_each(|contender| require_readable(inquiry, &contender.path))?;
    }
    let sessions = shown.iter().map(|contender| contender.session).chain(lock.holders());
    let connections = OpenConnections::gather(inquiry, sessions.collect(), None);

    let own_place = lock.contenders.iter().position(|contender| contender.path == *asked && asked != path);
    let own_place = own_place.map(|place| {
        let Contender { session, holds, .. } = lock.contenders[place];
        let state = if holds { "holds it" } else { "waits" };
        let text = format!("{asked} is number {} in the queue: its session {session} {state}.", place + 1);
        Evidence::inferred(None, text).about(session)
    });
    answer.conclusion = Some(conclude(inquiry, path, &lock, &connections).because(own_place));
    if shown.is_empty() {
        return Ok(answer);
    }

    let columns = ["state", "session", "address", "user", "age_ms", "expires_in_ms", "znode", "data"];
    let rows = shown.iter().map(|contender| contender_row(inquiry, contender, &connections));
    answer.add_table("queue", &columns, rows.collect());
    Ok(answer)
}

/// Predicts which sessions acquire the lock at `parent` once the znodes for which `is_deleted`
/// returns true are gone. The previews of a deletion and of a session's end show this.
pub(crate) fn next_holders(
    inquiry: &mut Inquiry<'_>,
    parent: &ZnodePath,
    is_deleted: impl Fn(&ZnodePath, SessionId) -> bool,
) -> Vec<Evidence> {
    let before = Lock::read(inquiry, parent, |_| false);
    let after = Lock::read(inquiry, parent, |contender| is_deleted(&contender.path, contender.session));
    if before.recipe != Recipe::Queue {
        return Vec::new();
    }

    let old_holders = before.holders();
    let new_holders = after.holders();
    let describe =
        |id: &SessionId| Evidence::inferred(None, format!("Session {id} gets the lock {parent}.")).about(*id);
    new_holders.difference(&old_holders).map(describe).collect()
}

/// The znode whose children form the queue of the lock at `path`.
///
/// That is normally `path` itself, or its parent if `path` is in a queue. Curator's semaphore keeps
/// its queue under `leases`, although its users know only `path`.
fn queue_path(inquiry: &Inquiry<'_>, path: &ZnodePath) -> ZnodePath {
    let is_contender = inquiry.read(|machine| {
        machine.stat_at(path).is_some_and(|stat| stat.ephemeral_owner != 0) && is_queued(machine, path)
    });
    if is_contender && let Some(Ok(parent)) = path.parent().map(ZnodePath::parse) {
        return parent;
    }

    let existing_child = |name: &str| {
        let child = ZnodePath::parse(&format!("{path}/{name}")).ok()?;
        inquiry.read(|machine| machine.contains(&child)).then_some(child)
    };

    match (existing_child("leases"), existing_child("locks")) {
        (Some(leases), Some(_)) => leases,
        _ => path.clone(),
    }
}

/// Judges a lock, and turns the verdict into a conclusion.
fn conclude(
    inquiry: &mut Inquiry<'_>,
    path: &ZnodePath,
    lock: &Lock,
    connections: &OpenConnections,
) -> Conclusion {
    let verdict = judge(&LockFacts::of(inquiry, lock, connections));
    let conclusion = match (&verdict, named_holder(lock, &verdict)) {
        (LockVerdict::Unknown(Doubt::OldState), _) => Conclusion::old_state(),
        (LockVerdict::Unknown(Doubt::TooLong), _) => {
            Conclusion::unknown(format_args!("{path} has too many children"))
        }
        (_, None) => describe_without_contenders(inquiry, path),
        (_, Some(first)) => {
            describe_held(inquiry, lock, first, &verdict).because(stuck_evidence(path, &verdict, connections))
        }
    };

    let has_waiters = lock.waiters().next().is_some();
    let may_deadlock = inquiry.is_current && lock.recipe == Recipe::Queue && has_waiters;
    if may_deadlock { with_deadlock_hint(inquiry, conclusion, lock) } else { conclusion }
}

/// One row of the table `queue`.
fn contender_row(inquiry: &Inquiry<'_>, contender: &Contender, connections: &OpenConnections) -> Vec<Cell> {
    let session = contender.session;
    let state = match contender {
        Contender { holds: true, .. } => Cell::State("holds", Tone::Good),
        Contender { since: None, .. } => Cell::State("watches", Tone::Neutral),
        _ => Cell::State("waits", Tone::Neutral),
    };
    let data = data_preview(inquiry, contender);
    let address = address_of(inquiry, session).map(Cell::Address);
    let user = connections.of_session(session).map(|connection| Cell::text(&connection.users));
    let age = contender.since.map(|since| Cell::millis((inquiry.now - since).max(0)));
    let expires_in = connections.expires_in(session).map(Cell::millis);
    let znode = Cell::Link(contender.path.name().to_owned(), Link::to("znode").with("path", &contender.path));

    vec![
        state,
        Cell::Session(session),
        address.into(),
        user.into(),
        age.into(),
        expires_in.into(),
        znode,
        Cell::text(data),
    ]
}

/// The start of the data in a contender's znode. Empty if the viewer may not read it.
fn data_preview(inquiry: &Inquiry<'_>, contender: &Contender) -> String {
    let request = Read::GetData { path: contender.path.as_str().into(), watch: false };
    let reply =
        inquiry.read(|machine| machine.read(&request, SessionId::NONE, inquiry.viewer.as_identities()));

    // The waiters for a single znode have no znode of their own. Their path is the holder's.
    let has_own_znode = contender.since.is_some();
    match reply {
        Ok(Reply::Data(Some(data), _)) if has_own_znode => {
            let text = str::from_utf8(&data).map_or_else(|_| data.escape_ascii().to_string(), str::to_owned);
            let end = text.floor_char_boundary(DATA_PREVIEW_BYTES);
            format!("{}{}", &text[..end], if end < text.len() { "…" } else { "" })
        }
        _ => String::new(),
    }
}

/// The conclusion for a lock that has a holder. `first` is the holder to name.
fn describe_held(inquiry: &Inquiry<'_>, lock: &Lock, first: &Contender, verdict: &LockVerdict) -> Conclusion {
    let summary = summarize_queue(inquiry, lock, first);
    let with_text = |tone, text: String| Conclusion::new(verdict.name(), tone, text);

    let conclusion = match verdict {
        LockVerdict::Stuck { disconnected, .. } => {
            let advice = if disconnected.is_empty() {
                "A waiter without a watch never wakes, unless it polls. Restart its client."
            } else {
                "A disconnected holder keeps the lock until its session expires, or `corral end-session ID` \
                 ends it."
            };
            let start = if lock.recipe == Recipe::Single { "If this is a lock, it" } else { "The lock" };
            with_text(Tone::Warning, format!("{start} is stuck. Session {summary}.")).advise(advice)
        }
        LockVerdict::Unknown(Doubt::NoKnownRecipe) => {
            let advice = "The names are those of no known lock, so this may be a list of services or of \
                          tasks, or a barrier.";
            with_text(Tone::Neutral, format!("If this is a lock, session {summary}.")).advise(advice)
        }
        LockVerdict::Unknown(Doubt::Holder(id)) => {
            let text = format!(
                "Session {summary}, but the member of session {id} has not reported whether it is connected."
            );
            with_text(Tone::Neutral, text)
        }
        LockVerdict::Unknown(Doubt::Waiter(id)) => {
            let text = format!("Session {summary}, but session {id} has no watch yet.");
            with_text(Tone::Neutral, text).advise("Try again in five seconds.")
        }
        _ => with_text(Tone::Neutral, format!("Session {summary}.")),
    };

    conclusion.because([holder_evidence(inquiry, lock, first)])
}

/// A clause such as "0x1… from 10.0.0.1 holds /lock, and 2 sessions wait".
fn summarize_queue(inquiry: &Inquiry<'_>, lock: &Lock, first: &Contender) -> String {
    let other_holders = match lock.holders().len() {
        0 | 1 => String::new(),
        holders => format!(" with {}", format::counted(holders - 1, "other session")),
    };

    let waiting_sessions = BTreeSet::from_iter(lock.waiters().map(|waiter| waiter.session));
    let verb = if lock.recipe == Recipe::Single { ["watches it", "watch it"] } else { ["waits", "wait"] };
    let waiting = match waiting_sessions.len() {
        0 if lock.recipe == Recipe::Single => "no other session watches it".to_owned(),
        0 => "nobody waits".to_owned(),
        count => format!("{} {}", format::counted(count, "session"), verb[usize::from(count > 1)]),
    };

    let address = address_of(inquiry, first.session).unwrap_or_default();
    format!("{} from {address} holds {}{other_holders}, and {waiting}", first.session, lock.path)
}

/// Evidence of why `first` counts as the holder.
fn holder_evidence(inquiry: &Inquiry<'_>, lock: &Lock, first: &Contender) -> Evidence {
    let why = match lock.recipe {
        Recipe::Single => "is ephemeral",
        Recipe::Queue if is_lease(first.path.name()) => "is a lease",
        _ if first.path != lock.contenders[0].path => "shares the lock",
        Recipe::Queue | Recipe::Unknown => "comes first",
    };
    let age = format::millis(inquiry.now - first.since.unwrap_or(inquiry.now));

    let text = format!("Its znode {} {why}, and was created {age} ago.", first.path.name());
    Evidence::inferred(first.since, text).about(first.session)
}

/// The conclusion for a path that has no ephemeral contenders.
fn describe_without_contenders(inquiry: &Inquiry<'_>, path: &ZnodePath) -> Conclusion {
    // A persistent child with the name of a contender may hold the lock, but it has no owner.
    let has_lock_name = |child: &&ZnodePath| is_lock_name(child.name());
    let persistent = inquiry.read(|machine| {
        machine.children_from(path, "").take(ITEMS_PER_LOCK_MAX).find(has_lock_name).cloned()
    });
    if let Some(child) = persistent {
        return Conclusion::unknown(format_args!(
            "{child} is named as in a lock, but is not ephemeral, so no session owns it"
        ))
        .advise("`corral explain znode PATH` names the client that created it.");
    }

    let why = match inquiry.read(|machine| machine.contains(path)) {
        true => "it is not ephemeral and has no ephemeral sequential children",
        false => "it does not exist",
    };
    Conclusion::new(LockVerdict::Free.name(), Tone::Neutral, format!("Nobody holds {path}: {why}."))
        .advise("`corral locks` lists the locks.")
}

/// Adds a warning about a possible deadlock, if `lock` is part of a cycle of waits.
fn with_deadlock_hint(inquiry: &mut Inquiry<'_>, mut conclusion: Conclusion, lock: &Lock) -> Conclusion {
    // Other locks would show the owners of znodes that the viewer may not read.
    if !inquiry.viewer.is_operator {
        return conclusion;
    }
    let locks = LockList::of(inquiry).locks;
    let Some(cycle) = Waits::new(&locks).cycle(lock) else { return conclusion };

    // The first session holds `lock`, and each later one holds what the previous one waits for.
    let held_locks = [&lock.path].into_iter().chain(cycle.iter().map(|(_, path)| *path));
    let steps = cycle.iter().zip(held_locks).map(|((id, awaited), held)| {
        Evidence::inferred(None, format!("Session {id} holds {held}, and waits for {awaited}.")).about(*id)
    });

    conclusion.text += " The waits form a cycle, so this may be a deadlock.";
    conclusion.tone = Tone::Warning;
    conclusion
        .because(steps)
        .advise("A cycle is harmless if different threads of a session hold and wait. Take a thread dump.")
}

/// Evidence of why a lock is stuck: its disconnected holders, and its waiters without a watch.
/// Empty for any other verdict.
fn stuck_evidence(path: &ZnodePath, verdict: &LockVerdict, connections: &OpenConnections) -> Vec<Evidence> {
    let LockVerdict::Stuck { disconnected, unwatching } = verdict else { return Vec::new() };

    let holders = disconnected.iter().map(|&id| {
        let expiry = match connections.expires_in(id) {
            Some(millis) => format!(", and expires in {}", format::millis(millis)),
            None => String::new(),
        };
        let text = format!("The holder of {path}, session {id}, is connected to no member{expiry}.");
        Evidence::recorded(None, text).about(id)
    });

    let waiters = unwatching.iter().map(|&id| {
        let text =
            format!("Session {id} waits for {path}, but watches neither an earlier child nor the parent.");
        Evidence::inferred(None, text).about(id)
    });

    holders.chain(waiters).collect()
}

/// The client address of a live session.
fn address_of(inquiry: &Inquiry<'_>, id: SessionId) -> Option<String> {
    inquiry.read(|machine| machine.session(id).map(|live| live.address.to_string()))
}
