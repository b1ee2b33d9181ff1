//! Applies edited server lines to a running member.
//!
//! A *server line*, such as `server.1=zoo1:2888:3888`, lists one member in `zoo.cfg`. As with other
//! daemons, the operator requests a reload with SIGHUP. With `corral.reloadServerLines`, the member
//! also polls for edits, which suits a file that Kubernetes updates.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consensus::PublishedMembers;
use node_config::{Config, Note, NoteKind};
use node_server::server::Server;
use tokio::signal::unix::Signal;
use tracing::{info, warn};

use super::load_config::read_config;

/// How often to poll the configuration.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const INVALID: &str = "the edited configuration is invalid; the server lines stay as they were";

/// The server lines of a member's configuration. A standalone server has none.
type Lines = Option<PublishedMembers>;

/// Rereads the configuration and applies its server lines, ignoring all other keys.
pub(super) struct Reloader {
    zoo_cfg: Option<PathBuf>,
    polls: bool,
    applied: Lines,
    /// The unknown keys that were already present when the member started.
    tolerated_keys: BTreeSet<String>,
    /// The result of the previous poll.
    polled: Option<Result<Lines, String>>,
}

impl Reloader {
    /// Begins with the lines in `config`, which was read from `zoo_cfg`.
    pub(super) fn new(config: &Config, zoo_cfg: Option<&Path>) -> Self {
        let applied = config.consensus.published_members.clone();
        let polls = config.reloads_server_lines && applied.is_some();

        let notes = read_config(zoo_cfg).map(|loaded| loaded.notes).unwrap_or_default();
        let tolerated_keys = unknown_keys(&notes).map(|note| note.key.clone()).collect();
        Self { zoo_cfg: zoo_cfg.map(PathBuf::from), polls, applied, tolerated_keys, polled: None }
    }

    /// Reloads on SIGHUP, and polls if that is enabled. Never returns.
    pub(super) async fn run(mut self, server: &Server, mut hangup: Signal) {
        loop {
            tokio::select! {
                _ = hangup.recv() => self.reload(server).await,
                () = tokio::time::sleep(POLL_INTERVAL), if self.polls => self.poll(server).await,
            }
        }
    }

    async fn reload(&mut self, server: &Server) {
        match self.read().await {
            Ok(lines) if lines == self.applied => {
                info!("reload requested, but the server lines have not changed; other keys need a restart");
            }
            Ok(lines) => self.apply(server, lines),
            Err(error) => warn!(error, "{INVALID}"),
        }
    }

    async fn poll(&mut self, server: &Server) {
        let read = self.read().await;
        let is_repeated = self.polled.as_ref() == Some(&read);
        self.polled = Some(read.clone());

        match read {
            // An editor may have written only half of the file, so wait until two polls agree.
            Ok(lines @ Some(_)) if is_repeated && lines != self.applied => self.apply(server, lines),
            Err(error) if !is_repeated => warn!(error, "{INVALID}"),
            _ => {}
        }
    }

    fn apply(&mut self, server: &Server, lines: Lines) {
        let (Some(members), Some(_)) = (lines, &self.applied) else {
            return warn!("reload refused: a change from or to a standalone server needs a restart");
        };

        info!(lines = members.lines.join(" "), "the server lines have changed");
        server.request_members(&members);
        self.applied = Some(members);
    }

    async fn read(&self) -> Result<Lines, String> {
        let zoo_cfg = self.zoo_cfg.clone();
        let loaded = tokio::task::spawn_blocking(move || read_config(zoo_cfg.as_deref())).await;
        let loaded = loaded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;

        // A misspelled `server.N` would remove that member.
        if let Some(note) = unknown_keys(&loaded.notes).find(|note| !self.tolerated_keys.contains(&note.key))
        {
            return Err(format!(
                "unknown key `{}`: correct it, or restart the member to accept it",
                note.key
            ));
        }
        Ok(loaded.config.consensus.published_members)
    }
}

fn unknown_keys(notes: &[Note]) -> impl Iterator<Item = &Note> {
    notes.iter().filter(|note| note.kind == NoteKind::Unknown)
}
