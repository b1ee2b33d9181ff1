//! Computes all events that a reconnecting client has missed, for the other tests.

use machine::{DeletionForgotten, DeliveredEvents, EventSearch, Identities, Machine, Recipient, Replay};
use proto::request::SetWatches;
use proto::{Event, SessionId, ZnodePath, Zxid};

/// What a returning client receives.
pub(crate) struct CatchUp {
    /// The missed events.
    pub(crate) events: Vec<Event>,
    /// The watches that still wait for events.
    pub(crate) waiting: SetWatches,
    /// Whether it is certain that no event was lost.
    pub(crate) is_complete: bool,
    /// Whether the deletion logs begin too late for this client.
    pub(crate) predates_logs: bool,
    /// Whether deletions that the client was sent before could not be repeated.
    pub(crate) has_skipped_unconfirmed: bool,
    /// Whether the session must expire.
    pub(crate) has_failed: bool,
}

pub(crate) fn recipient(session: SessionId, identities: Identities<'_>) -> Recipient {
    let address = identities.address.clone();
    let identities = identities.authenticated.into();
    Recipient { session, address, identities, identities_before: None }
}

/// The events that the client receives in one step.
pub(crate) fn step(
    replay: &mut Replay,
    machine: &Machine,
    bytes: usize,
) -> Result<Vec<Event>, DeletionForgotten> {
    let mut events = Vec::new();
    replay.step(machine, bytes, &mut |event| {
        let zxid = event.id.map(|id| id.zxid);
        let path = ZnodePath::parse(event.path).expect("a legal path");
        events.extend((!event.is_withheld).then_some(Event { zxid, kind: event.kind, path }));
    })?;
    Ok(events)
}

impl CatchUp {
    /// For the watches that the client lists, with a zxid that counts as right.
    pub(crate) fn of_list(
        machine: &Machine,
        client: Recipient,
        list: &SetWatches,
        delivered: &mut DeliveredEvents,
    ) -> Self {
        let mut search = EventSearch::new(machine, client, delivered);
        Self::run(machine, search.add_listed(list, Zxid::ZERO), search.finish())
    }

    /// For a list whose zxid may be wrong, and is stale below `current_from`.
    pub(crate) fn of_client_list(
        machine: &Machine,
        client: Recipient,
        list: &SetWatches,
        current_from: Zxid,
    ) -> Self {
        let mut delivered = DeliveredEvents::default();
        let mut search = EventSearch::new(machine, client, &mut delivered).for_client_lists(current_from);
        Self::run(machine, search.add_listed(list, Zxid::ZERO), search.finish())
    }

    /// For the session's replicated watches. The client has the events up to `seen`.
    pub(crate) fn of_session(
        machine: &Machine,
        client: Recipient,
        seen: Zxid,
        delivered: &mut DeliveredEvents,
    ) -> Self {
        let mut search = EventSearch::new(machine, client, delivered);
        Self::run(machine, search.add_replicated(&|_, _| Some(seen)), search.finish())
    }

    /// Also checks that the size of the steps does not matter.
    fn run(machine: &Machine, waiting: SetWatches, mut replay: Replay) -> Self {
        let Ok(at_once) = step(&mut replay.clone(), machine, usize::MAX) else {
            return Self {
                events: Vec::new(),
                waiting: SetWatches::default(),
                is_complete: true,
                predates_logs: false,
                has_skipped_unconfirmed: false,
                has_failed: true,
            };
        };
        let mut events = Vec::new();
        while !replay.is_finished() {
            events.extend(step(&mut replay, machine, 1).expect("the same deletions"));
        }
        assert_eq!(events, at_once);
        let condensed = replay.condensed_range();
        let predates_logs = machine.feature_level().logs_deletions()
            && condensed.is_some_and(|(since, _)| machine.predates_deletion_logs(since));
        let has_skipped_unconfirmed = replay.has_skipped_unconfirmed();
        Self {
            events,
            waiting,
            is_complete: condensed.is_none(),
            predates_logs,
            has_skipped_unconfirmed,
            has_failed: false,
        }
    }
}
