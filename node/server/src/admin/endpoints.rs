//! Says what a caller needs for each four-letter word, command and route of the console.
//!
//! One rule decides: whatever changes the ensemble, or reveals more about a protected znode than
//! ZooKeeper does, is for administrators. The server enforces this list, the manual shows it, and a
//! test calls each entry without credentials.
use node_config::Whitelist;

use super::commands::{COMMANDS, Command};
use super::four_letter::WORDS;
use super::maintenance::Task;

/// What a caller needs, beyond reaching the port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Nothing, whatever the configuration says. Probes and scrapers rely on this.
    Nothing,
    /// Nothing, but the word must be in `4lw.commands.whitelist`.
    Whitelist,
    /// Nothing, unless the configuration requires a certificate or a login for the AdminServer.
    ConfiguredLogin,
    /// The member's token, or the login of an administrator.
    Administrator,
}

/// Where an endpoint is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interface {
    /// On the client port.
    FourLetterWord,
    /// Below `/commands/`.
    Command,
    /// Below `/api/v1/`.
    ConsoleRoute,
}

/// All endpoints with their primary names, except the metrics and the console's static files.
pub fn endpoints() -> Vec<(Interface, &'static str, Need)> {
    let words = WORDS.iter().map(|(_, name)| {
        let need = if Whitelist::parse("").allows(name) { Need::Nothing } else { Need::Whitelist };
        (Interface::FourLetterWord, *name, need)
    });
    let commands = COMMANDS.iter().map(|(command, names)| (Interface::Command, names[0], command.need()));
    let routes =
        node_explain::routes::all().map(|route| (Interface::ConsoleRoute, route, need_of_route(route)));
    words.chain(commands).chain(routes).collect()
}

/// What a `GET` of this route needs.
pub(super) fn need_of_route(route: &str) -> Need {
    if node_explain::routes::is_overview(route) { Need::ConfiguredLogin } else { Need::Administrator }
}

impl Command {
    /// There is no default, so that the author of a new command must decide.
    pub(super) const fn need(self) -> Need {
        match self {
            Self::IsReadOnly | Self::Monitor | Self::Ruok => Need::Nothing,
            Self::Configuration
            | Self::ConnectionStatReset
            | Self::Connections
            | Self::Digest
            | Self::Dirs
            | Self::Dump
            | Self::Environment
            | Self::FeatureLevel
            | Self::GetTraceMask
            | Self::Hash
            | Self::InitialConfiguration
            | Self::LastSnapshot
            | Self::Leader
            | Self::Maintenance(Task::DrainProgress)
            | Self::ObserverStatReset
            | Self::Observers
            | Self::ServerStats
            | Self::SetTraceMask
            | Self::StatReset
            | Self::Stats
            | Self::SystemProperties
            | Self::VotingView
            | Self::Watching(_)
            | Self::ZabState => Need::ConfiguredLogin,
            Self::Maintenance(Task::Drain | Task::EndSession | Task::MoveLeader | Task::UndoDrain)
            | Self::RaiseFeatureLevel
            | Self::Restore
            | Self::Snapshot => Need::Administrator,
        }
    }
}
