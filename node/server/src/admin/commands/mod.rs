//! Defines the AdminServer's commands and chooses their answers.
//!
//! [`answer`] is a pure function of the request and a [`Report`]. If a command needs I/O or has a
//! side effect, the [`CommandAnswer`] tells the HTTP handler what to do. See `proto/protocol.md`,
//! "AdminServer".
use consensus::{MemberDigest, StaleBackup};
use node_core::serving::Serving;
use proto::peer::{FeatureLevelsReply, MemberFeatureLevel};
use serde_json::{Map, Value, json};

use super::Need;
use super::action::OperatorAction;
use super::http::refusal::RefusalReason;
use super::json;
use super::maintenance::Task;
use super::report::{NOT_SERVING, Report};
use super::watch_listing::WatchFormat;

/// A command of the AdminServer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// Returns the configuration.
    Configuration,
    /// Resets the statistics of each connection.
    ConnectionStatReset,
    /// Lists connections with their statistics.
    Connections,
    /// Compares the state digests of all members. ZooKeeper has no such command.
    Digest,
    /// Returns the size of the state and the log on disk.
    Dirs,
    /// Lists sessions and ephemeral znodes.
    Dump,
    /// Returns data about the process and its host.
    Environment,
    /// Returns the ensemble's feature level and what its members support. ZooKeeper has no such
    /// command.
    FeatureLevel,
    /// Returns the trace mask.
    GetTraceMask,
    /// Lists recent state digests. Corral keeps none, so the list is empty.
    Hash,
    /// Returns the text of the configuration file.
    InitialConfiguration,
    /// Tells whether the member is read-only.
    IsReadOnly,
    /// Returns the zxid and the time of the last durable state.
    LastSnapshot,
    /// Returns the leader.
    Leader,
    /// Moves the leader, drains a member or ends a session. ZooKeeper has no such commands.
    Maintenance(Task),
    /// Returns all metrics.
    Monitor,
    /// Resets the observer statistics, which Corral does not keep.
    ObserverStatReset,
    /// Lists observers.
    Observers,
    /// Raises the feature level. ZooKeeper has no such command.
    RaiseFeatureLevel,
    /// Restores a backup. Always rejected, because members must be stopped for that.
    Restore,
    /// Succeeds if the process is running.
    Ruok,
    /// Returns version, statistics and mode.
    ServerStats,
    /// Sets the trace mask.
    SetTraceMask,
    /// Returns a backup.
    Snapshot,
    /// Resets the statistics of the server.
    StatReset,
    /// Returns version, statistics and mode, with all connections.
    Stats,
    /// Returns those Java system properties that apply to Corral.
    SystemProperties,
    /// Lists the voters.
    VotingView,
    /// Lists watches in one of three forms.
    Watching(WatchFormat),
    /// Returns role and state of this member in the ensemble.
    ZabState,
}

/// All commands with their names, sorted by primary name. The primary name comes first, and is the
/// one that the answer reports.
pub(super) const COMMANDS: [(Command, &[&str]); 36] = [
    (Command::Configuration, &["configuration", "conf", "config"]),
    (Command::ConnectionStatReset, &["connection_stat_reset", "crst"]),
    (Command::Connections, &["connections", "cons"]),
    (Command::Digest, &["digest"]),
    (Command::Dirs, &["dirs"]),
    (Command::Maintenance(Task::Drain), &["drain"]),
    (Command::Maintenance(Task::DrainProgress), &["drain_progress"]),
    (Command::Dump, &["dump"]),
    (Command::Maintenance(Task::EndSession), &["end_session"]),
    (Command::Environment, &["environment", "env", "envi"]),
    (Command::FeatureLevel, &["feature_level"]),
    (Command::GetTraceMask, &["get_trace_mask", "gtmk"]),
    (Command::Hash, &["hash"]),
    (Command::InitialConfiguration, &["initial_configuration", "icfg"]),
    (Command::IsReadOnly, &["is_read_only", "isro"]),
    (Command::LastSnapshot, &["last_snapshot", "lsnp"]),
    (Command::Leader, &["leader", "lead"]),
    (Command::Monitor, &["monitor", "mntr"]),
    (Command::Maintenance(Task::MoveLeader), &["move_leader"]),
    (Command::ObserverStatReset, &["observer_connection_stat_reset", "orst"]),
    (Command::Observers, &["observers", "obsr"]),
    (Command::RaiseFeatureLevel, &["raise_feature_level"]),
    (Command::Restore, &["restore", "rest"]),
    (Command::Ruok, &["ruok"]),
    (Command::ServerStats, &["server_stats", "srvr"]),
    (Command::SetTraceMask, &["set_trace_mask", "stmk"]),
    (Command::Snapshot, &["snapshot", "snap"]),
    (Command::StatReset, &["stat_reset", "srst"]),
    (Command::Stats, &["stats", "stat"]),
    (Command::SystemProperties, &["system_properties", "sysp"]),
    (Command::Maintenance(Task::UndoDrain), &["undo_drain"]),
    (Command::VotingView, &["voting_view"]),
    (Command::Watching(WatchFormat::Summary), &["watch_summary", "wchs"]),
    (Command::Watching(WatchFormat::BySession), &["watches", "wchc"]),
    (Command::Watching(WatchFormat::ByPath), &["watches_by_path", "wchp"]),
    (Command::ZabState, &["zabstate"]),
];

/// The parameters of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommandRequest<'a> {
    /// Whether the method is POST.
    pub(super) is_post: bool,
    /// The query parameter `streaming`.
    pub(super) streaming: Option<&'a str>,
    /// The query parameter `stale`.
    pub(super) stale: Option<&'a str>,
    /// The query parameter `traceMask`.
    pub(super) trace_mask: Option<&'a str>,
}

/// The answer to a command, or the work that the caller must do to produce it.
///
/// In all variants, the `&'static str` is the primary name of the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CommandAnswer {
    /// A complete JSON document with an HTTP status.
    Json(u16, String),
    /// A JSON document for a refusal, with a reason that the client can act on.
    Refused(u16, String, RefusalReason),
    /// A JSON document to send after performing the action.
    Action(OperatorAction, String),
    /// A list of watches, which the caller must collect.
    Watching(&'static str, WatchFormat),
    /// A list of sessions and ephemeral znodes, which the caller must collect.
    Dump(&'static str),
    /// The digests of all members, which the caller must collect.
    Digest(&'static str),
    /// The feature levels, which the caller must request from the leader. The flag says whether to
    /// raise the level.
    FeatureLevels(&'static str, bool),
    /// A backup, which the caller must create. The flag says whether to send the data or only the
    /// headers, and the last field what to do without a leader.
    Snapshot(&'static str, bool, StaleBackup),
    /// A maintenance task, which the caller must perform.
    Maintenance(&'static str, Task),
    /// The HTTP method is not allowed.
    MethodNotAllowed,
}

/// Answers the named command. Refuses unknown commands, and most commands while the member is not
/// serving clients. The caller has what the command [needs](Command::need).
pub(super) fn answer(name: &str, request: CommandRequest<'_>, report: &Report<'_>) -> CommandAnswer {
    let Some((command, primary)) = Command::named(name) else {
        let text = failure(name, &format!("Unknown command: {name}"));
        return CommandAnswer::Refused(200, text, RefusalReason::UnknownCommand);
    };

    // After the permanent loss of a majority, a stale backup of this member may be the only copy.
    let is_last_resort = command == Command::Snapshot && request.leaderless() == StaleBackup::Accepted;
    if report.serving == Serving::No && command.needs_serving() && !is_last_resort {
        // ZooKeeper answers 200, but `curl --fail` must not save an error as a backup.
        let is_like_zookeeper = !matches!(
            command,
            Command::Digest | Command::FeatureLevel | Command::RaiseFeatureLevel | Command::Snapshot
        );
        let status = if is_like_zookeeper { 200 } else { 503 };
        return CommandAnswer::Refused(status, failure(name, NOT_SERVING), RefusalReason::NotServing);
    }

    let changes_ensemble = command.need() == Need::Administrator && command != Command::Snapshot;
    if request.is_post != changes_ensemble {
        return CommandAnswer::MethodNotAllowed;
    }

    let allows_backups = report.config.admin.as_ref().is_some_and(|admin| admin.backups_enabled);
    let body = match command {
        Command::Watching(format) => return CommandAnswer::Watching(primary, format),
        Command::Maintenance(task) => return CommandAnswer::Maintenance(primary, task),
        Command::Dump => return CommandAnswer::Dump(primary),
        Command::Digest => return CommandAnswer::Digest(primary),
        Command::FeatureLevel => return CommandAnswer::FeatureLevels(primary, false),
        Command::ConnectionStatReset => {
            return CommandAnswer::Action(OperatorAction::ResetConnections, success(primary, json!({})));
        }
        Command::StatReset => {
            return CommandAnswer::Action(OperatorAction::ResetStats, success(primary, json!({})));
        }
        Command::SetTraceMask => return set_trace_mask(primary, request.trace_mask),
        Command::Leader if report.config.standalone => {
            return rejected(200, primary, "server is not initialized");
        }
        Command::RaiseFeatureLevel => return CommandAnswer::FeatureLevels(primary, true),
        Command::Restore => {
            return rejected(503, primary, "disabled: stop the members and use `corral restore FILE`");
        }
        Command::Snapshot if !allows_backups => {
            return rejected(503, primary, "disabled: admin.snapshot.enabled=false");
        }
        Command::Snapshot => {
            let streaming = request.streaming.is_none_or(is_true);
            return CommandAnswer::Snapshot(primary, streaming, request.leaderless());
        }
        Command::ObserverStatReset | Command::Ruok => json!({}),
        Command::Configuration => json::configuration(report.config),
        Command::Connections => json::connections(report),
        Command::Dirs => {
            json!({ "datadir_size": report.directories.data_bytes, "logdir_size": report.directories.log_bytes })
        }
        Command::Environment => json::environment(report),
        Command::GetTraceMask => json!({ "tracemask": report.trace_mask }),
        Command::Hash => json!({ "digests": [] }),
        Command::InitialConfiguration => json!({ "initial_configuration": report.config.text }),
        Command::IsReadOnly => json!({ "read_only": report.serving == Serving::ReadOnly }),
        Command::LastSnapshot => json::last_snapshot(report),
        Command::Leader => json::leader(report),
        Command::Monitor => json::monitor(report),
        Command::Observers => json!({ "synced_observers": report.status.observers_in_sync, "observers": [] }),
        Command::ServerStats => json::server_stats(report),
        Command::Stats => json::stats(report),
        Command::SystemProperties => json::system_properties(report),
        Command::VotingView => json::voting_view(report),
        Command::ZabState => json::zab_state(report),
    };
    CommandAnswer::Json(200, success(primary, body))
}

/// An HTML list of links to all commands.
pub(super) fn links(commands_url: &str) -> String {
    let link = |name: &str| format!("<a href=\"{commands_url}/{name}\">{name}</a>\n<br/>\n");
    COMMANDS.iter().filter_map(|(_, names)| names.first()).map(|name| link(name)).collect()
}

/// The body of the answer to `digest`.
pub(super) fn digests(members: &[MemberDigest]) -> Value {
    let describe = |compared: &MemberDigest| match &compared.digest {
        Ok(found) => json!({
            "member": compared.member.get(),
            "term": found.term,
            "index": found.index,
            "zxid": found.zxid.to_string(),
            "digest": format!("{:016x}", found.digest),
            "records": found.records,
        }),
        Err(error) => json!({ "member": compared.member.get(), "error": error }),
    };
    json!({ "members": members.iter().map(describe).collect::<Vec<_>>() })
}

/// The body of the answer to `feature_level` and `raise_feature_level`.
pub(super) fn feature_levels(
    FeatureLevelsReply { current, members, obstacles }: FeatureLevelsReply,
) -> Value {
    let member = |member: &MemberFeatureLevel| {
        json!({
            "member": member.member,
            "supported": member.supported,
            "allowed": member.allowed,
            "release": member.release,
            "silent_ms": member.silent_ms,
        })
    };
    let members: Vec<Value> = members.iter().map(member).collect();
    json!({ "feature_level": current, "members": members, "obstacles": obstacles })
}

/// The JSON answer of a successful command.
pub(super) fn success(command: &str, body: Value) -> String {
    to_json(command, Value::Null, body)
}

impl Command {
    /// The command with this name, and its primary name.
    pub(super) fn named(name: &str) -> Option<(Self, &'static str)> {
        COMMANDS.iter().find(|(_, names)| names.contains(&name)).map(|(command, names)| (*command, names[0]))
    }

    const fn needs_serving(self) -> bool {
        !matches!(
            self,
            Self::Environment
                | Self::GetTraceMask
                | Self::Maintenance(_)
                | Self::Monitor
                | Self::SetTraceMask
                | Self::SystemProperties
                | Self::ZabState
        )
    }
}

impl CommandRequest<'_> {
    /// How to answer a backup request without a leader.
    fn leaderless(self) -> StaleBackup {
        if self.stale.is_some_and(is_true) { StaleBackup::Accepted } else { StaleBackup::Refused }
    }
}

fn is_true(text: &str) -> bool {
    text.eq_ignore_ascii_case("true")
}

fn set_trace_mask(name: &str, mask: Option<&str>) -> CommandAnswer {
    let missing = "setTraceMask requires long traceMask argument";
    let Some(text) = mask else { return rejected(200, name, missing) };

    match text.parse() {
        Ok(mask) => CommandAnswer::Action(
            OperatorAction::SetTraceMask(mask),
            success(name, json!({ "tracemask": mask })),
        ),
        Err(_) => rejected(200, name, &format!("{missing}, got {text}")),
    }
}

fn rejected(status: u16, name: &str, error: &str) -> CommandAnswer {
    CommandAnswer::Json(status, failure(name, error))
}

/// The JSON answer of a failed command.
pub(super) fn failure(command: &str, error: &str) -> String {
    to_json(command, Value::from(error), json!({}))
}

fn to_json(command: &str, error: Value, body: Value) -> String {
    let mut answer = match body {
        Value::Object(body) => body,
        _ => Map::new(),
    };

    answer.insert("command".to_owned(), Value::from(command));
    answer.insert("error".to_owned(), error);
    format!("{:#}\n", Value::Object(answer))
}

#[cfg(test)]
mod tests;
