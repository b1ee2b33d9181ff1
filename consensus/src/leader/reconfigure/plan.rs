//! Decides the next step from the current membership towards the one in the configuration files.
//!
//! The log alone decides which members vote. Server lines are only a request, which takes effect
//! once a majority of the current voters and a majority of the new voters have them. So one wrong
//! file changes nothing, and files that nobody updated cannot revert a change.
//!
//! The steps come in this order, and each is committed before the next one is planned:
//!
//! 1. Add new members as *learners*, which receive the log but do not vote.
//! 2. Replace the voters, once the new ones are in sync.
//! 3. Remove the learners that the files do not list.
//! 4. *Publish* the new list in `/zookeeper/config`, where clients read it.

use proto::MemberId;
use std::collections::{BTreeMap, BTreeSet};

use proto::server_line::ServerLine;

use crate::membership::logged_nodes::LoggedNodes;
use crate::membership::server_list::ServerList;

/// The leader's view of the members.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberView {
    pub(super) voters: BTreeSet<MemberId>,
    /// The members without a vote: observers, and future or former voters.
    pub(super) learners: BTreeSet<MemberId>,
    pub(super) in_sync: BTreeSet<MemberId>,
    /// Learners that have not answered for so long that they are presumed gone.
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

/// Why the voters are not replaced, although a majority of them has other server lines.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("an ensemble keeps at least two voters")]
    TooFewVoters,
    #[error("the new voters {0:?} are not in sync")]
    NotInSync(Vec<MemberId>),
    #[error("a majority of the new voters does not have the same server lines yet")]
    NewVotersDisagree,
}

impl MemberView {
    /// The next step; `None` if nothing is requested.
    pub(super) fn next_step(&self) -> Result<Option<Step>, Obstacle> {
        // The list of members on which a majority of the current voters agrees.
        let wanted = self.files.values().find(|list| self.has_majority(&self.voters, list));

        // New members join as learners, so that they catch up before a quorum depends on them.
        let listed = wanted.iter().flat_map(|list| list.0.keys());
        let listed = listed.filter_map(|id| Some((*id, self.address(*id, wanted?)?)));
        let mut added: BTreeMap<MemberId, String> = self.requests.clone().into_iter().chain(listed).collect();
        added.retain(|id, _| !self.voters.contains(id) && !self.learners.contains(id));
        if !added.is_empty() {
            return Ok(Some(Step::AddLearners(added)));
        }

        let Some(wanted) = wanted else { return Ok(None) };
        if wanted.voters() != self.voters {
            self.check_new_voters(wanted)?;
            return Ok(Some(Step::ReplaceVoters(wanted.voters())));
        }

        let unlisted = self.learners.iter().copied().filter(|id| !wanted.contains(*id));
        let removed: BTreeSet<MemberId> = unlisted.filter(|id| !self.may_be_observer(*id)).collect();
        if !removed.is_empty() {
            return Ok(Some(Step::RemoveLearners(removed)));
        }

        let list = ServerList(wanted.0.keys().map(|id| (*id, self.line_to_publish(*id, wanted))).collect());
        Ok((list != self.published).then_some(Step::Publish(list)))
    }

    /// The next step after the first `reconfig`, when only unpublished observers are added or
    /// removed.
    pub(super) fn next_observer_step(&self) -> Option<Step> {
        let mut added = self.requests.clone();
        added.retain(|id, _| !self.voters.contains(id) && !self.learners.contains(id));
        if !added.is_empty() {
            return Some(Step::AddLearners(added));
        }

        let unlisted = self.learners.iter().copied().filter(|id| !self.published.contains(*id));
        let removed: BTreeSet<MemberId> = unlisted.filter(|id| !self.may_be_observer(*id)).collect();
        (!removed.is_empty()).then_some(Step::RemoveLearners(removed))
    }

    fn check_new_voters(&self, wanted: &ServerList) -> Result<(), Obstacle> {
        let voters = wanted.voters();
        if voters.len() < 2 {
            return Err(Obstacle::TooFewVoters);
        }

        let lagging: Vec<MemberId> = voters.difference(&self.in_sync).copied().collect();
        let lacks_majority = 2 * lagging.len() >= voters.len();
        let is_new_voter_lagging = lagging.iter().any(|id| !self.voters.contains(id));
        if lacks_majority || is_new_voter_lagging {
            return Err(Obstacle::NotInSync(lagging));
        }

        if self.has_majority(&voters, wanted) { Ok(()) } else { Err(Obstacle::NewVotersDisagree) }
    }

    /// Whether a majority of these voters has files with the same members as `list`.
    fn has_majority(&self, voters: &BTreeSet<MemberId>, list: &ServerList) -> bool {
        let files = voters.iter().filter_map(|id| self.files.get(id));
        2 * files.filter(|file| file.has_same_members(list)).count() > voters.len()
    }

    /// Whether a learner stays as an observer that is listed only in its own file. Such an observer
    /// is not published, and may not have reached a new leader yet.
    fn may_be_observer(&self, id: MemberId) -> bool {
        if self.requests.contains_key(&id) {
            return true;
        }
        if self.gone.contains(&id) {
            return false;
        }

        match self.files.get(&id) {
            Some(own_file) => own_file.is_observer(id),
            None => !self.published.contains(id),
        }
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
    use crate::raft::types::member_ids;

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

    #[test]
    fn minority_of_files_changes_nothing() {
        assert_eq!(view("1 2 3", &["1 2 3 4 5", "1 2 3", "1 2 3"]).next_step(), Ok(None));
        assert_eq!(view("1 2 3", &["1 2", "1 2 4", "1 2 3"]).next_step(), Ok(None));
        assert_eq!(view("1 2 3 4 5", &["1 2", "1 2"]).next_step(), Ok(None));
    }

    #[test]
    fn new_voters_are_learners_until_they_are_in_sync_and_agree() {
        let five = "1 2 3 4 5";
        let added = BTreeMap::from([
            (MemberId::new(4), "zoo4:1".to_owned()),
            (MemberId::new(5), "zoo5:1".to_owned()),
        ]);

        assert_eq!(view("1 2 3", &[five, five]).next_step(), Ok(Some(Step::AddLearners(added))));
        assert_eq!(view("1 2 3 4o 5o", &[five, five]).next_step(), Err(Obstacle::NewVotersDisagree));

        let mut ready = view("1 2 3 4o 5o", &[five, five, "1 2 3", five]);
        assert_eq!(ready.next_step(), Ok(Some(Step::ReplaceVoters(member_ids(1..=5)))));

        ready.in_sync.remove(&MemberId::new(5));
        assert_eq!(ready.next_step(), Err(Obstacle::NotInSync(vec![MemberId::new(5)])));
    }

    #[test]
    fn ensemble_does_not_shrink_to_one_voter() {
        assert_eq!(view("1 2", &["1 2o", "1 2o"]).next_step(), Err(Obstacle::TooFewVoters));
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
        assert_eq!((view.next_step(), view.next_observer_step()), (Ok(None), None));

        view.gone.insert(MemberId::new(3));
        assert_eq!(Ok(view.next_observer_step()), removed);
        assert_eq!(view.next_step(), removed);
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
