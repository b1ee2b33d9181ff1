//! Validates a `reconfig` request, and computes the member list that it asks for.
//!
//! Nothing changes here. `apply` records a valid request as pending, the leader then changes Raft's
//! membership, and a later command publishes the new list.
//!
//! Errors are checked in the order of `proto/protocol.md`, "`/zookeeper/config` and reconfig". One
//! check is left to the leader: whether a majority of the new voters is in sync. ZooKeeper checks
//! that before the permissions; here it comes last.

use std::collections::{BTreeMap, BTreeSet};

use proto::request::Reconfig;
use proto::server_line::{PeerAddress, ServerLine, is_wildcard, with_brackets};
use proto::{Code, Permissions, Text};

use crate::acl::PermissionCheck;
use crate::command::Identities;
use crate::config_znode;
use crate::config_znode::parse_member;
use crate::entry_flags::EntryFlags;
use crate::level::Features;
use crate::tree::{CONFIG, Tree};

/// The addresses and the role of each member, by id.
type Members = BTreeMap<u64, ServerLine>;

/// Returns the requested member list, ordered by member id, or the error for the client.
/// `is_pending` says that another reconfiguration is pending.
pub(crate) fn validate_reconfig(
    tree: &Tree,
    features: &Features,
    identities: Identities<'_>,
    flags: EntryFlags,
    is_pending: bool,
    request: &Reconfig,
) -> Result<Vec<Text>, Code> {
    if !flags.contains(EntryFlags::RECONFIG_ENABLED) {
        return Err(Code::ReconfigDisabled);
    }
    let (current, version) = config_znode::parse_published(tree, features).ok_or(Code::Unimplemented)?;
    if is_pending {
        return Err(Code::ReconfigInProgress);
    }
    let accepts_any_version = request.version == -1;
    if !accepts_any_version && request.version != version {
        return Err(Code::BadVersion);
    }

    let requested = requested_members(current, features, request).ok_or(Code::BadArguments)?;
    let voters = requested.values().filter(|line| !line.observer).count();
    let voters_min = if flags.contains(EntryFlags::STANDALONE_DISABLED) { 1 } else { 2 };
    if voters < voters_min || has_duplicate_address(&requested) {
        return Err(Code::BadArguments);
    }

    let config = tree.get(CONFIG).ok_or(Code::NoNode)?;
    PermissionCheck::new(identities).require(&config.acl, Permissions::WRITE)?;
    Ok(requested.iter().map(|(id, line)| config_znode::format_member(*id, line)).collect())
}

/// The complete list in the request, or else `members` with its removals and additions. `None` if
/// the request is malformed.
fn requested_members(mut members: Members, features: &Features, request: &Reconfig) -> Option<Members> {
    if let Some(all) = &request.members {
        let lines = all.split([',', '\n']).map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("version="));
        return lines.map(|line| parse_member(line, features)).collect();
    }

    for id in list_items(request.leaving.as_deref()) {
        members.remove(&id.parse().ok()?);
    }
    for line in list_items(request.joining.as_deref()) {
        let (id, line) = parse_member(line, features)?;
        // A member that joins a running ensemble must have a client address.
        line.client.as_ref()?;
        members.insert(id, line);
    }
    Some(members)
}

fn list_items(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.into_iter().flat_map(|list| list.split(',')).map(str::trim).filter(|part| !part.is_empty())
}

/// Whether two members, or two ports of one member, have the same address.
fn has_duplicate_address(members: &Members) -> bool {
    let mut taken = BTreeSet::new();
    let peers = members.values().flat_map(ServerLine::addresses).flat_map(|address| {
        let PeerAddress { host, peer_port, election_port } = address;
        [peer_port, election_port].map(|port| format!("{}:{port}", with_brackets(host)))
    });

    let clients = members.iter().flat_map(|(id, line)| {
        // A wildcard stands for the member's own host.
        let own =
            move |host: &str| if is_wildcard(host) { format!("member {id}") } else { with_brackets(host) };
        [&line.client, &line.secure]
            .into_iter()
            .flatten()
            .map(move |client| format!("{}:{}", own(&client.host), client.port))
    });

    let are_all_distinct = peers.chain(clients).all(|address| taken.insert(address));
    !are_all_distinct
}
