//! Answers `corral sessions`, and finds the open connections of sessions across all members.
//!
//! The replicated state lists the live sessions, but only a session's own member knows whether its
//! client is connected. [`OpenConnections`] asks all members for that. Ended sessions come from the
//! members' records instead.
use std::collections::BTreeSet;

use machine::{Machine, Millis};
use node_core::context::ServerContext;
use node_telemetry::recorder::connections::ConnectionRecord;
use node_telemetry::recorder::session_report::ReportRequest;
use node_telemetry::recorder::sessions::SessionEvent;
use proto::limits::{ENDING_ITEMS_MAX, PAGE_ROWS_MAX};
use proto::{MemberId, SessionId, ZnodePath};
use serde::{Deserialize, Serialize};

use super::timeline::Timeline;
use super::{ended, verdict};
use crate::access::readable_stat;
use crate::answer::{Answer, Block, Cell, Form, Link, Tone};
use crate::inquiry::{Inquiry, Viewer};
use crate::parameters::{Parameters, Rejection, client_address, session_id};
use crate::question::{EndFilter, Question};

/// The most ephemeral znodes to try as a session's label, because the replica is locked meanwhile.
const LABEL_CANDIDATES_MAX: usize = 16;

/// A selection of open connections, and the time until their sessions expire.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OpenConnections {
    /// The connection records, without their events.
    connections: Vec<ConnectionRecord>,
    /// The milliseconds until each session expires. Only the leader knows them.
    deadlines: Vec<(SessionId, Millis)>,
    /// Whether the member's recorder is off, so that it cannot list its connections.
    is_off: bool,
    /// The members whose open connections are all known.
    #[serde(skip)]
    members: BTreeSet<MemberId>,
}

impl OpenConnections {
    /// This member's connections of the given sessions, or of users whose name contains `user`.
    pub(crate) fn of(context: &ServerContext, sessions: &[SessionId], user: Option<&str>) -> Self {
        let sessions = BTreeSet::from_iter(sessions);
        let is_wanted = |record: &ConnectionRecord| {
            user.map_or(sessions.contains(&record.session), |user| record.users.contains(user))
        };
        let mut connections = context.stats.open_records(is_wanted, PAGE_ROWS_MAX);
        connections.iter_mut().for_each(|connection| connection.events.clear());

        let deadlines = context.consensus.session_deadlines().unwrap_or_default().into_iter();
        let deadlines = deadlines
            .filter(|(_, id)| sessions.contains(id))
            .map(|(left, id)| (id, left.as_millis() as Millis));

        Self {
            connections,
            deadlines: deadlines.collect(),
            is_off: !context.recorder.is_on(),
            ..Self::default()
        }
    }

    /// Like [`Self::of`], but from all members.
    pub(crate) fn gather(inquiry: &mut Inquiry<'_>, sessions: Vec<SessionId>, user: Option<&str>) -> Self {
        let mut all = Self::default();
        for (member, open) in
            inquiry.gather::<Self>(&Question::Connections { sessions, user: user.map(str::to_owned) })
        {
            let is_complete = !open.is_off && open.connections.len() < PAGE_ROWS_MAX;
            if is_complete {
                all.members.insert(member);
            }
            inquiry.is_partial |= user.is_some() && open.connections.len() == PAGE_ROWS_MAX;
            all.connections.extend(open.connections);
            all.deadlines.extend(open.deadlines);
        }

        all.connections.sort_by_key(|record| (record.session, std::cmp::Reverse(record.attachment)));
        all
    }

    /// The newest open connection of a session.
    pub(crate) fn of_session(&self, id: SessionId) -> Option<&ConnectionRecord> {
        self.connections
            .get(self.connections.partition_point(|record| record.session < id))
            .filter(|record| record.session == id)
    }

    /// Whether a session attached to `member` has an open connection; `None` if that member's
    /// connections are not fully known.
    pub(crate) fn is_connected(&self, id: SessionId, member: MemberId) -> Option<bool> {
        if self.of_session(id).is_some() {
            return Some(true);
        }
        self.members.contains(&member).then_some(false)
    }

    /// Milliseconds until a session expires if its client stays silent.
    pub(crate) fn expires_in(&self, id: SessionId) -> Option<Millis> {
        self.deadlines.iter().find(|(other, _)| *other == id).map(|(_, left)| *left)
    }
}

/// Answers `corral sessions`.
pub(crate) fn list(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Answer, Rejection> {
    let address = parameters.get("address").map(client_address).transpose()?;
    let member = parameters.number("member", 0..=i64::MAX)?.map(|id| MemberId::new(id.cast_unsigned()));
    let only_expiries = parameters.flag("expired")?;
    let is_ended = only_expiries || parameters.flag("ended")?;
    let limit = parameters.limit()?;

    let mut answer = Answer::new("Sessions", &["sessions"]);
    for name in ["address", "member", "user"] {
        answer.command.extend(
            parameters.get(name).into_iter().flat_map(|value| [format!("--{name}"), value.to_owned()]),
        );
    }
    answer.command.extend(is_ended.then(|| if only_expiries { "--expired" } else { "--ended" }.to_owned()));

    let (controls, link) = controls(parameters, is_ended, only_expiries);
    answer.controls = controls;

    if is_ended {
        if parameters.get("user").is_some() {
            return Err(Rejection::invalid("Ended sessions cannot be filtered by user: use their address."));
        }

        let before = parameters.zxid("after")?;
        let filter =
            EndFilter { address, member, before, only_expiries, count: limit + 1, ..EndFilter::default() };
        let ends = ended::gather(inquiry, &filter);
        answer.next = (ends.len() > limit).then(|| link.with("after", ends[limit - 1].at.zxid));

        add_ended_table(inquiry, &mut answer, "sessions", &ends[..ends.len().min(limit)]);
        return Ok(answer);
    }

    // Live sessions.
    let matches = |session_address: &str, session_member| {
        address.as_deref().is_none_or(|wanted| wanted == session_address)
            && member.is_none_or(|wanted| wanted == session_member)
    };

    let after = parameters.get("after").map(session_id).transpose()?;
    let of_user = parameters.get("user").map(|user| OpenConnections::gather(inquiry, Vec::new(), Some(user)));

    let mut ids: Vec<_> = inquiry.read(|machine| {
        machine
            .sessions()
            .filter(|session| matches(&session.address, session.connection.member))
            .map(|session| session.id)
            .collect()
    });
    ids.retain(|id| Some(*id) > after && of_user.as_ref().is_none_or(|open| open.of_session(*id).is_some()));
    ids.sort_unstable();
    answer.next = (ids.len() > limit).then(|| link.with("after", ids[limit - 1]));
    ids.truncate(limit);

    add_live_table(inquiry, &mut answer, &ids);
    Ok(answer)
}

/// Returns a choice between live, ended and expired sessions with a filter form, and the link to
/// the present list.
fn controls(parameters: &Parameters, is_ended: bool, only_expiries: bool) -> (Vec<Block>, Link) {
    let of_kind = |link: Link, ended: bool, expired: bool| {
        // Ended sessions cannot be filtered by user.
        let link = if ended { link } else { link.keeping(parameters, &["user"]) };
        if expired { link.with("expired", true) } else { link.with("ended", ended) }
    };
    let filtered = Link::to("sessions").keeping(parameters, &["address", "member"]);
    let kinds = [("Live", false, false), ("Ended", true, false), ("Expired", true, true)]
        .map(|(name, ended, expired)| (name.to_owned(), of_kind(filtered.clone(), ended, expired)));
    let link = of_kind(filtered, is_ended, only_expiries);

    let field = |name, label| (name, label, parameters.get(name).unwrap_or_default().to_owned());
    let mut fields = vec![field("address", "Address"), field("member", "Member")];
    fields.extend((!is_ended).then(|| field("user", "User")));
    let filter = Form {
        method: "GET",
        target: Link::to("sessions").keeping(parameters, &["ended", "expired"]),
        fields,
        button: "Filter".to_owned(),
    };
    (vec![Block::Choices(kinds.into(), link.clone()), Block::Form(filter)], link)
}

/// Adds the table of ended sessions.
pub(crate) fn add_ended_table(
    inquiry: &mut Inquiry<'_>,
    answer: &mut Answer,
    name: &'static str,
    ends: &[SessionEvent],
) {
    let request = ReportRequest {
        records_max: 4,
        ..ReportRequest::new(ends.iter().map(|end| end.session).collect(), None)
    };
    let timelines = Timeline::gather_all(inquiry, &request);
    let ends = ends.iter().filter_map(|event| Some((event.at, event.session, event.end()?)));
    let rows = ends.zip(&timelines).map(|((at, id, end), timeline)| {
        let cause = if end.is_expiry { Cell::text(verdict::judge(timeline).name()) } else { Cell::Empty };
        let state = if end.is_expiry {
            Cell::State("expired", Tone::Warning)
        } else {
            Cell::State("closed", Tone::Neutral)
        };
        let [member, watches, ephemerals] =
            [end.member.get() as usize, end.watches, end.ephemerals].map(Cell::count);
        vec![
            Cell::Session(id),
            state,
            Cell::Time(at.time),
            Cell::Address(end.address.clone()),
            member,
            watches,
            ephemerals,
            cause,
            Cell::text(timeline.users()),
            inquiry.read(|machine| label(machine, inquiry.viewer, end.first_ephemerals.iter())),
        ]
    });

    let columns = [
        "session",
        "state",
        "time",
        "address",
        "member",
        "watches",
        "ephemerals",
        "cause",
        "user",
        "ephemeral_path",
    ];
    answer.add_table(name, &columns, rows.collect());
}

/// Adds the table of these live sessions.
pub(crate) fn add_live_table(inquiry: &mut Inquiry<'_>, answer: &mut Answer, ids: &[SessionId]) {
    let open = OpenConnections::gather(inquiry, ids.to_vec(), None);
    let row = |machine: &Machine, live: &machine::Session| {
        let connection = open.of_session(live.id);
        let member = live.connection.member;
        let state = match open.is_connected(live.id, member) {
            Some(true) if inquiry.is_current => Cell::State("connected", Tone::Good),
            Some(false) if inquiry.is_current => Cell::State("disconnected", Tone::Warning),
            _ => Cell::State("unknown", Tone::Neutral),
        };

        let [watches, ephemerals] = item_counts(machine, live.id);
        vec![
            Cell::Session(live.id),
            state,
            Cell::Address(live.address.to_string()),
            connection.map(|record| Cell::text(record.peer.port())).into(),
            connection.map(|record| Cell::text(&record.users)).into(),
            Cell::count(member.get()),
            connection
                .and_then(|record| record.began)
                .map(|began| Cell::millis((inquiry.now - began).max(0)))
                .into(),
            Cell::millis(live.timeout_ms.into()),
            open.expires_in(live.id).map(Cell::millis).into(),
            Cell::count(watches),
            Cell::count(ephemerals),
            label(machine, inquiry.viewer, machine.ephemerals_from(live.id, "")),
        ]
    };

    let rows = ids
        .iter()
        .filter_map(|id| inquiry.read(|machine| machine.session(*id).map(|live| row(machine, live))));
    answer.add_table(
        "sessions",
        &[
            "session",
            "state",
            "address",
            "port",
            "user",
            "member",
            "connected_for_ms",
            "timeout_ms",
            "expires_in_ms",
            "watches",
            "ephemerals",
            "ephemeral_path",
        ],
        rows.collect(),
    );
}

/// The numbers of a live session's watches and ephemeral znodes.
pub(super) fn item_counts(machine: &Machine, id: SessionId) -> [usize; 2] {
    let watches = machine.watch_count_of(id);
    // This counts both together. It is cheap to get, but capped at a limit.
    let items = machine.items_of_session(id);
    [watches, if items < ENDING_ITEMS_MAX { items - watches } else { machine.ephemerals_of(id).count() }]
}

/// One ephemeral znode of a session, which usually identifies its application. The viewer must be
/// allowed to list its parent, and to read the znode if it still exists.
fn label<'a>(machine: &Machine, viewer: &Viewer, ephemerals: impl Iterator<Item = &'a ZnodePath>) -> Cell {
    let is_readable = |path: &str| readable_stat(machine, viewer, path).is_some();
    let is_visible = |path: &&ZnodePath| {
        path.parent().is_some_and(is_readable) && (is_readable(path) || !machine.contains(path))
    };
    ephemerals.take(LABEL_CANDIDATES_MAX).find(is_visible).map(|path| Cell::Path(path.to_string())).into()
}
