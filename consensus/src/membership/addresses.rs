//! Keeps the peer address of every member, from the log and from the configuration file.
//!
//! For a member that was there when the ensemble was bootstrapped, the log has only an address, and
//! the configuration files say the rest. The files may differ, because a member may know itself by
//! a wildcard address. The first reconfiguration through the ensemble writes the complete server
//! line of every member to the log. From then on the log decides.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::BasicNode;
use parking_lot::Mutex;
use proto::MemberId;
use proto::server_line::ServerLine;

use crate::raft::types::{LogId, StoredMembership};
use crate::runtime::watch_channel;

/// The peer addresses of all members. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct PeerAddresses {
    shared: Arc<AddressTable>,
}

#[derive(Debug)]
struct AddressTable {
    /// The address of each member in the configuration file, as `host:port`.
    configured: BTreeMap<MemberId, String>,
    logged: Mutex<LoggedAddresses>,
    /// Counts the changes, to wake waiting tasks.
    changes: watch_channel::Sender<u64>,
}

/// The newest known membership.
#[derive(Debug, Default)]
struct LoggedAddresses {
    /// The log entry that contains it.
    log_id: Option<LogId>,
    addresses: BTreeMap<MemberId, String>,
    /// The newest membership that a peer has reported while this member had no leader.
    reported: StoredMembership,
}

impl PeerAddresses {
    /// Creates the table from the configured `host:port` addresses.
    pub(crate) fn new(configured: BTreeMap<MemberId, String>) -> Self {
        let (changes, _) = watch_channel::channel(0);
        Self { shared: Arc::new(AddressTable { configured, logged: Mutex::default(), changes }) }
    }

    /// Adopts the membership in this member's own log, even if it is older: the end of the log may
    /// have been truncated.
    pub(crate) fn adopt(&self, membership: &StoredMembership) {
        self.adopt_if(membership, |_| true);
    }

    /// Adopts a membership from another member's log if it is newer than the known one. A late
    /// answer must not replace this member's own, which is not reported again.
    pub(crate) fn adopt_if_newer(&self, membership: &StoredMembership) {
        self.adopt_if(membership, |known_log_id| *membership.log_id() > known_log_id);
    }

    fn adopt_if(&self, membership: &StoredMembership, accept: impl FnOnce(Option<LogId>) -> bool) {
        let addresses = membership.membership().nodes();
        let addresses = addresses.map(|(id, node)| (MemberId::new(*id), node.addr.clone())).collect();
        let mut known = self.shared.logged.lock();
        if !accept(known.log_id) {
            return;
        }
        known.log_id = *membership.log_id();
        if known.addresses != addresses {
            known.addresses = addresses;
            drop(known);
            self.shared.changes.send_modify(|changes| *changes += 1);
        }
    }

    /// The `host:port` of a member. `None` if it is unknown or only known as a wildcard.
    pub(crate) fn address(&self, member: MemberId) -> Option<String> {
        let known = self.shared.logged.lock().addresses.get(&member).cloned();
        let server_line = known.as_deref().and_then(parse_node);
        if let Some(line) = server_line.filter(|line| !line.address().is_wildcard()) {
            return Some(line.address().host_and_port());
        }
        let plain_address = || known.filter(|known| parse_node(known).is_none());
        self.shared
            .configured
            .get(&member)
            .cloned()
            .or_else(plain_address)
            .filter(|address| !address.is_empty())
    }

    /// Records the membership of a peer for [`Self::hosts`].
    pub(crate) fn record_reported(&self, membership: StoredMembership) {
        let mut known = self.shared.logged.lock();
        if membership.log_id() > known.reported.log_id() {
            known.reported = membership;
        }
    }

    /// The hosts that may call as this member. A newer membership of a peer counts too, because the
    /// leader may have joined or moved while this member was down.
    pub(crate) fn hosts(&self, member: MemberId) -> Vec<String> {
        let own = self.address(member);
        let known = self.shared.logged.lock();
        let reported = known.reported.membership().get_node(&member.get());
        let reported = reported.filter(|_| *known.reported.log_id() > known.log_id).map(|node| {
            parse_node(&node.addr).map_or_else(|| node.addr.clone(), |line| line.address().host_and_port())
        });
        let host = |address: String| Some(address.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned());
        own.into_iter().chain(reported).filter_map(host).collect()
    }

    /// All known members except `own`.
    pub(crate) fn other_members(&self, own: MemberId) -> Vec<MemberId> {
        let known: Vec<MemberId> = self.shared.logged.lock().addresses.keys().copied().collect();
        let mut all: Vec<_> = self.shared.configured.keys().copied().chain(known).collect();
        all.retain(|member| *member != own);
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns when the member's address is no longer `address`.
    pub(crate) async fn wait_until_moved(self, member: MemberId, address: String) {
        let mut changes = self.shared.changes.subscribe();
        let has_moved = |_: &u64| self.address(member).as_deref() != Some(&*address);
        // An error is impossible: `self` keeps the sender alive.
        let _ = changes.wait_for(has_moved).await;
    }
}

/// Parses the server line of a member in the log. `None` if the log has only an address.
pub(crate) fn parse_node(text: &str) -> Option<ServerLine> {
    ServerLine::parse(text).ok()
}

/// A node of the Raft membership that carries the complete server line.
pub(crate) fn to_node(line: &ServerLine) -> BasicNode {
    BasicNode::new(line)
}

/// Parses a `server.1=…` line. `None` for any other text.
pub(crate) fn parse_member_line(text: &str) -> Option<(u64, ServerLine)> {
    let (id, description) = text.strip_prefix("server.")?.split_once('=')?;
    Some((id.parse().ok()?, parse_node(description)?))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::raft::types::Membership;

    const OTHER: MemberId = MemberId::new(2);

    fn addresses_from(configured: &[(u64, &str)], log: &[(u64, &str)]) -> PeerAddresses {
        let addresses = PeerAddresses::new(
            configured.iter().map(|(id, address)| (MemberId::new(*id), (*address).to_owned())).collect(),
        );
        adopt_log(&addresses, log);
        addresses
    }

    fn adopt_log(addresses: &PeerAddresses, log: &[(u64, &str)]) {
        addresses.adopt(&membership_at(0, log));
    }

    /// The membership in the log entry at this index.
    fn membership_at(index: u64, log: &[(u64, &str)]) -> StoredMembership {
        let nodes: BTreeMap<u64, BasicNode> =
            log.iter().map(|(id, address)| (*id, BasicNode::new(address))).collect();
        let voters: BTreeSet<u64> = nodes.keys().copied().collect();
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
        assert_eq!(addresses.other_members(MemberId::new(1)), [OTHER, MemberId::new(3)]);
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
        assert_eq!(addresses.address(OTHER).as_deref(), Some("b:1"));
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
    fn server_line_survives_a_round_trip() {
        let (id, line) = parse_member_line("server.7=a:1:2:observer;0.0.0.0:3").unwrap();
        assert_eq!((id, line.to_string().as_str()), (7, "a:1:2:observer;0.0.0.0:3"));
        assert_eq!(to_node(&line).addr, line.to_string());
        assert_eq!(parse_member_line("version=0"), None);
    }
}
