//! Applies edited server lines to a running member.
//!
//! A *server line*, such as `server.1=zoo1:2888:3888`, lists one member in `zoo.cfg`. As with other
//! daemons, the operator requests a reload with SIGHUP. With `corral.reloadServerLines`, the member
//! also polls for edits, which suits a file that Kubernetes updates.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consensus::Consensus;
use node_config::{Config, Note, NoteKind};
use proto::server_list::ServerList;
use tokio::signal::unix::Signal;
use tokio::sync::Notify;
use tracing::{info, warn};

use super::load_config::read_config;

/// How often to poll the configuration.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Rereads the configuration and applies its server lines, ignoring all other keys.
pub(super) struct Reloader {
    zoo_cfg: Option<PathBuf>,
    polls: bool,
    /// The unknown keys that were already present when the member started.
    tolerated_keys: BTreeSet<String>,
}

impl Reloader {
    /// Creates the reloader of a member whose `config` was read from `zoo_cfg`.
    pub(super) fn new(config: &Config, zoo_cfg: Option<&Path>) -> Self {
        let polls = config.reloads_server_lines && !config.standalone;
        let notes = read_config(zoo_cfg).map(|loaded| loaded.notes).unwrap_or_default();
        let tolerated_keys = unknown_keys(&notes).map(|note| note.key.clone()).collect();
        Self { zoo_cfg: zoo_cfg.map(PathBuf::from), polls, tolerated_keys }
    }

    /// Reloads on SIGHUP or on `request`, and polls if that is enabled. Never returns.
    pub(super) async fn run(self, consensus: &Consensus, mut hangup: Signal, request: &Notify) {
        let mut previous = None;
        loop {
            let is_requested = tokio::select! {
                _ = hangup.recv() => true,
                () = request.notified() => true,
                () = tokio::time::sleep(POLL_INTERVAL), if self.polls => false,
            };

            let running = consensus.lines();
            let read = self.read(&running).await;
            let is_repeated = previous.replace(read.clone()).as_ref() == Some(&read);
            match read {
                Ok(lines) if lines == running && is_requested => {
                    info!(
                        "reload requested, but the server lines have not changed; other keys need a restart"
                    );
                }
                // An editor may have written only half of the file, so two polls must agree.
                Ok(lines) if lines != running && (is_requested || is_repeated) => {
                    info!(lines = lines.lines().join(" "), "the server lines have changed");
                    consensus.reload(lines);
                }
                Err(error) if is_requested || !is_repeated => {
                    warn!(
                        error,
                        "the edited configuration cannot be reloaded; the server lines stay as they were"
                    );
                }
                _ => {}
            }
        }
    }

    async fn read(&self, running: &ServerList) -> Result<ServerList, String> {
        let zoo_cfg = self.zoo_cfg.clone();
        let loaded = tokio::task::spawn_blocking(move || read_config(zoo_cfg.as_deref())).await;
        let loaded = loaded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;

        // A misspelled `server.N` would remove that member.
        if let Some(note) = unknown_keys(&loaded.notes).find(|note| !self.tolerated_keys.contains(&note.key))
        {
            return Err(format!("unknown key `{}`: correct it, and reload again", note.key));
        }
        if let Some(Note { key, text, .. }) =
            loaded.notes.iter().find(|note| note.kind == NoteKind::RepeatedId)
        {
            return Err(format!(
                "`{key}` is set twice: {text}. Give each member its own id, and reload again"
            ));
        }
        if loaded.config.standalone != running.0.is_empty() {
            return Err("a change from or to a standalone server needs a restart".to_owned());
        }
        Ok(loaded.config.consensus.servers)
    }
}

fn unknown_keys(notes: &[Note]) -> impl Iterator<Item = &Note> {
    notes.iter().filter(|note| note.kind == NoteKind::Unknown)
}
