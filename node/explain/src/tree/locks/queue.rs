//! Reads the contenders of a lock, following the recipes of Curator and kazoo.
//!
//! A *contender* is a session that holds the lock or waits for it. A *recipe* is a client library's
//! way to build a lock from ephemeral znodes.
//!
//! Ephemeral children whose names end in ten digits form a *queue*. It is ordered by these digits,
//! because a name may start with a random id. A semaphore has *leases* instead, and next to them a
//! *gate*: an ordinary lock that a client holds while it waits for a lease.
use std::collections::BTreeSet;

use machine::{ArmedWatch, Machine, Millis, WatchKind};
use proto::limits::{ITEMS_PER_LOCK_MAX, LOCK_CHILDREN_MAX};
use proto::path::sequence_number;
use proto::{EventKind, SessionId, ZnodePath};

use crate::event::current_watches;
use crate::inquiry::Inquiry;

/// The sessions that hold a lock or wait for it.
pub(super) struct Lock {
    pub(super) path: ZnodePath,
    pub(super) recipe: Recipe,
    /// In queue order, so the holders come first.
    pub(super) contenders: Vec<Contender>,
    /// Whether all children were read.
    pub(super) is_complete: bool,
}

/// How a lock is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recipe {
    /// One ephemeral znode. Its owner holds the lock. Its watchers may wait, or only read its data.
    Single,
    /// Children with the names of a known lock, election or semaphore.
    Queue,
    /// Sequential children whose names match no known recipe.
    Unknown,
}

/// A session in the queue of a lock.
pub(super) struct Contender {
    pub(super) path: ZnodePath,
    pub(super) session: SessionId,
    /// When the contender's znode was created; `None` if it has no znode of its own.
    pub(super) since: Option<Millis>,
    /// The `czxid` of that znode. It orders znodes that have the same sequence number, or none.
    pub(super) created: i64,
    /// Whether it holds the lock. Otherwise it waits.
    pub(super) holds: bool,
}

impl Contender {
    /// The owner of an ephemeral znode.
    fn at(machine: &Machine, path: &ZnodePath) -> Option<Self> {
        let stat = machine.stat_at(path).filter(|stat| stat.ephemeral_owner != 0)?;
        let session = SessionId::from_wire(stat.ephemeral_owner);
        Some(Self { path: path.clone(), session, since: Some(stat.ctime), created: stat.czxid, holds: false })
    }

    /// The counter at the end of its name. A UUID has none, even if it ends in ten digits.
    fn number(&self) -> Option<u64> {
        let name = self.path.name();
        if is_uuid(name) { None } else { sequence_number(name) }
    }
}

impl Lock {
    /// Reads the lock at `path`, ignoring the contenders for which `is_ignored` returns true.
    pub(super) fn read(
        inquiry: &mut Inquiry<'_>,
        path: &ZnodePath,
        is_ignored: impl Fn(&Contender) -> bool,
    ) -> Self {
        if let Some(owner) = inquiry.read(|machine| Contender::at(machine, path)) {
            return Self::single(inquiry, Contender { holds: true, ..owner });
        }

        let mut is_complete = true;
        let mut read = |path: &ZnodePath| {
            let (mut contenders, has_all) = read_contenders(inquiry, path);
            is_complete &= has_all;
            contenders.retain(|contender| !is_ignored(contender));
            ordered(contenders)
        };

        // A semaphore's gate is `{path}-__lock__` in kazoo, and the sibling `locks` in Curator.
        let own = read(path);
        let gate = match (own.first().map(|first| first.path.name()), path.strip_suffix("/leases")) {
            (Some(name), _) if is_uuid(name) => ZnodePath::parse(&format!("{path}-__lock__")).ok(),
            (Some(name), Some(semaphore)) if is_lease(name) => {
                ZnodePath::parse(&format!("{semaphore}/locks")).ok()
            }
            _ => None,
        };
        let at_gate = gate.as_ref().map(&mut read).unwrap_or_default();

        // kazoo names the members of a barrier like leases, but only a semaphore has a gate.
        let has_gate = gate.is_some_and(|gate| inquiry.read(|machine| machine.contains(&gate)));
        let has_lock_names = own.iter().any(|contender| is_lock_name(contender.path.name()));
        let recipe = if has_gate || has_lock_names { Recipe::Queue } else { Recipe::Unknown };

        inquiry.is_partial |= !is_complete;
        Self { path: path.clone(), recipe, contenders: with_gate(own, at_gate), is_complete }
    }

    /// The lock that consists of the single znode of `owner`.
    fn single(inquiry: &mut Inquiry<'_>, owner: Contender) -> Self {
        let path = owner.path.clone();
        let waiting = other_watchers(inquiry, &path, owner.session, LOCK_CHILDREN_MAX);
        inquiry.is_partial |= waiting.len() + 1 >= LOCK_CHILDREN_MAX;
        let waiter =
            |session| Contender { path: path.clone(), session, since: None, created: 0, holds: false };
        let contenders = [owner].into_iter().chain(waiting.into_iter().map(waiter)).collect();
        Self { path, recipe: Recipe::Single, contenders, is_complete: true }
    }

    /// Whether a session other than its owner watches a znode.
    pub(super) fn is_watched_by_others(inquiry: &Inquiry<'_>, path: &ZnodePath, owner: SessionId) -> bool {
        !other_watchers(inquiry, path, owner, WatchKind::ALL.len() + 1).is_empty()
    }

    /// The sessions that hold the lock.
    pub(super) fn holders(&self) -> BTreeSet<SessionId> {
        self.contenders
            .iter()
            .take_while(|contender| contender.holds)
            .map(|contender| contender.session)
            .collect()
    }

    /// The contenders that wait for the lock, in order.
    pub(super) fn waiters(&self) -> impl Iterator<Item = &Contender> {
        self.contenders.iter().filter(|contender| !contender.holds)
    }
}

/// The other sessions that the deletion of a znode would notify, from at most `count` watches.
fn other_watchers(
    inquiry: &Inquiry<'_>,
    path: &ZnodePath,
    owner: SessionId,
    count: usize,
) -> BTreeSet<SessionId> {
    let fires = |watch: &ArmedWatch| watch.fired.is_none() && watch.kind.reports(EventKind::Deleted);
    let watches = current_watches(inquiry, path, SessionId::from_wire(i64::MIN), count, fires);
    watches.into_iter().map(|(id, _)| id).filter(|id| *id != owner).collect()
}

/// The word before the counter in a sequential name, such as `lock` in `_c_9f-lock-0000000001`. It
/// identifies the recipe.
fn recipe_word(name: &str) -> &str {
    let start = sequence_number(name).map_or("", |_| &name[..name.len() - 10]);
    start.rsplit(|c: char| !c.is_alphanumeric()).find(|word| !word.is_empty()).unwrap_or_default()
}

/// Whether a name comes from a lock or election recipe. Service registries and task lists also look
/// like queues, but nobody waits in them.
pub(super) fn is_lock_name(name: &str) -> bool {
    ["lock", "rlock", "READ", "WRIT", "lease", "latch", "leader", "elect", "election", "n"]
        .contains(&recipe_word(name))
}

/// Whether a name could belong to a semaphore's lease.
pub(super) fn is_lease(name: &str) -> bool {
    is_uuid(name) || recipe_word(name) == "lease"
}

/// Whether a name is a UUID without a counter, as in kazoo's semaphore and barrier.
fn is_uuid(name: &str) -> bool {
    name.len() == 32 && name.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Whether an ephemeral child belongs to a queue. Trailing digits that the parent's counter cannot
/// have issued are something else, such as a timestamp.
pub(super) fn is_queued(machine: &Machine, path: &ZnodePath) -> bool {
    let is_counted = |number| {
        let parent = path.parent().and_then(|parent| machine.stat_at(parent));
        parent.is_some_and(|parent| {
            // `cversion` counts creations and deletions, so this is the number of creations.
            let issued = parent.cversion.wrapping_add(parent.num_children).cast_unsigned() / 2;
            number < u64::from(issued)
        })
    };
    is_uuid(path.name()) || is_lock_name(path.name()) || sequence_number(path.name()).is_some_and(is_counted)
}

/// The ephemeral children of a queue, and whether all children were read.
fn read_contenders(inquiry: &Inquiry<'_>, parent: &ZnodePath) -> (Vec<Contender>, bool) {
    let mut found = Vec::new();
    // The name after which the next batch begins; `None` once all children are read.
    let mut after = Some(String::new());
    let mut seen = 0;

    while seen < LOCK_CHILDREN_MAX
        && let Some(name) = after.take()
    {
        inquiry.read(|machine| {
            let children = machine.children_from(parent, &name).filter(|child| child.name() != name);
            let children: Vec<_> = children.take(ITEMS_PER_LOCK_MAX).collect();
            after = children.get(ITEMS_PER_LOCK_MAX - 1).map(|last| last.name().to_owned());
            seen += children.len();
            let queued = children.into_iter().filter(|child| is_queued(machine, child));
            found.extend(queued.filter_map(|child| Contender::at(machine, child)));
        });
    }
    (found, after.is_none())
}

/// Sorts a queue and marks its holders: all leases, or the readers ahead of the first writer, or
/// else the first contender.
fn ordered(mut queue: Vec<Contender>) -> Vec<Contender> {
    queue.sort_by_key(|contender| (contender.number(), contender.created));

    let is_shared = |name: &&str| is_lease(name) || matches!(recipe_word(name), "READ" | "rlock");
    let holders = queue.iter().map(|contender| contender.path.name()).take_while(is_shared).count().max(1);

    // When a Curator writer also takes the read lock, both of its znodes have the same number.
    let first = queue.first().and_then(Contender::number);
    for (index, contender) in queue.iter_mut().enumerate() {
        let shares_first_number = first.is_some() && contender.number() == first;
        contender.holds = index < holders || shares_first_number;
    }
    queue
}

/// Adds the sessions at the gate of a semaphore as waiters.
fn with_gate(mut leases: Vec<Contender>, gate: Vec<Contender>) -> Vec<Contender> {
    let mut gate = gate.into_iter().map(|contender| Contender { holds: false, ..contender }).peekable();
    // Curator creates its lease first, and then waits at the gate until the semaphore has room.
    if let [_, .., last] = &mut leases[..]
        && last.number().is_some()
        && gate.next_if(|first| first.session == last.session && first.created < last.created).is_some()
    {
        last.holds = false;
    }
    leases.extend(gate);
    leases
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes znodes in creation order, each as `session:name`, where a name that starts with `+` is
    /// at the gate. Returns the sessions in queue order, with a star after each holder.
    fn judged(znodes: &str) -> String {
        let contenders = znodes.split(' ').zip(0..).map(|(znode, created)| {
            let (session, name) = znode.split_once(':').unwrap();
            let path = ZnodePath::parse(&format!("/{}", name.replace('#', "000000000"))).unwrap();
            let session = SessionId::from_wire(session.parse().unwrap());
            Contender { path, session, since: None, created, holds: false }
        });

        let (gate, own) = contenders.partition(|contender| contender.path.starts_with("/+"));
        let queue = with_gate(ordered(own), ordered(gate));
        let sessions = queue.iter().map(|contender| {
            format!("{}{}", contender.session.to_wire(), if contender.holds { "*" } else { "" })
        });
        Vec::from_iter(sessions).join(" ")
    }

    #[test]
    fn only_the_whole_word_before_the_counter_marks_a_lock() {
        for name in [
            "_c_9f-lock-",
            "a1__lock__",
            "a1__rlock__",
            "_c_9f-__READ__",
            "_c_9f-latch-",
            "n_",
            "7-core-n_",
            "lease-",
        ] {
            assert!(is_lock_name(&format!("{name}0000000001")), "{name}");
        }
        for name in [
            "blockstore-",
            "clock-",
            "release-",
            "selector-",
            "leaderboard-",
            "lock-service-",
            "n_gram-",
            "é",
            "",
        ] {
            assert!(!is_lock_name(&format!("{name}0000000001")), "{name}");
        }
        assert!(!is_lock_name("lock") && !is_lease("release-0000000001"));
    }

    #[test]
    fn holders_follow_the_recipes_of_curator_and_kazoo() {
        let [a, b] = ["f", "0"].map(|digit| digit.repeat(32));
        for (znodes, expected) in [
            ("1:_c_9-lock-#0 2:_c_1-lock-#1 3:_c_5-lock-#2", "1* 2 3"),
            ("1:a__READ__#0 2:b__READ__#1 3:c__WRIT__#2 4:d__READ__#3", "1* 2* 3 4"),
            ("1:a__lock__#0 2:b__rlock__#1", "1* 2"),
            ("1:z__WRIT__#0 2:b__WRIT__#1 1:a__READ__#0", "1* 1* 2"),
            ("1:_c_9-lease-#0 2:_c_1-lease-#1", "1* 2*"),
            ("1:lease-#0 2:+lock-#1 2:lease-#1 3:+lock-#2", "1* 2 3"),
            ("1:lease-#0 2:lease-#1 2:+lock-#2", "1* 2* 2"),
            (&format!("1:{a} 2:{b} 3:+__lock__#7"), "1* 2* 3"),
        ] {
            assert_eq!(judged(znodes), expected, "{znodes}");
        }
        assert_eq!(["x-0000000012", "123", "é000000012"].map(sequence_number), [Some(12), None, None]);
    }
}
