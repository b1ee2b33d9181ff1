//! Applies edited server lines to a running member, if `corral.reloadServerLines` is set.
use std::path::{Path, PathBuf};
use std::time::Duration;

use consensus::PublishedMembers;
use node_server::server::Server;

use super::load_config::read_config;

/// Pause between two looks at the configuration.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the configuration again and again, and uses only its server lines. It never returns.
pub(super) async fn follow(server: &Server, zoo_cfg: Option<&Path>, mut applied: PublishedMembers) {
    let (mut last_read, mut last_error) = (None, None);
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let file = zoo_cfg.map(PathBuf::from);
        let Ok(loaded) = tokio::task::spawn_blocking(move || read_config(file.as_deref())).await else {
            continue;
        };
        let (members, error) = match loaded {
            Ok(loaded) => (loaded.config.consensus.published_members, None),
            Err(error) => (None, Some(error.to_string())),
        };
        if error.is_some() && error != last_error {
            tracing::warn!(error, "the edited configuration is invalid; the server lines stay as they were");
        }
        last_error = error;
        // An editor may have written only half of the file, so lines count at their second reading.
        let is_settled = std::mem::replace(&mut last_read, members.clone()) == members;
        if let Some(members) = members.filter(|members| is_settled && *members != applied) {
            tracing::info!(lines = members.lines.join(" "), "the server lines have changed");
            server.request_members(&members);
            applied = members;
        }
    }
}
