//! Describes the server lines in the configuration file of a simulated machine.

use std::collections::BTreeMap;

use proto::server_list::ServerList;

use super::requests::server_line_at;

/// The server lines of one `zoo.cfg`, by member id.
pub(super) type SimFile = BTreeMap<u64, SimLine>;

/// One server line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SimLine {
    /// The number in the host name. Without a DNS record, that is the number of the machine.
    pub(super) host: u64,
    pub(super) votes: bool,
}

/// The file for these members, each on the host with its own number. `true` marks a voter.
pub(super) fn file_of(members: &BTreeMap<u64, bool>) -> SimFile {
    members.iter().map(|(id, votes)| (*id, SimLine { host: *id, votes: *votes })).collect()
}

/// The lines as a member reads them.
pub(super) fn server_list(file: &SimFile) -> ServerList {
    ServerList::parse(&Vec::from_iter(
        file.iter().map(|(id, line)| server_line_at(*id, line.host, !line.votes)),
    ))
}
