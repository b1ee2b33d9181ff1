//! Lists live and ended sessions, and finds the open connections of sessions.
use std::collections::BTreeSet;

use machine::{Machine, Millis};
use node_core::context::ServerContext;
use node_telemetry::recorder::connections::ConnectionRecord;
use proto::limits::{ENDING_ITEMS_MAX, PAGE_ROWS_MAX};
use proto::{MemberId, Permissions, SessionId, ZnodePath};
use serde::{Deserialize, Serialize};

use super::{EndFilter, Timeline, verdict};
use crate::answer::{Answer, Block, Cell, Form, Link, Tone};
use crate::inspect::Question;
use crate::parameters::client_address;
use crate::{Inquiry, Parameters, Rejection, Viewer, session_id};

/// Ended sessions of a page that get a cause and a user. Each costs a question to all members.
const EXPLAINED_ROWS: usize = 30;

/// The ephemeral znodes of a session that are tried for its label, while the replica is locked.
const LABEL_CANDIDATES_MAX: usize = 16;

/// Some open connections, and the time that their sessions have left.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OpenConnections {
    /// Without their events.
    connections: Vec<ConnectionRecord>,
    /// Only the leader knows these milliseconds.
    deadlines: Vec<(SessionId, Millis)>,
    /// Whether its recorder is off, so that it lists no connection.
    #[serde(default)]
    is_off: bool,
    /// The members whose open connections are all known.
    #[serde(skip)]
    members: BTreeSet<MemberId>,
}

impl OpenConnections {
    /// This member's connections of the sessions, or of users whose name contains `user`.
    pub(crate) fn of(context: &ServerContext, sessions: &[SessionId], user: Option<&str>) -> Self {
        let sessions = BTreeSet::from_iter(sessions);
        let is_wanted = |it: &ConnectionRecord| {
            user.map_or(sessions.contains(&it.session), |user| it.users.contains(user))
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

    /// The same from all members.
    pub(crate) fn gather(ask: &mut Inquiry<'_>, sessions: Vec<SessionId>, user: Option<&str>) -> Self {
        let mut all = Self::default();
        for (member, open) in
            ask.gather::<Self>(&Question::Connections { sessions, user: user.map(str::to_owned) })
        {
            all.members.extend((!open.is_off && open.connections.len() < PAGE_ROWS_MAX).then_some(member));
            ask.is_partial |= user.is_some() && open.connections.len() == PAGE_ROWS_MAX;
            all.connections.extend(open.connections);
            all.deadlines.extend(open.deadlines);
        }
        all.connections.sort_by_key(|it| (it.session, std::cmp::Reverse(it.attachment)));
        all
    }

    /// The newest open connection of a session.
    pub(crate) fn of_session(&self, id: SessionId) -> Option<&ConnectionRecord> {
        self.connections
            .get(self.connections.partition_point(|it| it.session < id))
            .filter(|it| it.session == id)
    }

    /// Whether a session that is attached to this member has a connection; `None` if that member
    /// does not tell.
    pub(crate) fn is_connected(&self, id: SessionId, member: MemberId) -> Option<bool> {
        self.of_session(id).map(|_| true).or(self.members.contains(&member).then_some(false))
    }

    /// Milliseconds until a session expires if its client stays silent.
    pub(crate) fn expires_in(&self, id: SessionId) -> Option<Millis> {
        self.deadlines.iter().find(|(other, _)| *other == id).map(|(_, left)| *left)
    }
}

/// Answers `corral sessions`.
pub(crate) fn list(ask: &mut Inquiry<'_>, given: &Parameters) -> Result<Answer, Rejection> {
    let address = given.get("address").map(client_address).transpose()?;
    let member = given.number("member", 0..=i64::MAX)?.map(|id| MemberId::new(id.cast_unsigned()));
    let only_expiries = given.flag("expired")?;
    let is_ended = only_expiries || given.flag("ended")?;
    let limit = given.limit()?;
    let mut answer = Answer::new("Sessions", &["sessions"]);
    for name in ["address", "member", "user"] {
        answer
            .command
            .extend(given.get(name).into_iter().flat_map(|value| [format!("--{name}"), value.to_owned()]));
    }
    answer.command.extend(is_ended.then(|| if only_expiries { "--expired" } else { "--ended" }.to_owned()));
    let of_kind = |link: Link, ended: bool, expired: bool| {
        if expired { link.with("expired", true) } else { link.with("ended", ended) }
    };
    let filtered = Link::to("sessions").keeping(given, &["address", "member", "user"]);
    let kinds = [("Live", false, false), ("Ended", true, false), ("Expired", true, true)]
        .map(|(name, ended, expired)| (name.to_owned(), of_kind(filtered.clone(), ended, expired)));
    let link = of_kind(filtered, is_ended, only_expiries);
    let field = |name, label| (name, label, given.get(name).unwrap_or_default().to_owned());
    let mut fields = vec![field("address", "Address"), field("member", "Member")];
    fields.extend((!is_ended).then(|| field("user", "User")));
    let filter = Form {
        method: "GET",
        target: of_kind(Link::to("sessions"), is_ended, only_expiries),
        fields,
        button: "Filter".to_owned(),
    };
    answer.controls = vec![Block::Choices(kinds.into(), link.clone()), Block::Form(filter)];

    if is_ended {
        if given.get("user").is_some() {
            return Err(Rejection::invalid("Ended sessions cannot be filtered by user: use their address."));
        }
        let before = given.zxid("after")?;
        let ends =
            EndFilter { address, member, before, only_expiries, count: limit + 1, times: None }.gather(ask);
        answer.next = (ends.len() > limit).then(|| link.with("after", ends[limit - 1].at.zxid));
        let ends = ends.iter().take(limit).filter_map(|it| Some((it.at, it.session, it.end()?)));
        let rows = ends.enumerate().map(|(place, (at, id, end))| {
            let timeline = (place < EXPLAINED_ROWS).then(|| Timeline::gather(ask, id, None));
            let how = if end.is_expiry {
                Cell::State("expired", Tone::Warning)
            } else {
                Cell::State("closed", Tone::Neutral)
            };
            let [member, watches, ephemerals] =
                [end.member.get() as usize, end.watches, end.ephemerals].map(Cell::count);
            vec![
                Cell::Session(id),
                how,
                Cell::Time(at.time),
                Cell::Address(end.address.clone()),
                member,
                watches,
                ephemerals,
                timeline
                    .as_ref()
                    .filter(|_| end.is_expiry)
                    .map(|it| Cell::text(verdict::judge(it).name()))
                    .into(),
                timeline
                    .as_ref()
                    .and_then(|it| it.connections.last())
                    .map(|(_, it)| Cell::text(&it.users))
                    .into(),
            ]
        });
        answer.add_table(
            "sessions",
            &["session", "state", "time", "address", "member", "watches", "ephemerals", "cause", "user"],
            rows.collect(),
        );
        return Ok(answer);
    }

    let matches = |its_address: &str, its_member| {
        address.as_deref().is_none_or(|wanted| wanted == its_address)
            && member.is_none_or(|wanted| wanted == its_member)
    };
    let after = given.get("after").map(session_id).transpose()?;
    let of_user = given.get("user").map(|user| OpenConnections::gather(ask, Vec::new(), Some(user)));
    let mut ids: Vec<_> = ask.read(|machine| {
        machine.sessions().filter(|it| matches(&it.address, it.connection.member)).map(|it| it.id).collect()
    });
    ids.retain(|id| Some(*id) > after && of_user.as_ref().is_none_or(|open| open.of_session(*id).is_some()));
    ids.sort_unstable();
    answer.next = (ids.len() > limit).then(|| link.with("after", ids[limit - 1]));
    ids.truncate(limit);
    let open = OpenConnections::gather(ask, ids.clone(), None);
    let row = |machine: &Machine, live: &machine::Session| {
        let connection = open.of_session(live.id);
        let member = live.connection.member;
        let state = match open.is_connected(live.id, member).filter(|_| ask.is_current) {
            Some(true) => Cell::State("connected", Tone::Good),
            Some(false) => Cell::State("disconnected", Tone::Warning),
            None => Cell::State("unknown", Tone::Neutral),
        };
        let items = machine.items_of_session(live.id);
        let watches = machine.watch_count_of(live.id);
        // The sum is cheap, but stops at a limit.
        let ephemerals =
            if items < ENDING_ITEMS_MAX { items - watches } else { machine.ephemerals_of(live.id).count() };
        vec![
            Cell::Session(live.id),
            state,
            Cell::Address(live.address.to_string()),
            connection.map(|it| Cell::text(it.peer.port())).into(),
            connection.map(|it| Cell::text(&it.users)).into(),
            Cell::count(member.get()),
            connection.and_then(|it| it.began).map(|began| Cell::millis((ask.now - began).max(0))).into(),
            Cell::millis(live.timeout_ms.into()),
            open.expires_in(live.id).map(Cell::millis).into(),
            Cell::count(watches),
            Cell::count(ephemerals),
            visible_ephemeral(machine, ask.viewer, live.id).map(|path| Cell::Path(path.to_string())).into(),
        ]
    };
    let rows =
        ids.iter().filter_map(|id| ask.read(|machine| machine.session(*id).map(|live| row(machine, live))));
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
    Ok(answer)
}

/// One ephemeral znode of a session, which usually identifies its application. The viewer must be
/// allowed to read the znode, and to list its parent.
fn visible_ephemeral<'a>(machine: &'a Machine, viewer: &Viewer, session: SessionId) -> Option<&'a ZnodePath> {
    let is_readable = |path: &str| machine.permits_all(path, viewer.as_identities(), Permissions::READ);
    let mut candidates = machine.ephemerals_from(session, "").take(LABEL_CANDIDATES_MAX);
    candidates.find(|path| is_readable(path) && path.parent().is_some_and(is_readable))
}
