//! Sends a reconnected client the events that it missed.
//!
//! All members know the watches of a session, so the client can return to any of them. The catch-up
//! has two steps:
//!
//! 1. **Watches that are known at the reconnect.** Their events are due before the reply to the
//!    client's first request that is not a login, because the client takes the zxid of a reply as
//!    seen. They are never sent earlier: the logins decide which events the client may see, and
//!    kazoo mistakes any message for the answer to its login. So a silent client receives them with
//!    its first ping.
//! 2. **Late watches.** The member that the client left may replicate the client's last watches
//!    only after the reconnect, so step 1 may not know them. Their events are due when the watches
//!    arrive, but not before step 1. They begin at the zxid that the client had seen when it left.
//!    Only one-shot watches have such events, because `addWatch` is answered after replication.
//!
//! Many clients also list their watches in `setWatches` requests, as ZooKeeper expects. The
//! events of a list are due before its reply, unless that is sent early, with the zxid 0. A list
//! that comes before all other requests replaces the replicated watches: see [`watch_list`]. Late
//! watches that a list covers need no step of their own. [`DeliveredEvents`] prevents an event from
//! being sent twice, and [`resume_point`] decides after which zxid the events begin.
//!
//! Each step runs under one read lock on the replica: it puts the watches that remain into the
//! watch table, and a [`Replay`](machine::Replay) up to the present zxid into the mailbox. So the
//! next transaction finds these watches, and its events follow. The connection reads the replay
//! from the history later, in steps. A login after the list causes one more replay
//! ([`late_login`]). If no list comes, [`unlisted`] remembers which watches the client may have
//! forgotten.

mod late_login;
mod resume_point;
mod unlisted;
mod watch_list;

use consensus::Consensus;
use late_login::LateLogin;
use machine::{DeliveredEvents, EventSearch, Machine, WatchKind};
use proto::Zxid;
use proto::request::SetWatches;
pub(super) use resume_point::ResumePoint;
use unlisted::UnlistedWatches;
use watch_list::{ListedKinds, WatchList};

use super::client_state::ClientState;
use crate::session::mailbox::{CloseReason, Delivery, Mailbox};
use node_telemetry::metrics::CatchUpCause;
use node_telemetry::recorder::connections::WatchListing;

/// Why missed events are due.
#[derive(Debug)]
pub(super) enum Due {
    /// A request is about to be answered that has neither credentials nor a list of watches.
    BeforeReply,
    /// These watches of an earlier connection were replicated only now.
    LateWatches(SetWatches),
}

/// Sends the events that are due. The caller holds no lock on the replica.
pub(super) fn catch_up(consensus: &Consensus, client: &mut ClientState, mailbox: &Mailbox, due: Due) {
    let send = match due {
        Due::BeforeReply if matches!(client.catch_up.phase, Phase::Done) => return,
        Due::BeforeReply => catch_up_before_reply,
        Due::LateWatches(watches) => {
            client.catch_up.late_watches.push(watches);
            send_events_of_late_watches
        }
    };

    consensus.read(|machine| {
        if !machine.has_history() {
            return mailbox.close(CloseReason::NoHistory);
        }
        let mut events = Vec::new();
        send(machine, client, &mut events);
        mailbox.extend(events);
    });
}

/// The catch-up of one connection.
#[derive(Debug)]
pub(super) struct CatchUpState {
    /// Whether the session had another connection before.
    has_reconnected: bool,
    /// How far the catch-up has come.
    phase: Phase,
    resume: ResumePoint,
    /// Late watches whose events are not sent yet. Their number is bounded by what earlier members
    /// of the session may have in flight.
    late_watches: Vec<SetWatches>,
    /// The kinds of watches that the client's lists have covered. Late watches of these kinds are
    /// ignored.
    listed_kinds: ListedKinds,
    /// How the client's list compared with the replicated watches.
    pub(super) listing: WatchListing,
    /// The watches that are kept although the client has sent no list.
    pub(super) unlisted: UnlistedWatches,
    /// Whether an ACL has withheld a missed event.
    has_withheld_event: bool,
    /// The events sent by the catch-up, for deduplication. Kept until the client sets a new watch.
    delivered: DeliveredEvents,
    /// The same events after the client has set a new watch. They still deduplicate the events of
    /// late watches and of lists from the reconnect, until the client removes a persistent watch.
    delivered_to_old_watches: Option<DeliveredEvents>,
}

/// The phase of a catch-up, which depends on what the client has sent since its connect response.
#[derive(Debug)]
enum Phase {
    /// It has sent nothing but logins. Step 1 is still to come.
    LoggingIn,
    /// It has sent nothing but logins and these watches. Step 1 has run, and the list may continue.
    Listing(Box<WatchList>, LateLogin),
    /// It has sent another request, or its session is new.
    Done,
}

impl CatchUpState {
    /// Creates the state of a connection whose client has sent nothing but its connect request.
    pub(super) fn new(has_reconnected: bool, resume: ResumePoint) -> Self {
        Self {
            has_reconnected,
            phase: if has_reconnected { Phase::LoggingIn } else { Phase::Done },
            resume,
            late_watches: Vec::new(),
            listed_kinds: ListedKinds::None,
            listing: WatchListing::Complete,
            unlisted: UnlistedWatches::default(),
            has_withheld_event: false,
            delivered: DeliveredEvents::default(),
            delivered_to_old_watches: None,
        }
    }

    /// Returns whether the session had another connection before. If so, late watches may arrive.
    pub(super) const fn has_reconnected(&self) -> bool {
        self.has_reconnected
    }

    /// Returns the last zxid that the client named in its connect request.
    pub(super) const fn client_zxid(&self) -> Zxid {
        self.resume.named
    }

    /// Returns whether the next request may cause missed events, whatever it is.
    pub(super) const fn is_due(&self) -> bool {
        !matches!(self.phase, Phase::Done)
    }

    /// Returns whether the replicated watches have been searched, or need no search.
    pub(super) const fn has_begun(&self) -> bool {
        !matches!(self.phase, Phase::LoggingIn)
    }

    /// Returns whether all missed events have entered the mailbox.
    pub(super) fn is_complete(&self) -> bool {
        match &self.phase {
            Phase::LoggingIn => false,
            Phase::Listing(list, _) => !list.may_have_more_requests(),
            Phase::Done => true,
        }
    }

    /// Returns whether, in addition, no late login can make a withheld event due.
    pub(super) fn covers_all_watches(&self) -> bool {
        self.is_complete() && !(self.is_due() && self.has_withheld_event)
    }

    /// Records that an ACL has withheld a missed event.
    pub(super) const fn event_withheld(&mut self) {
        self.has_withheld_event = true;
    }

    /// Returns the zxid for the reply to a list whose events reach up to `zxid`. If the connection
    /// broke before a late login, the client would take its withheld events as seen.
    pub(super) fn zxid_of_list_reply(&self, zxid: Zxid) -> Zxid {
        if self.has_withheld_event && self.has_reconnected { zxid.min(self.resume.named) } else { zxid }
    }

    /// Records that the client has set a new watch. From now on it may list this watch too, at the
    /// path of an old one, and must receive its events.
    pub(super) fn watch_added(&mut self) {
        if !self.delivered.is_empty() {
            let delivered = std::mem::take(&mut self.delivered);
            self.delivered_to_old_watches.get_or_insert(delivered);
        }
    }

    /// Records that the client has removed a persistent watch, which delivers no more events.
    pub(super) fn persistent_watch_removed(&mut self) {
        self.delivered_to_old_watches = Some(DeliveredEvents::default());
    }

    /// Records watches of earlier connections, unless the client has sent a list.
    fn keep_unlisted<'a>(&mut self, watches: impl Iterator<Item = (&'a str, WatchKind)>) {
        if self.listed_kinds == ListedKinds::None {
            watches.for_each(|(path, kind)| self.unlisted.add(path, kind));
        }
        if !self.unlisted.is_empty() {
            self.listing = WatchListing::Missing;
        }
    }

    /// Returns the events that the watches of earlier connections have received on this one.
    fn delivered_to_old_watches(&mut self) -> &mut DeliveredEvents {
        self.delivered_to_old_watches.as_mut().unwrap_or(&mut self.delivered)
    }

    /// Returns the events that the watches of this request have received. The Go client builds all
    /// requests of its list at the reconnect, and its application may set watches again before they
    /// are sent.
    fn delivered_to(&mut self, request: &SetWatches) -> &mut DeliveredEvents {
        let is_from_reconnect = self.has_reconnected && request.relative_zxid == self.resume.named;
        if is_from_reconnect { self.delivered_to_old_watches() } else { &mut self.delivered }
    }
}

/// Sends the events that are due before the reply to a request that has neither credentials nor a
/// list of watches. The caller holds the read lock on the replica, and puts `out` into the mailbox
/// before it unlocks.
pub(super) fn catch_up_before_reply(machine: &Machine, client: &mut ClientState, out: &mut Vec<Delivery>) {
    if matches!(client.catch_up.phase, Phase::Done) || client.must_authenticate {
        return;
    }

    match std::mem::replace(&mut client.catch_up.phase, Phase::Done) {
        Phase::LoggingIn => {
            let ClientState { session, catch_up: state, watcher, .. } = client;
            let watches = machine.watches_of(*session, None);
            state.keep_unlisted(watches.map(|(path, watch)| (path.as_str(), watch.kind)));

            let mut search = EventSearch::new(machine, watcher.recipient(), &mut state.delivered);
            watcher.register_all(&search.add_replicated(&state.resume.of_replicated(machine, None)));
            out.extend(Delivery::missed_events(search.finish(), CatchUpCause::Attach));
        }
        Phase::Listing(list, _) => {
            remove_unlisted_watches(machine, client, &list);
            count_list_memory(client);
        }
        Phase::Done => {}
    }
    send_events_of_late_watches(machine, client, out);
}

/// Sends the events of listed watches that the client may see only since this login.
pub(super) fn catch_up_after_login(
    machine: &Machine,
    client: &mut ClientState,
    out: &mut Vec<Delivery>,
) -> Result<(), CloseReason> {
    let CatchUpState { phase: Phase::Listing(_, late_login), resume, .. } = &mut client.catch_up else {
        return Ok(());
    };
    let replay = late_login.replay(machine, client.watcher.recipient(), resume.lists_current_from())?;
    out.extend(replay.and_then(|replay| Delivery::missed_events(replay, CatchUpCause::SetWatches)));
    Ok(())
}

/// Sends the missed events for a `setWatches` or `setWatches2` request, and runs both steps if they
/// are due. Returns the zxid of the reply.
pub(super) fn restore_watches(
    machine: &Machine,
    client: &mut ClientState,
    op: i32,
    watches: &SetWatches,
    out: &mut Vec<Delivery>,
) -> Zxid {
    let kinds = ListedKinds::of(op);
    client.catch_up.listed_kinds = client.catch_up.listed_kinds.max(kinds);
    client.catch_up.unlisted = UnlistedWatches::default();
    if kinds == ListedKinds::All {
        client.watcher.expect_late_watches(false);
    }

    let since = client.catch_up.resume.of_list(machine, watches);
    let first_list = match client.catch_up.phase {
        Phase::LoggingIn => Some(begin_list(machine, client, kinds, watches)),
        Phase::Listing(..) | Phase::Done => None,
    };
    out.extend(search_listed_watches(machine, client, watches, since, first_list.as_ref()));

    // The list may continue, and a login may follow it.
    let phase = &mut client.catch_up.phase;
    if let Some(list) = first_list {
        let mut late_login = LateLogin::new(client.watcher.recipient().identities);
        late_login.keep(watches, since, &client.watcher);
        *phase = Phase::Listing(Box::new(list), late_login);
    } else if let Phase::Listing(list, late_login) = phase {
        list.extend(kinds, watches);
        late_login.keep(watches, since, &client.watcher);
    }

    send_events_of_late_watches(machine, client, out);
    count_list_memory(client);

    // The client takes the zxid of a reply as seen. If the connection broke now, the client would
    // send its remaining lists with this zxid, and would lose the events that those watches missed
    // before it. So the reply does not exceed the zxid that the client named.
    let zxid = machine.last_zxid();
    if client.catch_up.is_complete() { zxid } else { zxid.min(watches.relative_zxid) }
}

/// Compares the first request of a list with the replicated watches of the session.
fn begin_list(
    machine: &Machine,
    client: &ClientState,
    kinds: ListedKinds,
    watches: &SetWatches,
) -> WatchList {
    // A watch whose event the client has seen has ended, whatever the list says.
    let known = machine
        .watches_of(client.session, None)
        .filter(|(_, watch)| watch.fired.is_none_or(|event| event.zxid > client.catch_up.resume.named))
        .map(|(path, watch)| (path, watch.kind));
    WatchList::begin(known, kinds, watches)
}

/// Registers the listed watches that still wait, and returns the missed events. The request that
/// begins the `first_list` runs step 1 in the same search, so that all events have one order.
fn search_listed_watches(
    machine: &Machine,
    client: &mut ClientState,
    watches: &SetWatches,
    since: Zxid,
    first_list: Option<&WatchList>,
) -> Option<Delivery> {
    let ClientState { session, catch_up: state, watcher, metrics, .. } = client;
    let resume = state.resume;
    let mut search = EventSearch::new(machine, watcher.recipient(), state.delivered_to(watches))
        .for_client_lists(resume.lists_current_from());

    let mut cause = CatchUpCause::SetWatches;
    if first_list.is_some() && machine.watch_count_of(*session) > 0 {
        watcher.register_all(&search.add_replicated(&resume.of_replicated(machine, first_list)));
        if !search.is_empty() {
            cause = CatchUpCause::Attach;
        }
    }

    // The request may contain watches that were never replicated, and their events may be older.
    let new_watches = watcher.register_all(&search.add_listed(watches, since));
    let missed = Delivery::missed_events(search.finish(), cause);

    for (_, kind) in &new_watches {
        metrics.watches.armed_of(*kind).inc();
    }
    client.replicate_watches(new_watches, machine.last_zxid());
    missed
}

/// Removes the watches that the client's list lacks, here and on all members.
fn remove_unlisted_watches(machine: &Machine, client: &mut ClientState, list: &WatchList) {
    for (path, kind) in list.given_up() {
        if client.watcher.remove(path, kind) {
            // The record says that this watch receives its events live. A later list must be able
            // to restore the watch.
            client.catch_up.delivered = DeliveredEvents::default();
        }
        client.watch_replicator.record(path, kind, machine.last_zxid(), false);
        client.catch_up.listing = WatchListing::Shortened(machine.last_zxid());
    }
}

/// Runs step 2 for the late watches that have arrived, unless step 1 is still to come.
fn send_events_of_late_watches(machine: &Machine, client: &mut ClientState, out: &mut Vec<Delivery>) {
    if matches!(client.catch_up.phase, Phase::LoggingIn) {
        return;
    }

    for mut late in std::mem::take(&mut client.catch_up.late_watches) {
        let state = &mut client.catch_up;
        // The lists that the client has sent cover these watches too.
        match state.listed_kinds {
            ListedKinds::None => {}
            ListedKinds::OneShot => {
                late.data.clear();
                late.exist.clear();
                late.child.clear();
            }
            ListedKinds::All => continue,
        }
        let lists = WatchKind::lists(&late).into_iter();
        state.keep_unlisted(lists.flat_map(|(kind, paths)| paths.iter().map(move |path| (&**path, kind))));

        let mut search =
            EventSearch::new(machine, client.watcher.recipient(), state.delivered_to_old_watches());
        client.watcher.register_all(&search.add_late(&late));
        out.extend(Delivery::missed_events(search.finish(), CatchUpCause::Late));
    }
}

/// Counts what the catch-up keeps of the lists in the memory for watches.
fn count_list_memory(client: &ClientState) {
    let state = &client.catch_up;
    let kept = if let Phase::Listing(_, late_login) = &state.phase { late_login.bytes } else { 0 };
    let recorded =
        state.delivered.bytes() + state.delivered_to_old_watches.as_ref().map_or(0, DeliveredEvents::bytes);
    client.watcher.set_list_bytes((kept + recorded) as u64);
}
