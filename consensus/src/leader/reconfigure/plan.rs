//! Decides the next step from the current membership towards the one in the configuration files.
//!
//! The log alone decides which members vote. Server lines are only a request, which takes effect
//! once a majority of the current voters and a majority of the new voters have them. So one wrong
//! file changes nothing, and files that nobody updated cannot revert a change.
//!
//! The steps come in this order, and each is committed before the next one is planned:
//!
//! 1. Add new members as *learners*, which receive the log but do not vote.
//! 2. Remove the learners that the files do not list, unless they ask to be observers.
//! 3. Replace the voters, once the new ones are in sync. The former voters become learners.
//! 4. *Publish* the new list in `/zookeeper/config`, where clients read it.
//!
//! After the first `reconfig` request, the log overrules the files. They can then only change
//! addresses, and add observers that are not published.

use std::collections::{BTreeMap, BTreeSet};

use proto::MemberId;
use proto::server_line::ServerLine;
use proto::server_list::ServerList;

use crate::membership::change_obstacle::ChangeObstacle;
use crate::membership::logged_nodes::LoggedNodes;

/// The leader's view of the members.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberView {
    pub(super) voters: BTreeSet<MemberId>,
    /// The members without a vote: observers, and future or former voters.
    pub(super) learners: BTreeSet<MemberId>,
    pub(super) in_sync: BTreeSet<MemberId>,
    /// Whether a `reconfig` has written server lines to the log.
    pub(super) is_reconfigured: bool,
    /// The members that have been silent for longer than `syncLimit`.
    pub(super) gone: BTreeSet<MemberId>,
    /// The server lines of each member that has announced them, and those of the leader.
    pub(super) files: BTreeMap<MemberId, ServerList>,
    /// The members for which each of these files overrules the log.
    pub(super) edited: BTreeMap<MemberId, BTreeSet<MemberId>>,
    /// The address or the server line that the log has for each member.
    pub(super) logged: LoggedNodes,
    /// Observers that ask to be added, with their addresses.
    pub(super) requests: BTreeMap<MemberId, String>,
    /// The list in `/zookeeper/config`.
    pub(super) published: ServerList,
}

/// One change, after which the leader plans again. A new leader needs no other state to continue.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Add these members without a vote, each with its `host:port`.
    AddLearners(BTreeMap<MemberId, String>),
    /// Make exactly these members the voters.
    ReplaceVoters(BTreeSet<MemberId>),
    /// Remove these members, which have no vote.
    RemoveLearners(BTreeSet<MemberId>),
    /// Write new addresses or server lines of these members to the log.
    SetAddresses(LoggedNodes),
    /// Write this list to `/zookeeper/config`.
    Publish(ServerList),
}

impl MemberView {
    /// The next step; `None` if nothing is requested.
    pub(super) fn next_step(&self) -> Result<Option<Step>, ChangeObstacle> {
        if let Some(step) = self.next_address_step() {
            return Ok(Some(step));
        }

        // The list of members on which a majority of the current voters agrees.
        let agreed = self.files.values().find(|list| self.has_majority(&self.voters, list));
        let wanted = agreed.filter(|_| !self.is_reconfigured);

        // New members join as learners, so that they catch up before a quorum depends on them.
        let listed = wanted.iter().flat_map(|list| list.0.keys());
        let listed = listed.filter_map(|id| Some((*id, self.address(*id, wanted?)?)));
        let mut added: BTreeMap<MemberId, String> = self.requests.clone().into_iter().chain(listed).collect();
        added.retain(|id, _| !self.voters.contains(id) && !self.learners.contains(id));
        if !added.is_empty() {
            return Ok(Some(Step::AddLearners(added)));
        }

        let members = if self.is_reconfigured { Some(&self.published) } else { wanted };
        let is_unlisted = |id: &MemberId| members.is_some_and(|members| !members.contains(*id));
        let mut removed = self.learners.clone();
        removed.retain(|id| is_unlisted(id) && !self.may_be_observer(*id));
        if !removed.is_empty() {
            return Ok(Some(Step::RemoveLearners(removed)));
        }

        if let Some(wanted) = wanted {
            if wanted.voters() != self.voters {
                self.check_new_voters(wanted)?;
                return Ok(Some(Step::ReplaceVoters(wanted.voters())));
            }
            let list =
                ServerList(wanted.0.keys().map(|id| (*id, self.line_to_publish(*id, wanted))).collect());
            if list != self.published {
                return Ok(Some(Step::Publish(list)));
            }
        }
        self.ignored_request().map_or(Ok(None), Err)
    }

    fn check_new_voters(&self, wanted: &ServerList) -> Result<(), ChangeObstacle> {
        let voters = wanted.voters();
        let (old, new): (Vec<_>, Vec<_>) =
            voters.difference(&self.in_sync).partition(|id| self.voters.contains(id));

        if voters.len() < 2 {
            Err(ChangeObstacle::TooFewVoters)
        } else if !new.is_empty() {
            Err(ChangeObstacle::NewVotersNotInSync(new))
        } else if 2 * old.len() >= voters.len() {
            Err(ChangeObstacle::VotersNotInSync(old))
        } else if !self.has_majority(&voters, wanted) {
            Err(self.files_differ(&(&voters | &self.voters)))
        } else {
            Ok(())
        }
    }

    /// What some file requests in vain, if no step is due.
    fn ignored_request(&self) -> Option<ChangeObstacle> {
        // A request from an observer that was just added is still on record.
        if let Some((id, address)) = self.requests.iter().find(|(id, address)| {
            self.in_sync.contains(id)
                && self.files.get(id).is_some_and(|own| own.address(**id).as_ref() != Some(address))
        }) {
            return Some(ChangeObstacle::IdTaken(*id, address.clone()));
        }

        let mut files = self.voters.iter().filter_map(|id| self.files.get(id));
        let differing = files.find(|file| !file.has_same_members(&self.published))?;
        Some(match self.is_reconfigured {
            true => ChangeObstacle::Reconfigured(differing.to_string()),
            false => self.files_differ(&self.voters),
        })
    }

    fn files_differ(&self, members: &BTreeSet<MemberId>) -> ChangeObstacle {
        let files = members.iter().filter_map(|id| Some(format!("member {id} has {}", self.files.get(id)?)));
        ChangeObstacle::FilesDiffer(Vec::from_iter(files).join("; "))
    }

    /// Whether a majority of these voters has files with the same members as `list`.
    fn has_majority(&self, voters: &BTreeSet<MemberId>, list: &ServerList) -> bool {
        let files = voters.iter().filter_map(|id| self.files.get(id));
        2 * files.filter(|file| file.has_same_members(list)).count() > voters.len()
    }

    /// Whether a learner stays as an observer that is listed only in its own file. Such an observer
    /// is not published, and may not have reached a new leader yet.
    fn may_be_observer(&self, id: MemberId) -> bool {
        let follows_as_observer = match self.files.get(&id) {
            Some(own_file) => own_file.is_observer(id),
            None => !self.published.contains(id),
        };
        self.requests.contains_key(&id) || (follows_as_observer && !self.gone.contains(&id))
    }

    /// The files that have the wanted members.
    fn files_like<'a>(&'a self, wanted: &'a ServerList) -> impl Iterator<Item = &'a ServerList> {
        self.files.values().filter(|file| file.has_same_members(wanted))
    }

    /// A member's address that is not a wildcard. In containers, members often list themselves as
    /// `0.0.0.0`.
    fn address(&self, id: MemberId, wanted: &ServerList) -> Option<String> {
        self.files_like(wanted).find_map(|file| file.address(id))
    }

    /// The line that most files have, avoiding wildcards. The published one wins a tie, so that the
    /// list does not change with each leader if the members know each other by different names.
    fn line_to_publish(&self, id: MemberId, wanted: &ServerList) -> ServerLine {
        let published = self.published.0.get(&id).filter(|line| line.observer == wanted.is_observer(id));
        let lines = || self.files_like(wanted).map(|file| &file.0[&id]);
        let support = |line: &&ServerLine| {
            (!line.address().is_wildcard(), lines().filter(|other| other == line).count())
        };
        // `max_by_key` returns the last of several equal elements.
        lines().chain(published).max_by_key(support).unwrap_or(&wanted.0[&id]).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::raft::types::member_ids;

    /// Parses `1 2 3o`, where `o` marks an observer.
    fn list(members: &str) -> ServerList {
        let line = |member: &str| match member.strip_suffix('o') {
            Some(id) => format!("server.{id}=zoo{id}:1:2:observer"),
            None => format!("server.{member}=zoo{member}:1:2"),
        };
        ServerList::parse(&members.split(' ').map(line).collect::<Vec<_>>())
    }

    /// These members, all in sync. `files` are those of the members 1, 2 and so on.
    fn view(members: &str, files: &[&str]) -> MemberView {
        let published = list(members);
        let all: BTreeSet<MemberId> = published.0.keys().copied().collect();
        let voters = published.voters();
        let files = (1..).map(MemberId::new).zip(files.iter().map(|file| list(file))).collect();

        MemberView {
            learners: &all - &voters,
            voters,
            in_sync: all,
            files,
            published,
            ..MemberView::default()
        }
    }

    fn files_differ(files: &str) -> Result<Option<Step>, ChangeObstacle> {
        Err(ChangeObstacle::FilesDiffer(files.to_owned()))
    }

    #[test]
    fn minority_of_files_changes_nothing_and_is_reported() {
        assert_eq!(view("1 2 3", &["1 2 3", "1 2 3"]).next_step(), Ok(None));
        let differing = files_differ("member 1 has 1,2,4; member 2 has 1,2,3");
        assert_eq!(view("1 2 3", &["1 2 4", "1 2 3"]).next_step(), differing);
        assert_eq!(
            view("1 2 3 4 5", &["1 2", "1 2"]).next_step(),
            files_differ("member 1 has 1,2; member 2 has 1,2")
        );
    }

    #[test]
    fn mistyped_member_is_forgotten_while_the_right_one_catches_up() {
        let mut view = view("1 2 3 4o 9o", &["1 2 3 4"; 3]);
        view.published = list("1 2 3");
        view.in_sync = member_ids(1..=3);
        view.gone = member_ids([4, 9]);
        assert_eq!(view.next_step(), Ok(Some(Step::RemoveLearners(member_ids([9])))));
    }

    #[test]
    fn new_voters_are_learners_until_they_are_in_sync_and_agree() {
        let five = "1 2 3 4 5";
        let added = BTreeMap::from([
            (MemberId::new(4), "zoo4:1".to_owned()),
            (MemberId::new(5), "zoo5:1".to_owned()),
        ]);

        assert_eq!(view("1 2 3", &[five, five]).next_step(), Ok(Some(Step::AddLearners(added))));
        let differing = files_differ("member 1 has 1,2,3,4,5; member 2 has 1,2,3,4,5");
        assert_eq!(view("1 2 3 4o 5o", &[five, five]).next_step(), differing);

        let mut ready = view("1 2 3 4o 5o", &[five, five, "1 2 3", five]);
        assert_eq!(ready.next_step(), Ok(Some(Step::ReplaceVoters(member_ids(1..=5)))));

        ready.in_sync.remove(&MemberId::new(5));
        assert_eq!(ready.next_step(), Err(ChangeObstacle::NewVotersNotInSync(vec![MemberId::new(5)])));
    }

    #[test]
    fn ensemble_does_not_shrink_to_one_voter() {
        assert_eq!(view("1 2", &["1 2o", "1 2o"]).next_step(), Err(ChangeObstacle::TooFewVoters));
    }

    #[test]
    fn observer_that_only_its_own_file_names_stays_until_it_is_gone() {
        let removed = Ok(Some(Step::RemoveLearners(member_ids([3]))));
        let mut view = view("1 2 3o", &["1 2", "1 2"]);
        assert_eq!(view.next_step(), removed, "it was taken from the files");

        view.published = list("1 2");
        assert_eq!(view.next_step(), Ok(None), "it has not reached this leader yet");

        view.files.insert(MemberId::new(3), list("1 2 3"));
        assert_eq!(view.next_step(), removed, "it is a former voter");

        view.files.insert(MemberId::new(3), list("1 2 3o"));
        for is_reconfigured in [false, true] {
            let mut view = MemberView { is_reconfigured, ..view.clone() };
            assert_eq!(view.next_step(), Ok(None));
            view.gone.insert(MemberId::new(3));
            assert_eq!(view.next_step(), removed);
        }
    }

    #[test]
    fn published_list_has_no_wildcard() {
        let mut view = MemberView { published: list("1 2 3"), ..view("1 2", &["1 2", "1 2"]) };
        view.files
            .insert(MemberId::new(1), ServerList::parse(&["server.1=0.0.0.0:1:2", "server.2=zoo2:1:2"]));
        assert_eq!(view.next_step(), Ok(Some(Step::Publish(list("1 2")))));
    }

    #[test]
    fn published_list_follows_the_names_in_most_files() {
        let renamed = |own: u64| {
            let host = |id| if id == own { "0.0.0.0".to_owned() } else { format!("new{id}") };
            ServerList::parse(&[1, 2, 3].map(|id| format!("server.{id}={}:1:2", host(id))))
        };

        let mut view = view("1 2 3", &["1 2 3"; 3]);
        view.files.insert(MemberId::new(1), renamed(1));
        assert_eq!(view.next_step(), Ok(None));

        view.files.extend([(MemberId::new(2), renamed(2)), (MemberId::new(3), renamed(3))]);
        assert_eq!(view.next_step(), Ok(Some(Step::Publish(renamed(0)))));

        view.published = renamed(0);
        view.files.remove(&MemberId::new(3));
        assert_eq!(view.next_step(), Ok(None));
    }
}
