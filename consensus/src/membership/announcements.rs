//! Collects the server lines in the members' configuration files.
//!
//! Operators change the membership by editing `zoo.cfg`. So each member *announces* its lines to
//! the leader, which acts once a majority has the same ones (`leader/reconfigure`). An observer may
//! be listed only in its own file, and then has no leader yet. Its announcement is a *request* to
//! be added.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use proto::peer::Announcement;
use proto::server_list::ServerList;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::change_obstacle::ChangeObstacle;

/// What the members have announced to this one.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    /// The newest announcement of each follower, and of this member while it leads.
    followers: Mutex<BTreeMap<MemberId, Announcement>>,
    /// The address of each observer that has no leader and asks to be added, and when it asked.
    requests: Mutex<BTreeMap<MemberId, (Instant, String)>>,
    /// What this member's last plan as the leader has found.
    pub(crate) obstacle: Mutex<Option<ChangeObstacle>>,
    pub(crate) received: Notify,
}

impl Announcements {
    /// Records an announcement.
    pub(crate) fn record(&self, member: MemberId, announcement: Announcement) {
        let lines = ServerList::parse(&announcement.lines);
        if announcement.term.is_some() {
            self.followers.lock().insert(member, announcement);
        } else if let Some(address) = lines.address(member).filter(|_| lines.is_observer(member)) {
            self.requests.lock().insert(member, (Instant::now(), address));
        }
        self.received.notify_one();
    }

    /// The announcements of this term. Older lines may have been edited since.
    pub(crate) fn of_term(&self, term: u64) -> BTreeMap<MemberId, Announcement> {
        let mut current = self.followers.lock().clone();
        current.retain(|_, announcement| announcement.term == Some(term));
        current
    }

    /// The observers that have asked to be added within this period, with their addresses.
    pub(crate) fn observer_requests(&self, period: Duration) -> BTreeMap<MemberId, String> {
        let mut requests = self.requests.lock();
        requests.retain(|_, (at, _)| at.elapsed() < period);
        requests.iter().map(|(id, (_, address))| (*id, address.clone())).collect()
    }

    /// Drops the requests that these members have made before they were added and removed.
    pub(crate) fn forget_requests(&self, members: &BTreeSet<MemberId>) {
        self.requests.lock().retain(|id, _| !members.contains(id));
    }
}
