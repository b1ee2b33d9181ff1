//! Finds clients that probably keep stale data: their session expired with watches, and the new
//! session of their address lacks these watches. It is a hint, because addresses may be shared.
use std::collections::BTreeMap;
use std::ops::Range;

use machine::{Machine, Millis, WatchKind};
use node_core::context::ServerContext;
use node_core::recorder::Moment;
use node_core::recorder::archive::{Record, StaleClient};
use node_core::recorder::sessions::{SessionEnd, SessionEvent};
use proto::limits::STALE_CLIENT_DELAY;
use proto::path::ancestors;
use proto::{SessionId, ZnodePath, Zxid};

use crate::Inquiry;
use crate::answer::{Evidence, format};
use crate::inspect::Question;

/// What to do about a stale client.
pub(crate) const STALE_CLIENT_ADVICE: &str =
    "Watches end with their session. After an expiry, a client must read again and set them again.";

/// Expiries that one search judges, and later sessions that it looks at for each.
const SESSIONS_MAX: usize = 64;

/// Judges the sessions that have expired in a span of time. It must be recent, because only the
/// ring of this member says when the later sessions were opened.
pub(crate) fn find_stale_clients(context: &ServerContext, times: Range<Millis>) -> Vec<StaleClient> {
    let records = context.recorder.applied_records();
    let events = &records.sessions.events;
    let ends = events.iter_from(|it| it.at.time < times.start).take_while(|it| it.at.time < times.end);
    let ends = ends.filter(|it| it.end().is_some_and(|end| end.is_expiry && end.watches > 0));
    let candidates = ends.take(SESSIONS_MAX).map(|end| {
        // A library replaces its session at once. Later sessions are those of other programs.
        let until = end.at.time + STALE_CLIENT_DELAY.as_millis() as Millis;
        let later = events.iter_from(|it| it.at.zxid <= end.at.zxid).take_while(|it| it.at.time <= until);
        let address = end.end().map(|it| &it.address);
        let opened = later.filter(|it| {
            it.attach().is_some_and(|it| it.attachment.get() == 1 && Some(&it.address) == address)
        });
        StaleClient { end: end.clone(), successors: opened.map(|it| it.session).collect() }
    });
    let mut clients: Vec<_> = candidates.collect();
    drop(records);
    clients.retain_mut(|client| check(context, client).is_some());
    clients
}

/// The archived clients that still lack a watch, each with its expiry and the path of that watch.
pub(crate) fn still_stale(context: &ServerContext) -> Vec<(SessionEvent, ZnodePath)> {
    let clients = context.recorder.archive.search(usize::MAX, |record| match record {
        Record::StaleClient(client) => Some(StaleClient::clone(client)),
        _ => None,
    });
    let stale = clients
        .into_iter()
        .filter_map(|mut client| check(context, &mut client).map(|path| (client.end, path)));
    stale.take(SESSIONS_MAX).collect()
}

/// The stale clients that any member knows, newest first.
pub(crate) fn stale_clients(ask: &mut Inquiry<'_>) -> Vec<Evidence> {
    let answers = ask.gather::<Vec<(SessionEvent, ZnodePath)>>(&Question::StaleClients);
    let clients: BTreeMap<Zxid, _> = answers.into_values().flatten().map(|it| (it.0.at.zxid, it)).collect();
    let describe = |(event, lacking): (SessionEvent, ZnodePath)| {
        let (address, id) = (&event.end()?.address, event.session);
        let text = format!(
            "The client at {address} probably keeps stale data: session {id} expired, and no later session watches {lacking}."
        );
        Some(Evidence::inferred(event.at.time, text).about(id))
    };
    clients.into_values().rev().filter_map(describe).collect()
}

/// Names the live sessions that the address of an ended one has opened since, and says whether they
/// watch `path`, or else what that one watched.
pub(crate) fn successors(
    ask: &Inquiry<'_>,
    at: Moment,
    end: &SessionEnd,
    path: Option<&ZnodePath>,
) -> Option<Evidence> {
    let mut later: Vec<SessionId> = ask.read(|machine| {
        let of_address = machine.sessions().filter(|it| *it.address == *end.address).map(|it| it.id);
        of_address.filter(|id| (at.zxid..=machine.last_zxid()).contains(&opening_zxid(*id))).collect()
    });
    later.sort_unstable_by_key(|id| opening_zxid(*id));
    let (first, count) =
        (*later.first().filter(|_| ask.is_current)?, format::counted(later.len(), "live session"));
    let watches = match (later.len() <= SESSIONS_MAX).then(|| lacking_watch(ask.context, end, &later, path)) {
        Some(Some(path)) => format!(" None of them watches {path}, so the client probably keeps stale data."),
        Some(None) => path.map(|path| format!(" One of them watches {path}.")).unwrap_or_default(),
        None => String::new(),
    };
    let text = format!("{} has opened {count} since, first {first}.{watches}", end.address);
    Some(Evidence::inferred(None, text).about(first))
}

/// The zxid that opened a session: its id without the first byte. For a session that came from
/// ZooKeeper it is meaningless, so only hints use it.
pub(crate) fn opening_zxid(id: SessionId) -> Zxid {
    Zxid::new(id.to_wire().cast_unsigned() << 8 >> 8)
}

/// Drops the successors that have ended, and returns a path that the others should watch.
fn check(context: &ServerContext, client: &mut StaleClient) -> Option<ZnodePath> {
    client.successors.retain(|id| context.consensus.read(|machine| machine.session(*id).is_some()));
    let end = client.end.end().filter(|_| (1..=SESSIONS_MAX).contains(&client.successors.len()))?;
    lacking_watch(context, end, &client.successors, None)
}

/// A path that the ended session watched, if the later ones watch none of its paths.
fn lacking_watch(
    context: &ServerContext,
    end: &SessionEnd,
    later: &[SessionId],
    only: Option<&ZnodePath>,
) -> Option<ZnodePath> {
    let is_watched = |machine: &Machine, path: &ZnodePath, id: SessionId| {
        let kinds = |path| {
            machine.watchers_at(path, id).take_while(move |(other, _)| *other == id).map(|(_, it)| it.kind)
        };
        kinds(path).next().is_some()
            || ancestors(path).any(|up| kinds(up).any(|kind| kind == WatchKind::Recursive))
    };
    context.consensus.read(|machine| {
        // The waiter for a lock has watched a znode that is gone now.
        let waiting = end
            .first_watches
            .iter()
            .filter(|it| it.fired.is_none() && (it.kind == WatchKind::Exist || machine.contains(&it.path)));
        let paths: Vec<_> = only.map_or_else(|| waiting.map(|it| &it.path).collect(), |only| vec![only]);
        let has_any = paths.iter().any(|path| later.iter().any(|id| is_watched(machine, path, *id)));
        paths.first().filter(|_| !has_any).map(|path| (*path).clone())
    })
}
