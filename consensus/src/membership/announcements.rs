//! Collects the server lines with which the members were started.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::server_list::ServerList;

/// How long the request of an observer counts. It is repeated several times within this time.
const REQUEST_LIFETIME: Duration = Duration::from_secs(3);

/// The server lines of this member, and those that its peers have announced.
#[derive(Debug)]
pub(crate) struct Announcements {
    /// The lines in this member's own file.
    pub(crate) own: ServerList,
    /// The lines of each follower, with the term in which it announced them.
    followers: Mutex<BTreeMap<u64, (u64, ServerList)>>,
    /// The address of each observer that has no leader and asks to be added.
    requests: Mutex<BTreeMap<u64, (Instant, String)>>,
    received: Notify,
}

impl Announcements {
    pub(crate) fn new(own: ServerList) -> Self {
        Self { own, followers: Mutex::default(), requests: Mutex::default(), received: Notify::new() }
    }

    /// Records the lines of a peer. `term` is the one in which it follows this member, if it does.
    pub(crate) fn record(&self, peer: u64, term: Option<u64>, list: ServerList) {
        if let Some(term) = term {
            self.followers.lock().insert(peer, (term, list));
        } else if let Some(address) = list.address(peer).filter(|_| list.is_observer(peer)) {
            let mut requests = self.requests.lock();
            requests.retain(|_, (at, _)| at.elapsed() < REQUEST_LIFETIME);
            requests.insert(peer, (Instant::now(), address));
        }
        self.received.notify_one();
    }

    /// The lines that followers have announced in this term. Older ones may have been edited since.
    pub(crate) fn of_followers(&self, term: u64) -> BTreeMap<u64, ServerList> {
        let followers = self.followers.lock();
        let current = followers.iter().filter(|(_, (announced_in, _))| *announced_in == term);
        current.map(|(id, (_, list))| (*id, list.clone())).collect()
    }

    /// The observers that ask to be added, with their addresses.
    pub(crate) fn observer_requests(&self) -> BTreeMap<u64, String> {
        let requests = self.requests.lock();
        let recent = requests.iter().filter(|(_, (at, _))| at.elapsed() < REQUEST_LIFETIME);
        recent.map(|(id, (_, address))| (*id, address.clone())).collect()
    }

    /// Waits for the next announcement.
    pub(crate) async fn wait(&self) {
        self.received.notified().await;
    }
}
