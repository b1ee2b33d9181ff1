//! Decides which address edits in the configuration files are written to the log.
//!
//! An *edit* is a server line that an operator has changed in a member's `zoo.cfg`, so that it
//! differs from the log (`membership/file_edits.rs`). The log remains the only source of addresses,
//! and an edit enters it once a majority of the voters has made it. That takes two steps: the
//! leader *publishes* the new line in `/zookeeper/config`, and then sets it in Raft's membership.
//!
//! If an ensemble is copied to new hosts, the new files may omit a member. Once a majority omits
//! it, that member is *left behind* and loses its address, so that neither the members nor the
//! clients of the copy reach the original.

use proto::MemberId;
use proto::server_line::ServerLine;
use proto::server_list::ServerList;

use super::plan::{MemberView, Step};
use crate::membership::file_edits::has_same_addresses;
use crate::membership::logged_nodes::{LoggedNodes, logged_address, parse_node};

/// What an edited file says about one member.
#[derive(Clone, Copy)]
enum Edit<'a> {
    /// The member has this line.
    Moved(&'a ServerLine),
    /// The file has no line for the member.
    LeftBehind,
}

impl Edit<'_> {
    fn agrees_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Moved(line), Self::Moved(other)) => has_same_addresses(line, other),
            (Self::LeftBehind, Self::LeftBehind) => true,
            _ => false,
        }
    }
}

impl MemberView {
    /// The next step towards the edited addresses; `None` if the log has them.
    pub(super) fn next_address_step(&self) -> Option<Step> {
        let moved = self.moved_members();

        let mut published = self.published.clone();
        for (id, line) in &mut published.0 {
            if let Some(new_line) = moved.get(id).and_then(|text| parse_node(text)) {
                *line = new_line;
            }
        }

        // The list is published first, because an edit ends as soon as the log has its address. A
        // new leader needs the edits to finish the work.
        if published != self.published {
            return Some(Step::Publish(published));
        }
        (!moved.is_empty()).then_some(Step::SetAddresses(moved))
    }

    /// The members whose text in the log must change, each with its new text.
    fn moved_members(&self) -> LoggedNodes {
        let mut moved = LoggedNodes::new();
        for (&id, logged) in &self.logged {
            // The log has either a server line or only `host:port`, and keeps that form.
            let wanted = match parse_node(logged) {
                Some(line) => self.wanted_line(id, &line).map(|line| line.to_string()),
                None => self.wanted_address(id),
            };
            if let Some(wanted) = wanted
                && wanted != *logged
            {
                moved.insert(id, wanted);
            }
        }
        moved
    }

    /// The server line that the log should have for a member; `None` keeps the logged line.
    fn wanted_line(&self, id: MemberId, logged: &ServerLine) -> Option<ServerLine> {
        let address = logged.address();
        let mut line = match self.edit_of_a_majority(id)? {
            Edit::Moved(line) => line.clone(),
            // A line needs a host, and a wildcard counts as no address.
            Edit::LeftBehind => {
                parse_node(&format!("0.0.0.0:{}:{}", address.peer_port, address.election_port))?
            }
        };

        // The member moves, but keeps its role.
        line.observer = logged.observer;
        Some(line)
    }

    /// The `host:port` that the log should have for a member; `None` keeps the logged address.
    fn wanted_address(&self, id: MemberId) -> Option<String> {
        let requested_by_observer = self.requests.get(&id).cloned();
        let Some(edit) = self.edit_of_a_majority(id) else {
            // Without an edit, an observer's request can only fill in a missing address.
            let has_address = logged_address(&self.logged, id).is_some();
            return if has_address { None } else { requested_by_observer };
        };

        match (edit, requested_by_observer) {
            (Edit::Moved(line), _) => Some(line.address().host_and_port()),
            // An observer that is listed only in its own file has moved with the others.
            (Edit::LeftBehind, Some(address)) => Some(address),
            // An empty string counts as no address.
            (Edit::LeftBehind, None) => Some(String::new()),
        }
    }

    /// The edit of a member's line on which a majority of the voters agrees.
    fn edit_of_a_majority(&self, id: MemberId) -> Option<Edit<'_>> {
        let edits: Vec<Edit<'_>> =
            self.voters.iter().filter_map(|&voter| self.edit_of_voter(voter, id)).collect();

        // A voter that lists itself with a wildcard address agrees with any address.
        let has_wildcard = |own: &ServerList| own.contains(id) && own.address(id).is_none();
        let agrees_with_any = self.voters.contains(&id) && self.files.get(&id).is_some_and(has_wildcard);

        for &edit in &edits {
            let agreeing = edits.iter().filter(|other| edit.agrees_with(**other)).count();
            let votes = agreeing + usize::from(agrees_with_any);
            if 2 * votes > self.voters.len() {
                return Some(edit);
            }
        }
        None
    }

    /// What the file of `voter` says about member `id`, if it overrules the log.
    fn edit_of_voter(&self, voter: MemberId, id: MemberId) -> Option<Edit<'_>> {
        if !self.edited.get(&voter)?.contains(&id) {
            return None;
        }
        let ServerList(lines) = self.files.get(&voter)?;
        Some(lines.get(&id).map_or(Edit::LeftBehind, Edit::Moved))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::raft::types::member_ids;

    /// Parses `a b c` as the hosts of the members 1, 2 and 3. `*` is the wildcard.
    fn list(hosts: &str) -> ServerList {
        let line = |(id, host): (u64, &str)| format!("server.{id}={}:1:2", host.replace('*', "0.0.0.0"));
        ServerList::parse(&(1..).zip(hosts.split(' ')).map(line).collect::<Vec<_>>())
    }

    fn nodes(hosts: &str) -> LoggedNodes {
        list(hosts).0.into_iter().map(|(id, line)| (id, line.to_string())).collect()
    }

    /// The view after a reconfig. Each file is paired with the members for which it overrides the
    /// log.
    fn view(hosts: &str, files: &[(&str, &[u64])]) -> MemberView {
        MemberView {
            voters: list(hosts).voters(),
            logged: nodes(hosts),
            published: list(hosts),
            files: (1..).map(MemberId::new).zip(files.iter().map(|(hosts, _)| list(hosts))).collect(),
            edited: (1..)
                .map(MemberId::new)
                .zip(files.iter().map(|(_, edited)| member_ids(edited.iter().copied())))
                .collect(),
            ..MemberView::default()
        }
    }

    #[test]
    fn edit_of_a_majority_is_published_and_then_logged() {
        let mut view = view("a b c", &[("* y z", &[2, 3]), ("x * z", &[1, 3])]);
        assert_eq!(view.next_address_step(), Some(Step::Publish(list("x y z"))));

        view.published = list("x y z");
        assert_eq!(view.next_address_step(), Some(Step::SetAddresses(nodes("x y z"))));

        view.logged = nodes("x y z");
        assert_eq!(view.next_address_step(), None);
    }

    #[test]
    fn minority_and_old_files_move_no_member() {
        assert_eq!(
            view("a b c", &[("a b z", &[3]), ("a b c", &[]), ("a b y", &[3])]).next_address_step(),
            None
        );
        assert_eq!(view("a b c", &[("a b z", &[]), ("a b z", &[])]).next_address_step(), None);
    }

    #[test]
    fn member_that_is_left_behind_loses_its_address() {
        let view = view("a b c", &[("x y", &[1, 2, 3]), ("x y", &[1, 2, 3])]);
        assert_eq!(view.next_address_step(), Some(Step::Publish(list("x y *"))));
    }
}
