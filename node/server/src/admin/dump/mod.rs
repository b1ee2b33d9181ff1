//! Lists sessions, ephemeral znodes and connections for the word `dump` and the AdminServer.
//!
//! The formats are ZooKeeper's. The text is produced lazily, as an iterator of lines, and is sent
//! in chunks. The files in `snapshots/` show it.
use std::collections::BTreeMap;
use std::iter::once;
use std::time::{Duration, UNIX_EPOCH};

use node_core::context::ServerContext;
use node_telemetry::stats::ConnectionStats;
use proto::limits::{self, CONNECT_TIMEOUT};
use proto::{SessionId, ZnodePath};
use serde_json::{Value, json};

use super::watch_listing::{Chunks, in_chunks};

/// Expiry times are grouped by whole seconds.
const EXPIRY_GROUP: Duration = Duration::from_secs(1);

/// A copy of the sessions, ephemeral znodes and connections, ready to be formatted.
pub(crate) struct SessionDump {
    sessions: Sessions,
    /// Ephemeral znodes, sorted by session.
    ephemerals: Vec<(SessionId, Vec<ZnodePath>)>,
    /// Connections by the time at which they would time out, in seconds since 1970.
    connections: BTreeMap<u64, Vec<ConnectionStats>>,
}

/// All sessions of the ensemble.
enum Sessions {
    /// On the leader: sessions by expiry time, in seconds since 1970.
    ByExpiry(BTreeMap<u64, Vec<SessionId>>),
    /// On other members: sessions sorted by id, with their timeouts in milliseconds.
    WithTimeouts(Vec<(SessionId, u32)>),
}

/// Reads the ephemeral znodes of a session in batches, releasing the lock between them.
fn ephemerals_of(context: &ServerContext, session: SessionId) -> Vec<ZnodePath> {
    let mut paths: Vec<ZnodePath> = Vec::new();
    loop {
        let before = paths.len();
        let last = paths.last().cloned();
        context.consensus.read(|machine| {
            let rest = machine.ephemerals_from(session, last.as_deref().unwrap_or_default());
            let rest = rest.filter(|path| Some(*path) != last.as_ref());
            paths.extend(rest.take(limits::LISTING_WATCHES_PER_LOCK_MAX).cloned());
        });

        if paths.len() - before < limits::LISTING_WATCHES_PER_LOCK_MAX {
            return paths;
        }
    }
}

impl SessionDump {
    /// Collects the data. Holds the replica's lock for a limited number of znodes at a time, as
    /// [`super::watch_listing`] does.
    pub(crate) fn collect(context: &ServerContext) -> Self {
        let wall = runtime::wall();
        let mut timeouts: Vec<(SessionId, u32)> = Vec::new();
        context.consensus.read(|machine| {
            timeouts.extend(machine.sessions().map(|session| (session.id, session.timeout_ms)));
        });
        timeouts.sort_unstable();

        let mut ephemerals = Vec::new();
        for (session, _) in &timeouts {
            let paths = ephemerals_of(context, *session);
            if !paths.is_empty() {
                ephemerals.push((*session, paths));
            }
        }

        let sessions = match context.consensus.session_deadlines() {
            Some(deadlines) => Sessions::ByExpiry(group_by_second(wall, deadlines)),
            None => Sessions::WithTimeouts(timeouts),
        };

        let with_time_left = |connection: ConnectionStats| {
            let timeout = connection
                .session
                .map_or(CONNECT_TIMEOUT, |session| Duration::from_millis(session.timeout_ms.into()));
            (timeout.saturating_sub(connection.silent), connection)
        };
        let connections = group_by_second(wall, context.stats.connections().into_iter().map(with_time_left));

        Self { sessions, ephemerals, connections }
    }

    /// The text answer of the word `dump`.
    pub(crate) fn text(self) -> Chunks {
        let Self { sessions, ephemerals, connections } = self;
        let sessions: Box<dyn Iterator<Item = String> + Send> = match sessions {
            Sessions::ByExpiry(rows) => Box::new(once(heading("Session Sets", &rows)).chain(
                rows.into_iter().flat_map(|(second, sessions)| {
                    once(expiry_heading(sessions.len(), second))
                        .chain(sessions.into_iter().map(|session| format!("\t{session}\n")))
                }),
            )),
            Sessions::WithTimeouts(timeouts) => {
                Box::new(once(format!("Global Sessions({}):\n", timeouts.len())).chain(
                    timeouts.into_iter().map(|(session, timeout)| format!("{session}\t{timeout}ms\n")),
                ))
            }
        };

        let ephemerals_heading = format!("Sessions with Ephemerals ({}):\n", ephemerals.len());
        let ephemerals = ephemerals.into_iter().flat_map(|(session, paths)| {
            once(format!("{session}:\n")).chain(paths.into_iter().map(|path| format!("\t{path}\n")))
        });

        let connections_heading = heading("Connections Sets", &connections);
        let connections = connections.into_iter().flat_map(|(second, group)| {
            once(expiry_heading(group.len(), second)).chain(group.into_iter().map(|connection| {
                let session = connection.session.map_or(SessionId::NONE, |session| session.id);
                format!("\tip: /{} sessionId: {session}\n", connection.address)
            }))
        });

        in_chunks(
            once("SessionTracker dump:\n".to_owned())
                .chain(sessions)
                .chain(once("ephemeral nodes dump:\n".to_owned()))
                .chain(once(ephemerals_heading))
                .chain(ephemerals)
                .chain(once("Connections dump:\n".to_owned()))
                .chain(once(connections_heading))
                .chain(connections),
        )
    }

    /// The JSON answer of the AdminServer: times are milliseconds since 1970, session ids are
    /// decimal numbers. The document is not streamed, because sessions and ephemeral znodes bound
    /// its size.
    pub(crate) fn json(self) -> Value {
        let id = |session: &SessionId| Value::from(session.to_wire());
        let due: serde_json::Map<String, Value> = match &self.sessions {
            Sessions::ByExpiry(rows) => rows
                .iter()
                .map(|(second, sessions)| {
                    ((second * 1_000).to_string(), sessions.iter().map(id).collect::<Vec<_>>().into())
                })
                .collect(),
            Sessions::WithTimeouts(_) => serde_json::Map::new(),
        };

        let ephemerals: serde_json::Map<String, Value> = self
            .ephemerals
            .iter()
            .map(|(session, paths)| {
                let paths: Vec<&str> = paths.iter().map(ZnodePath::as_str).collect();
                (session.to_wire().to_string(), paths.into())
            })
            .collect();

        json!({ "expiry_time_to_session_ids": due, "session_id_to_ephemeral_paths": ephemerals })
    }
}

/// Groups values by the second in which they expire, counted from 1970. `wall` is the current time
/// in milliseconds, and `due` pairs each value with the time that it has left.
fn group_by_second<T>(wall: i64, due: impl IntoIterator<Item = (Duration, T)>) -> BTreeMap<u64, Vec<T>> {
    let now = Duration::from_millis(u64::try_from(wall).unwrap_or(0));
    let mut rows: BTreeMap<u64, Vec<T>> = BTreeMap::new();
    for (wait, value) in due {
        rows.entry((now + wait).as_secs() + EXPIRY_GROUP.as_secs()).or_default().push(value);
    }
    rows
}

fn heading<T>(name: &str, rows: &BTreeMap<u64, Vec<T>>) -> String {
    format!("{name} ({})/({}):\n", rows.len(), rows.values().map(Vec::len).sum::<usize>())
}

/// A heading with the number of values that expire in a second, and its date in Java's format.
fn expiry_heading(count: usize, second: u64) -> String {
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
    // `Sun, 06 Nov 1994 08:49:37 GMT` to `Sun Nov 06 08:49:37 UTC 1994`.
    let fields: Vec<&str> = date.split([',', ' ']).filter(|field| !field.is_empty()).collect();
    let [weekday, day, month, year, time, _] = fields[..] else {
        return format!("{count} expire at {date}:\n");
    };
    format!("{count} expire at {weekday} {month} {day} {time} UTC {year}:\n")
}

#[cfg(test)]
mod tests;
