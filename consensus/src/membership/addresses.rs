//! Keeps this member's server lines, and the peer address of every member.
//!
//! Which source wins depends on whether there has been a `reconfig` request:
//!
//! * Until the first one, the log has only `host:port` for each member, and the file wins. The log
//!   is used for members that the file does not list. The files may differ, because a member may
//!   list itself with a wildcard address.
//! * A `reconfig` writes the complete server line of every member to the log. From then on the log
//!   wins, except for *edits*: lines that an operator has changed afterwards
//!   ([`file_edits`](super::file_edits)).
//!
//! A mistyped address must not cut a peer off. So after a reload or a restart, a member of the log
//! *keeps* its old address until it has answered at the new one (`peer/moves.rs`).
//!
//! This member's own log may be behind. So the table also keeps the newer memberships that peers
//! report while it catches up, or while it has no leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use proto::server_list::ServerList;
use proto::{MemberId, log};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::watch_channel;
use storage::raft::types::StoredMembership;

use super::file_edits::FileEdits;
use super::logged_nodes::{LoggedNodes, has_server_lines, host_of, logged_address, nodes_of, parse_node};

/// The peer addresses of all members. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct PeerAddresses {
    shared: Arc<AddressTable>,
}

#[derive(Debug)]
struct AddressTable {
    known: Mutex<KnownAddresses>,
    /// Counts the changes, to wake waiting tasks.
    changes: watch_channel::Sender<u64>,
}

#[derive(Debug, Default)]
struct KnownAddresses {
    member: MemberId,
    /// The membership in this member's log.
    own: StoredMembership,
    /// The newest membership of any peer, while a new log catches up. Old entries may name the
    /// hosts from which the ensemble was copied.
    ahead: StoredMembership,
    /// The newest membership that a peer has reported while this member had no leader.
    reported: StoredMembership,
    /// The members in the newer one of `own` and `ahead`.
    logged: LoggedNodes,
    /// The server lines, and the members for which they override the log.
    edits: FileEdits,
    /// The old address of each peer that has not answered at its new one.
    kept: BTreeMap<MemberId, String>,
    /// The lines that those peers have had before, with their client addresses.
    kept_lines: ServerList,
}

impl KnownAddresses {
    /// The newer one of `own` and `ahead`.
    fn newest(&self) -> &StoredMembership {
        if self.ahead.log_id() > self.own.log_id() { &self.ahead } else { &self.own }
    }

    /// A member's address in `reported`, if that membership is newer than all others.
    fn reported_address(&self, member: MemberId) -> Option<String> {
        if self.reported.log_id() <= self.newest().log_id() {
            return None;
        }
        logged_address(&nodes_of(&self.reported), member)
    }

    /// The address that the file and the log give a member.
    fn new_address(&self, member: MemberId) -> Option<String> {
        let configured = self.edits.lines.listed_address(member);
        if self.edits.overrules(member) {
            return configured;
        }

        let logged = logged_address(&self.logged, member);
        let has_line = self.logged.get(&member).is_some_and(|text| parse_node(text).is_some());
        if has_line { logged.or(configured) } else { configured.or(logged) }
    }

    /// Keeps all addresses in use through the next change of the lines.
    fn keep_addresses(&mut self) {
        for &peer in self.logged.keys().filter(|id| **id != self.member) {
            if let Some(address) = self.new_address(peer) {
                self.kept.entry(peer).or_insert(address);
            }
            if let Some(line) = self.edits.lines.0.get(&peer) {
                self.kept_lines.0.entry(peer).or_insert_with(|| line.clone());
            }
        }
    }
}

impl PeerAddresses {
    /// Creates the table of a member with these server lines.
    pub(crate) fn new(member: MemberId, file: ServerList) -> Self {
        let mut known = KnownAddresses { member, ..KnownAddresses::default() };
        known.edits.lines = file;
        let changes = watch_channel::Sender::new(0);
        Self { shared: Arc::new(AddressTable { known: Mutex::new(known), changes }) }
    }

    /// Finds the edits since the `last` run. The membership in the log must be adopted first.
    pub(crate) fn compare_file(&self, last: Option<log::FileEdits>) {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::FileEditsIgnored) {
            return;
        }
        self.update(|known| {
            let last = last.map(FileEdits::decode);
            let edits =
                FileEdits::at_start(known.member, known.edits.lines.clone(), last.clone(), &known.logged);

            // The old addresses of a copy lead to the original ensemble.
            if let Some(last) = last.filter(|_| !edits.has_moved) {
                known.edits = last;
                known.keep_addresses();
            }
            known.edits = edits;
        });
    }

    /// The server lines of this member.
    pub(crate) fn lines(&self) -> ServerList {
        self.shared.known.lock().edits.lines.clone()
    }

    /// Replaces the server lines.
    pub(crate) fn reload(&self, file: ServerList) {
        self.update(|known| {
            known.keep_addresses();
            known.edits.replace_lines(file, &known.logged);
        });
    }

    /// The peers that keep an old address, each with that address and the new one.
    pub(crate) fn moves(&self) -> Vec<(MemberId, String, String)> {
        let known = self.shared.known.lock();
        known.kept.iter().filter_map(|(id, old)| Some((*id, old.clone(), known.new_address(*id)?))).collect()
    }

    /// Abandons the old address of a peer that has answered at this one.
    pub(crate) fn confirm(&self, peer: MemberId, address: &str) {
        self.update(|known| {
            if known.new_address(peer).as_deref() == Some(address) {
                known.kept.remove(&peer);
            }
        });
    }

    /// Adopts the membership in this member's own log, even if it is older: the end of the log may
    /// have been truncated.
    pub(crate) fn adopt(&self, membership: &StoredMembership) {
        self.update(|known| known.own = membership.clone());
    }

    /// Adopts a membership from another member's log, until this member's own is newer or in sync.
    pub(crate) fn adopt_if_newer(&self, membership: &StoredMembership) {
        self.update(|known| {
            if membership.log_id() > known.ahead.log_id() {
                known.ahead = membership.clone();
            }
        });
    }

    /// Records that this member is in sync with its leader. Its own log is then the newest, and any
    /// further address in it supersedes an edit.
    pub(crate) fn settle(&self) {
        let known = self.shared.known.lock();
        if known.ahead.log_id().is_none() && known.edits.is_settled() {
            return;
        }

        drop(known);
        self.update(|known| known.ahead = StoredMembership::default());
        self.update(|known| known.edits.settle(&known.logged));
    }

    fn update(&self, change: impl FnOnce(&mut KnownAddresses)) {
        let mut guard = self.shared.known.lock();
        let known = &mut *guard;
        let before = (known.logged.clone(), known.edits.clone(), known.kept.clone());

        change(known);
        known.logged = nodes_of(known.newest());
        known.edits.follow(&known.logged);

        // If the ensemble has moved a peer, that address is the one to keep.
        let mut kept = std::mem::take(&mut known.kept);
        kept.retain(|id, old| {
            let logged = logged_address(&known.logged, *id);
            if let Some(moved) = logged.filter(|now| Some(now) != logged_address(&before.0, *id).as_ref()) {
                *old = moved;
            }
            known.logged.contains_key(id) && known.new_address(*id).as_ref() != Some(old)
        });
        known.kept_lines.0.retain(|id, _| kept.contains_key(id));
        known.kept = kept;

        let has_changed = (&known.logged, &known.edits, &known.kept) != (&before.0, &before.1, &before.2);
        drop(guard);

        if has_changed {
            self.shared.changes.send_modify(|changes| *changes += 1);
        }
    }

    /// The `host:port` of a member. `None` if it is unknown or only known as a wildcard.
    pub(crate) fn address(&self, member: MemberId) -> Option<String> {
        let known = self.shared.known.lock();
        known.kept.get(&member).cloned().or_else(|| known.new_address(member))
    }

    /// Whether a `reconfig` in this member's own log has listed or removed `member`. Otherwise
    /// it may ask to be added as an observer.
    pub(crate) fn is_managed_by_reconfig(&self, member: MemberId) -> bool {
        let known = self.shared.known.lock();
        let own = known.own.membership();
        has_server_lines(own) && own.get_node(&member).is_none_or(|node| parse_node(&node.addr).is_some())
    }

    /// The members for which the file overrides the log.
    pub(crate) fn edited(&self) -> BTreeSet<MemberId> {
        self.shared.known.lock().edits.members()
    }

    /// The lines and edits for the leader and for the next start. The lines have the addresses in
    /// use, so that a mistyped one reaches neither the log nor the clients.
    pub(crate) fn edits_record(&self) -> log::FileEdits {
        let known = self.shared.known.lock();
        let mut edits = known.edits.clone();
        for (id, line) in &mut edits.lines.0 {
            let Some(old) = known.kept.get(id) else { continue };
            let text = line.to_string().replacen(&line.address().host_and_port(), old, 1);
            *line = parse_node(&text).unwrap_or_else(|| line.clone());
            if let Some(earlier) = known.kept_lines.0.get(id) {
                line.client.clone_from(&earlier.client);
                line.secure.clone_from(&earlier.secure);
            }
        }
        edits.encode()
    }

    /// The membership in this member's own log.
    pub(crate) fn membership(&self) -> StoredMembership {
        self.shared.known.lock().own.clone()
    }

    /// Changes whenever a line, an address or an edit may have changed.
    pub(crate) fn changes(&self) -> watch_channel::Receiver<u64> {
        self.shared.changes.subscribe()
    }

    /// Records the membership of a peer for [`Self::hosts`] and [`Self::called_at`].
    pub(crate) fn record_reported(&self, membership: StoredMembership) {
        let mut known = self.shared.known.lock();
        if membership.log_id() > known.reported.log_id() {
            known.reported = membership;
            drop(known);
            self.shared.changes.send_modify(|changes| *changes += 1);
        }
    }

    /// The `host:port` at which the peers connect to this member. The leader switches to a moved
    /// member's new address immediately, so that member's own log may lack the entry that moves it.
    pub(crate) fn called_at(&self, member: MemberId) -> Option<String> {
        let known = self.shared.known.lock();

        // Any other address in a peer's log may be that of the host from which this one was copied.
        let is_moved_by_reconfig = |address: &String| {
            nodes_of(&known.reported).get(&member).is_some_and(|text| parse_node(text).is_some())
                && Some(address) != logged_address(&known.logged, member).as_ref()
                && !known.edits.overrules(member)
        };
        let moved_to = known.reported_address(member).filter(is_moved_by_reconfig);
        drop(known);
        moved_to.or_else(|| self.address(member))
    }

    /// Whether a peer with this older membership does not know yet that `member` has joined or
    /// moved.
    pub(crate) fn is_missed_by(&self, member: MemberId, membership: &StoredMembership) -> bool {
        let known = self.shared.known.lock();
        membership.log_id() < known.own.log_id()
            && logged_address(&nodes_of(membership), member) != logged_address(&known.logged, member)
    }

    /// The hosts that may connect as this member. A newer membership of a peer counts too, because
    /// the leader may have joined or moved while this member was down.
    pub(crate) fn hosts(&self, member: MemberId) -> Vec<String> {
        let known = self.shared.known.lock();
        let all =
            [known.kept.get(&member).cloned(), known.new_address(member), known.reported_address(member)];
        all.iter().flatten().filter_map(|address| host_of(address)).map(str::to_owned).collect()
    }

    /// All known members except this one.
    pub(crate) fn other_members(&self) -> BTreeSet<MemberId> {
        let known = self.shared.known.lock();
        known
            .edits
            .lines
            .0
            .keys()
            .chain(known.logged.keys())
            .copied()
            .filter(|id| *id != known.member)
            .collect()
    }

    /// Returns when the member's address is no longer `address`.
    pub(crate) async fn wait_until_moved(self, member: MemberId, address: String) {
        let mut changes = self.shared.changes.subscribe();
        let has_moved = |_: &u64| self.address(member).as_deref() != Some(&*address);
        // An error is impossible: `self` keeps the sender alive.
        drop(changes.wait_for(has_moved).await);
    }
}

#[cfg(test)]
mod tests {
    use openraft::BasicNode;

    use super::*;
    use crate::membership::logged_nodes::to_node;
    use proto::server_list::parse_member_line;
    use storage::raft::types::{LogId, Membership};

    const OTHER: MemberId = MemberId::new(2);

    fn file(addresses: &[(u64, &str)]) -> ServerList {
        ServerList::parse(&Vec::from_iter(addresses.iter().map(|(id, at)| format!("server.{id}={at}:99"))))
    }

    fn addresses_from(configured: &[(u64, &str)], log: &[(u64, &str)]) -> PeerAddresses {
        let addresses = PeerAddresses::new(MemberId::new(1), file(configured));
        adopt_log(&addresses, log);
        addresses
    }

    fn adopt_log(addresses: &PeerAddresses, log: &[(u64, &str)]) {
        addresses.adopt(&membership_at(0, log));
    }

    /// The membership in the log entry at this index.
    fn membership_at(index: u64, log: &[(u64, &str)]) -> StoredMembership {
        let nodes: BTreeMap<MemberId, BasicNode> =
            log.iter().map(|(id, address)| (MemberId::new(*id), BasicNode::new(address))).collect();
        let voters: BTreeSet<MemberId> = nodes.keys().copied().collect();
        let sets = if voters.is_empty() { Vec::new() } else { vec![voters] };
        let log_id = Some(LogId::new_term_index(1, index));
        StoredMembership::new(log_id, Membership::new(sets, nodes).unwrap())
    }

    #[test]
    fn configured_address_counts_until_the_log_has_a_server_line() {
        let at = |addresses: PeerAddresses| addresses.address(OTHER);
        assert_eq!(at(addresses_from(&[], &[(2, "old:1")])).as_deref(), Some("old:1"));
        assert_eq!(at(addresses_from(&[(2, "new:1")], &[(2, "old:1")])).as_deref(), Some("new:1"));
        let line = "log:1:2:observer;0.0.0.0:3";
        assert_eq!(at(addresses_from(&[(2, "file:9")], &[(2, line)])).as_deref(), Some("log:1"));
    }

    #[test]
    fn peer_keeps_its_address_through_reloads_and_restarts_until_it_answers_at_the_new_one() {
        let log = [(1, "a:1"), (2, "b:1"), (3, "c:1")];
        let edited = [(1, "a:1"), (2, "new:1"), (3, "c:1")];
        let mut addresses = addresses_from(&log, &log);
        addresses.reload(file(&[(1, "a:1"), (2, "typo:1"), (3, "c:1")]));
        addresses.reload(file(&edited));

        for _ in 0..2 {
            let record = addresses.edits_record();
            assert_eq!(record.lines, file(&log).lines());
            addresses = addresses_from(&edited, &log);
            addresses.compare_file(Some(record));
            assert_eq!(addresses.moves(), [(OTHER, "b:1".to_owned(), "new:1".to_owned())]);
        }

        addresses.confirm(OTHER, "typo:1");
        assert_eq!(addresses.address(OTHER).as_deref(), Some("b:1"));
        addresses.confirm(OTHER, "new:1");
        assert_eq!(addresses.address(OTHER).as_deref(), Some("new:1"));
    }

    #[test]
    fn client_address_is_announced_only_with_the_peer_address_of_its_line() {
        let lines = |host| ServerList::parse(&[format!("server.2={host}:1:99;{host}:2181")]);
        let addresses = PeerAddresses::new(MemberId::new(1), lines("old"));
        adopt_log(&addresses, &[(1, "a:1"), (2, "old:1")]);

        for host in ["typo", "new"] {
            addresses.reload(lines(host));
            assert_eq!(addresses.edits_record().lines, lines("old").lines());
        }
        addresses.confirm(OTHER, "new:1");
        assert_eq!(addresses.edits_record().lines, lines("new").lines());
    }

    #[test]
    fn address_without_a_line_is_kept_only_while_the_log_has_its_member() {
        let addresses = addresses_from(&[(1, "a:1"), (2, "b:1")], &[(1, "a:1"), (2, "0.0.0.0:1")]);
        addresses.reload(file(&[(1, "a:1")]));
        assert_eq!(addresses.address(OTHER).as_deref(), Some("b:1"));

        adopt_log(&addresses, &[(1, "a:1")]);
        assert_eq!(addresses.address(OTHER), None);
        addresses.reload(file(&[(1, "a:1"), (2, "new:1")]));
        assert_eq!(addresses.address(OTHER).as_deref(), Some("new:1"));
    }

    #[test]
    fn wildcard_address_is_not_used() {
        let wildcard = "0.0.0.0:1:2:participant";
        assert_eq!(
            addresses_from(&[(2, "file:9")], &[(2, wildcard)]).address(OTHER).as_deref(),
            Some("file:9")
        );
        assert_eq!(addresses_from(&[], &[(2, wildcard)]).address(OTHER), None);
        assert_eq!(addresses_from(&[(1, "file:9")], &[]).address(OTHER), None);
    }

    #[tokio::test]
    async fn waiter_wakes_when_the_member_moves() {
        use futures_util::FutureExt;

        let addresses = addresses_from(&[(1, "a:1")], &[(2, "b:1:2"), (3, "c:1:2")]);
        assert_eq!(addresses.other_members(), [OTHER, MemberId::new(3)].into());

        let mut moved = std::pin::pin!(addresses.clone().wait_until_moved(OTHER, "b:1".to_owned()));
        assert!(moved.as_mut().now_or_never().is_none());
        adopt_log(&addresses, &[(2, "b:1:2"), (3, "d:1:2")]);
        assert!(moved.as_mut().now_or_never().is_none());
        adopt_log(&addresses, &[(2, "e:1:2")]);
        moved.await;
    }

    #[test]
    fn membership_of_a_peer_counts_only_if_newer() {
        let addresses = addresses_from(&[], &[]);
        let old = membership_at(1, &[(1, "a:1:2")]);
        let new = membership_at(2, &[(1, "a:1:2"), (2, "b:1:2")]);

        addresses.adopt(&new);
        addresses.adopt_if_newer(&old);
        assert_eq!(addresses.address(OTHER).as_deref(), Some("b:1"));

        addresses.adopt(&old);
        assert_eq!(addresses.address(OTHER), None, "the end of the log was truncated");

        addresses.adopt_if_newer(&new);
        addresses.adopt(&old);
        assert_eq!(addresses.address(OTHER).as_deref(), Some("b:1"), "the own log catches up");

        addresses.settle();
        assert_eq!(addresses.address(OTHER), None);
    }

    #[test]
    fn reported_host_counts_until_the_own_log_is_newer() {
        let addresses = addresses_from(&[], &[(2, "[::1]:1")]);
        addresses.record_reported(membership_at(2, &[(2, "moved:1:2")]));
        assert_eq!(addresses.hosts(OTHER), ["::1", "moved"]);

        addresses.adopt(&membership_at(3, &[(1, "a:1:2")]));
        assert!(addresses.hosts(OTHER).is_empty());
    }

    #[test]
    fn member_is_called_at_a_reported_address_only_if_a_reconfig_has_moved_it() {
        let addresses = addresses_from(&[(2, "copy:1")], &[(2, "original:1")]);
        for (index, reported, expected) in
            [(1, "other:1", "copy:1"), (2, "original:1:2", "copy:1"), (3, "copy:7:8", "copy:7")]
        {
            addresses.record_reported(membership_at(index, &[(2, reported)]));
            assert_eq!(addresses.called_at(OTHER).as_deref(), Some(expected), "{reported}");
        }
    }

    #[test]
    fn server_line_survives_a_round_trip() {
        let (id, line) = parse_member_line("server.7=a:1:2:observer;0.0.0.0:3").unwrap();
        assert_eq!((id.get(), line.to_string().as_str()), (7, "a:1:2:observer;0.0.0.0:3"));
        assert_eq!(to_node(&line).addr, line.to_string());
        assert_eq!(parse_member_line("version=0"), None);
    }
}
