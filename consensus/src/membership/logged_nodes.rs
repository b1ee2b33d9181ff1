//! Reads the addresses and server lines that a membership entry of the log contains.

use std::collections::BTreeMap;

use openraft::BasicNode;
use proto::MemberId;
use proto::server_line::{ServerLine, is_wildcard};
use storage::raft::types::{Membership, StoredMembership};

/// What the log has for each member: a server line, or only `host:port`.
pub(crate) type LoggedNodes = BTreeMap<MemberId, String>;

/// The members of a membership, each with its server line or address.
pub(crate) fn nodes_of(membership: &StoredMembership) -> LoggedNodes {
    membership.membership().nodes().map(|(id, node)| (*id, node.addr.clone())).collect()
}

/// Whether a `reconfig` has written server lines into this membership.
pub(crate) fn has_server_lines(membership: &Membership) -> bool {
    membership.nodes().any(|(_, node)| parse_node(&node.addr).is_some())
}

/// The `host:port` of a member in the log. `None` if it has none, or a wildcard.
pub(crate) fn logged_address(log: &LoggedNodes, id: MemberId) -> Option<String> {
    let text = log.get(&id)?;
    let address = parse_node(text).map_or_else(|| text.clone(), |line| line.address().host_and_port());
    host_of(&address).is_some_and(|host| !is_wildcard(host)).then_some(address)
}

/// The host of `host:port`, without brackets.
pub(crate) fn host_of(address: &str) -> Option<&str> {
    Some(address.rsplit_once(':')?.0.trim_matches(['[', ']']))
}

/// Parses the server line of a member in the log. `None` if the log has only an address.
pub(crate) fn parse_node(text: &str) -> Option<ServerLine> {
    ServerLine::parse(text).ok()
}

/// A node of the Raft membership that carries the complete server line.
pub(crate) fn to_node(line: &ServerLine) -> BasicNode {
    BasicNode::new(line)
}
