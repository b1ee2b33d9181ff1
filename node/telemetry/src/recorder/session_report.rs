//! Defines a session report: what this member knows about one session, and how complete that is.
//!
//! Ring buffers forget, so each list in a report comes with the range in which it is complete, such
//! as `events` with `events_since`. A *run* of a member lasts from its start to its stop. A
//! *return* is a client's attempt to resume its session after the end, which is recorded as a
//! *rejected attach*. When a session expires, a shortened report goes into the archive, which
//! survives a restart.
//!
//! Members send session reports to each other as JSON, and the archive stores them. New fields must
//! therefore have a default, and the default must not claim any knowledge.

use std::ops::Range;

use machine::Millis;
use proto::limits::PAGE_ROWS_MAX;
use proto::{MemberId, SessionId, ZnodePath};
use serde::{Deserialize, Serialize};

use super::connections::{ConnectionRecord, FailedWatch, Notice, RefusedConnection};
use super::moment::Moment;
use super::series::MemberEvent;
use super::sessions::{SessionEvent, WatchRequest};

/// What one run of a member knows about a session.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionReport {
    /// Identifies the run of the member's process.
    pub boot: u64,
    /// The earlier runs whose connections and notices of this session are part of the report.
    pub earlier_boots: Vec<u64>,
    /// The last command that the member had applied. An archived report may lack it.
    pub applied: Option<Moment>,
    /// Whether the recorder is off, so that not even the open connections are known.
    pub is_off: bool,

    /// The opening, the reconnects and the end of the session.
    pub events: Vec<SessionEvent>,
    /// `events` is complete from this moment up to `applied`.
    pub events_since: Option<Moment>,
    /// Whether `events` would include any attempt to resume the session after it ended.
    pub knows_returns: bool,

    /// The watches that the session has set and removed.
    pub watch_requests: Vec<WatchRequest>,
    /// `watch_requests` is complete after this moment, up to `applied`.
    pub watches_since: Option<Moment>,

    /// The last read of the queried path that failed to set a watch.
    pub failed_watch: Option<FailedWatch>,

    /// The session's connections to this member.
    pub connections: Vec<ConnectionRecord>,
    /// `connections` has every connection of these runs that ended after this time. `None` means
    /// that it has all of them.
    pub connections_since: Option<Millis>,

    /// The incidents that this member has recorded for the session.
    pub notices: Vec<Notice>,
    /// `notices` is complete for these runs after this time.
    pub notices_since: Option<Millis>,

    /// The last connections from the session's address that were refused before the session ended.
    pub refused: Vec<RefusedConnection>,
    /// `refused` has the last refusals between this time and the end of the session.
    pub refused_since: Option<Millis>,

    /// The member's start, and its stalls and last leader change before the session ended.
    pub outages: Vec<MemberEvent>,
    /// `outages` is complete for this run within this range.
    pub outages_during: Range<Millis>,

    /// On the leader: milliseconds until the session expires if its client stays silent.
    pub expires_in: Option<Millis>,
    /// On the leader: the members that do not respond, each with the time at which it stopped.
    pub silent_members: Vec<(MemberId, Millis)>,
    /// The reports in the archive, mostly from earlier runs.
    pub archived: Vec<SessionReport>,
}

impl SessionReport {
    /// Whether the connections and the notices of this run of the member are part of the report.
    pub fn covers_run(&self, boot: u64) -> bool {
        self.boot == boot || self.earlier_boots.contains(&boot)
    }
}

/// When, and in which run of the member, a report is made.
#[derive(Clone, Copy, Debug)]
pub struct ReportContext {
    /// The run of the member's process.
    pub boot: u64,
    /// The last applied command.
    pub applied: Moment,
    /// The member's clock.
    pub now: Millis,
}

/// What a report is about.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportRequest {
    /// The sessions, each of which gets a report.
    pub sessions: Vec<SessionId>,
    /// Only the watch requests at this path and its ancestors are reported.
    pub path: Option<ZnodePath>,
    /// The most watch requests, notices and events per connection in one report.
    pub records_max: usize,
}

impl ReportRequest {
    /// A request for as many records as a report can have.
    pub const fn new(sessions: Vec<SessionId>, path: Option<ZnodePath>) -> Self {
        Self { sessions, path, records_max: PAGE_ROWS_MAX }
    }
}
