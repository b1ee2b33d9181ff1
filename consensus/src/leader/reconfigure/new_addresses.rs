//! Decides which edited addresses enter the log, so that the log stays their only owner.
//!
//! An edit counts when a majority of the voters has it. A member that a majority has left behind
//! loses its address, so that neither members nor clients of a copy reach the original.

use proto::server_line::ServerLine;

use super::plan::{MemberView, Step};
use crate::membership::addresses::{LoggedNodes, logged_address, parse_node};
use crate::membership::file_edits::has_same_addresses;
use crate::membership::server_list::ServerList;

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
        let wanted = |(id, logged): (&u64, &String)| {
            let wanted = match parse_node(logged) {
                Some(line) => self.wanted_line(*id, &line)?.to_string(),
                None => self.wanted_address(*id)?,
            };
            (wanted != *logged).then_some((*id, wanted))
        };
        let moved: LoggedNodes = self.logged.iter().filter_map(wanted).collect();

        let mut published = self.published.clone();
        for (id, line) in &mut published.0 {
            if let Some(new_line) = moved.get(id).and_then(|text| parse_node(text)) {
                *line = new_line;
            }
        }

        // The list first: the edits end when the log has them, and a new leader needs them.
        if published != self.published {
            return Some(Step::Publish(published));
        }
        (!moved.is_empty()).then_some(Step::SetAddresses(moved))
    }

    fn wanted_line(&self, id: u64, logged: &ServerLine) -> Option<ServerLine> {
        let address = logged.address();
        let unreachable = || parse_node(&format!("0.0.0.0:{}:{}", address.peer_port, address.election_port));
        let mut line = match self.edit_of_a_majority(id)? {
            Edit::Moved(line) => line.clone(),
            Edit::LeftBehind => unreachable()?,
        };
        line.observer = logged.observer;
        Some(line)
    }

    fn wanted_address(&self, id: u64) -> Option<String> {
        let edited = self.edit_of_a_majority(id);
        let request = self.requests.get(&id).cloned();
        match edited {
            Some(Edit::Moved(line)) => Some(line.address().host_and_port()),
            // An observer that no other file names has moved with the others.
            Some(Edit::LeftBehind) => Some(request.unwrap_or_default()),
            None if logged_address(&self.logged, id).is_none() => request,
            None => None,
        }
    }

    /// The edit of a member's line on which a majority of the voters agrees.
    fn edit_of_a_majority(&self, id: u64) -> Option<Edit<'_>> {
        let has_edit = |voter: &&u64| self.edited.get(voter).is_some_and(|edited| edited.contains(&id));
        let files = self.voters.iter().filter(has_edit).filter_map(|voter| self.files.get(voter));
        let edits: Vec<Edit<'_>> =
            files.map(|file| file.0.get(&id).map_or(Edit::LeftBehind, Edit::Moved)).collect();

        // A voter that knows itself by a wildcard agrees with any address.
        let has_wildcard = |own: &ServerList| own.contains(id) && own.address(id).is_none();
        let abstains = self.voters.contains(&id) && self.files.get(&id).is_some_and(has_wildcard);

        edits.iter().copied().find(|edit| {
            let agreeing = edits.iter().filter(|other| edit.agrees_with(**other)).count();
            2 * (agreeing + usize::from(abstains)) > self.voters.len()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `a b c` as the hosts of the members 1, 2 and 3. `*` is the wildcard.
    fn list(hosts: &str) -> ServerList {
        let line = |(id, host): (u64, &str)| format!("server.{id}={}:1:2", host.replace('*', "0.0.0.0"));
        ServerList::parse(&(1..).zip(hosts.split(' ')).map(line).collect::<Vec<_>>())
    }

    fn nodes(hosts: &str) -> LoggedNodes {
        list(hosts).0.into_iter().map(|(id, line)| (id, line.to_string())).collect()
    }

    /// Voters after a reconfig. Each file comes with the members that it overrules.
    fn view(hosts: &str, files: &[(&str, &[u64])]) -> MemberView {
        MemberView {
            voters: list(hosts).voters(),
            logged: nodes(hosts),
            published: list(hosts),
            files: (1..).zip(files.iter().map(|(hosts, _)| list(hosts))).collect(),
            edited: (1..).zip(files.iter().map(|(_, edited)| edited.iter().copied().collect())).collect(),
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
