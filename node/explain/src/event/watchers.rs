//! Orders the watchers of a path by what became of their event, with those who missed it first.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use proto::{SessionId, ZnodePath};

use super::facts::Facts;
use super::rules::{self, EventVerdict};

/// What a change has meant for one session. The table of watchers has this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Delivery {
    /// The client wanted events of the path, and has neither got this one nor read the znode since.
    Missed,
    /// The records do not say.
    Unknown,
    /// The session had expired before the change. Its client may have opened another one.
    Expired,
    /// The session watches a similar path, as it would with a wrong chroot.
    OtherPath,
    /// A member sent the event.
    Sent,
    /// The client had left before the change, came after it, or has read the znode since.
    Unaffected,
}

/// A session with its verdict.
pub(super) struct Watcher<'a> {
    pub(super) facts: &'a Facts<'a>,
    pub(super) verdict: EventVerdict<'a>,
    pub(super) delivery: Delivery,
    /// The similar path, for [`Delivery::OtherPath`].
    pub(super) other_path: Option<&'a ZnodePath>,
}

impl Delivery {
    /// The machine-readable keyword for a path whose first watcher has this delivery.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Missed => "missed",
            Self::Unknown => "unknown",
            Self::Expired => "session_ended",
            Self::OtherPath => "other_path",
            Self::Sent => "sent",
            Self::Unaffected => "no_watch",
        }
    }
}

/// Judges each session, and sorts them. `elsewhere` has the similar path of some.
pub(super) fn judge_all<'a>(
    all: &'a [Facts<'a>],
    elsewhere: &'a BTreeMap<SessionId, ZnodePath>,
) -> Vec<Watcher<'a>> {
    let watchers = all.iter().map(|facts| {
        let verdict = rules::judge(facts);
        let other_path = elsewhere.get(&facts.timeline.id);
        let delivery = other_path.map_or_else(|| delivery_of(facts, &verdict), |_| Delivery::OtherPath);
        Watcher { facts, verdict, delivery, other_path }
    });
    let mut watchers: Vec<_> = watchers.collect();

    // A watch of another kind is often intended, and a live client is the likelier suspect.
    watchers.sort_by_key(|Watcher { facts, verdict, delivery, .. }| {
        let is_of_other_kind =
            matches!(verdict, EventVerdict::WrongWatch(_) | EventVerdict::DeeperThanWatch(..));
        let ended = facts.timeline.end().map(|(at, _)| Reverse(at));
        (*delivery, !facts.has_watched(), is_of_other_kind, ended, Reverse(facts.timeline.id.opening_order()))
    });
    watchers
}

/// The first of a client's sessions, except one that has expired before another with its login
/// began to watch. One that watches only a similar path may be another program, and comes last.
pub(super) fn of_one_client<'a>(watchers: &'a [Watcher<'a>]) -> Option<&'a Watcher<'a>> {
    let replaces = |new: &Facts<'_>, old: &Facts<'_>| {
        let is_later =
            old.timeline.end().is_some_and(|(at, _)| new.timeline.id.is_opened_after(at.zxid, at.time));
        is_later && new.has_watched() && new.timeline.users() == old.timeline.users()
    };
    let served = Vec::from_iter(watchers.iter().filter(|new| new.delivery != Delivery::Unaffected));
    let is_current = |old: &&Watcher<'_>| {
        old.delivery != Delivery::Expired || !served.iter().any(|new| replaces(new.facts, old.facts))
    };
    watchers.iter().filter(is_current).min_by_key(|watcher| !watcher.facts.has_watched())
}

fn delivery_of(facts: &Facts<'_>, verdict: &EventVerdict<'_>) -> Delivery {
    let timeline = &facts.timeline;
    let change = facts.history.changes.first();
    let was_closed_before = timeline
        .end()
        .is_some_and(|(at, end)| !end.is_expiry && change.is_none_or(|change| at.zxid <= change.zxid));
    let is_forgotten = timeline.is_current && timeline.address().is_none();
    let was_opened_later = change
        .is_some_and(|change| change.time.is_some_and(|time| timeline.id.is_opened_after(change.zxid, time)));

    match verdict {
        EventVerdict::Sent(..) | EventVerdict::SentByInference(_) => Delivery::Sent,
        EventVerdict::OpenedLater(_) | EventVerdict::WatchTooLate(_) => Delivery::Unaffected,
        EventVerdict::NothingChanged | EventVerdict::OnlyDeeperChange(_) => Delivery::Unaffected,
        _ if was_closed_before || is_forgotten || was_opened_later => Delivery::Unaffected,
        _ if !facts.has_watched() || facts.has_read_since() => Delivery::Unaffected,
        EventVerdict::Unknown(_) => Delivery::Unknown,
        EventVerdict::SessionEnded(None) => Delivery::Expired,
        _ => Delivery::Missed,
    }
}
