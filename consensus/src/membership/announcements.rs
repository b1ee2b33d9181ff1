//! Collects the server lines in the members' configuration files.
//!
//! Operators change the membership by editing `zoo.cfg`. So each member *announces* its lines to
//! the leader, which acts once a majority has the same ones (`leader/reconfigure`). An observer may
//! be listed only in its own file, and then has no leader yet. Its announcement is a *request* to
//! be added.

use proto::MemberId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::server_list::ServerList;
use crate::runtime::watch_channel;

/// How long an observer's request stays valid. It is repeated several times in this period.
const REQUEST_LIFETIME: Duration = Duration::from_secs(3);

/// The configuration file of one member.
#[derive(Clone, Debug, Default)]
pub(crate) struct AnnouncedFile {
    pub(crate) lines: ServerList,
    /// The members for which it overrides the log, see [`file_edits`](super::file_edits).
    pub(crate) edited: BTreeSet<MemberId>,
}

/// The server lines of this member, and those that its peers have announced.
#[derive(Debug)]
pub(crate) struct Announcements {
    own: watch_channel::Sender<ServerList>,
    /// The lines of each follower, with the term in which it announced them.
    followers: Mutex<BTreeMap<MemberId, (u64, AnnouncedFile)>>,
    /// The address of each observer that has no leader and asks to be added, and when it asked.
    requests: Mutex<BTreeMap<MemberId, (Instant, String)>>,
    received: Notify,
}

impl Announcements {
    pub(crate) fn new(own: ServerList) -> Self {
        let (own, _) = watch_channel::channel(own);
        Self { own, followers: Mutex::default(), requests: Mutex::default(), received: Notify::new() }
    }

    /// The lines in this member's own file.
    pub(crate) fn own(&self) -> ServerList {
        self.watch_own().borrow().clone()
    }

    /// Watches these lines.
    pub(crate) fn watch_own(&self) -> watch_channel::Receiver<ServerList> {
        self.own.subscribe()
    }

    /// Records that this member's own file was edited.
    pub(crate) fn replace_own(&self, list: ServerList) {
        self.own.send_replace(list);
        self.received.notify_one();
    }

    /// Records the lines of a peer. `term` is set if the peer follows this member.
    pub(crate) fn record(&self, peer: MemberId, term: Option<u64>, file: AnnouncedFile) {
        if let Some(term) = term {
            self.followers.lock().insert(peer, (term, file));
        } else if let Some(address) = file.lines.address(peer)
            && file.lines.is_observer(peer)
        {
            let mut requests = self.requests.lock();
            requests.retain(|_, (at, _)| at.elapsed() < REQUEST_LIFETIME);
            requests.insert(peer, (Instant::now(), address));
        }
        self.received.notify_one();
    }

    /// The lines that followers have announced in this term. Older ones may have been edited since.
    pub(crate) fn of_followers(&self, term: u64) -> BTreeMap<MemberId, AnnouncedFile> {
        let followers = self.followers.lock();
        let current = followers.iter().filter(|(_, (announced_in, _))| *announced_in == term);
        current.map(|(id, (_, file))| (*id, file.clone())).collect()
    }

    /// The observers that ask to be added, with their addresses.
    pub(crate) fn observer_requests(&self) -> BTreeMap<MemberId, String> {
        let requests = self.requests.lock();
        let recent = requests.iter().filter(|(_, (at, _))| at.elapsed() < REQUEST_LIFETIME);
        recent.map(|(id, (_, address))| (*id, address.clone())).collect()
    }

    /// Drops the requests that these members have made before they were added and removed.
    pub(crate) fn forget_requests(&self, members: &BTreeSet<MemberId>) {
        self.requests.lock().retain(|id, _| !members.contains(id));
    }

    /// Waits for the next announcement.
    pub(crate) async fn wait(&self) {
        self.received.notified().await;
    }
}
