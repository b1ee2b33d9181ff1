//! Writes the members to `dynamicConfigFile` after each reconfig, as scripts for ZooKeeper expect.
//!
//! The file has a *server line* for each member, such as `server.1=zoo1:2888:3888;2181`. The member
//! reads it again at its next start, so its own line must keep what it needs to start. A *wildcard*
//! line has the host `0.0.0.0`, which a member uses for itself in order to listen on all addresses.
use std::collections::BTreeMap;
use std::time::Duration;

use consensus::NotReadyReason;
use node_config::{EnsembleConfig, ServerLine, rewrite};
use node_server::server::Server;
use proto::MemberId;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

/// How often to check the membership for changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

type Lines = BTreeMap<MemberId, ServerLine>;

/// Keeps the file up to date, and never returns. The file is written only when the membership
/// changes, so an operator's edit for the next start usually survives. A `reload` follows each
/// write.
pub(super) async fn follow(
    server: &Server,
    own: MemberId,
    ensemble: Option<EnsembleConfig>,
    reload: &Notify,
) {
    let Some(EnsembleConfig { servers: mut written, dynamic_file: Some(file), .. }) = ensemble else {
        return std::future::pending().await;
    };

    let mut last_error = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let wanted = known_members(server, own, &written).map(|members| lines_for(own, members, &written));
        let Some(wanted) = wanted.filter(|wanted| *wanted != written) else { continue };

        let text: String = wanted.iter().map(|(id, line)| format!("server.{id}={line}\n")).collect();
        let target = file.clone();
        let result = spawn_blocking(move || rewrite::replace_file(&target, &text)).await;
        match result.map_err(std::io::Error::other).flatten() {
            Ok(()) => {
                tracing::info!(file = %file.display(), "the members were written to the dynamic file");
                written = wanted;
                reload.notify_one();
                last_error = None;
            }
            Err(error) => {
                if last_error != Some(error.kind()) {
                    tracing::warn!(
                        file = %file.display(), %error,
                        "the dynamic file does not show the current members; the ensemble does not need it"
                    );
                }
                last_error = Some(error.kind());
            }
        }
    }
}

/// The members that the file should list, or `None` if it should be left alone.
fn known_members(server: &Server, own: MemberId, file: &Lines) -> Option<Lines> {
    // A member that was down when it was removed never receives the new list.
    let is_removed = server.status().borrow().not_ready_reason == Some(NotReadyReason::Removed);
    if !is_removed {
        return server.consensus().server_lines();
    }

    let mut others = file.clone();
    others.remove(&own);
    Some(others)
}

/// Adjusts the server lines so that member `own` can restart with them. Its own line also
/// determines where it listens. `file` has the lines that are in the file now.
fn lines_for(own: MemberId, mut members: Lines, file: &Lines) -> Lines {
    // Drop other members' wildcard lines, which would look like an edit or collide with this
    // member's line.
    members.retain(|id, line| *id == own || !line.address().is_wildcard());

    let Some(old) = file.get(&own) else { return members };
    // A member that the ensemble does not list needs a line to start, but has no vote.
    let is_listed = members.contains_key(&own);
    let new = members.entry(own).or_insert_with(|| old.clone());
    new.observer |= !is_listed;
    if old.address().is_wildcard() || new.address().is_wildcard() {
        let is_observer = new.observer;
        new.clone_from(old);
        new.observer = is_observer;
    }

    // Keep the client addresses: `zoo.cfg` either has no client port, or must have the same one.
    new.client.clone_from(&old.client);
    new.secure.clone_from(&old.secure);
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Lines {
        let line = |line: &str| line.split_once('=').map(|(id, line)| (id.parse().unwrap(), line.to_owned()));
        let parse = |(id, line): (u64, String)| (MemberId::new(id), ServerLine::parse(&line).unwrap());
        text.split(' ').filter_map(line).map(parse).collect()
    }

    #[test]
    fn own_line_keeps_what_a_start_needs() {
        // Each case has member 1's old file, the membership, and the expected new file.
        for (file, members, expected) in [
            ("1=a:1:2:observer;5", "1=a:3:4;5 2=b:1:2;6", "1=a:3:4;5 2=b:1:2;6"),
            ("1=a:1:2;5", "1=a:1:2 2=b:1:2", "1=a:1:2;5 2=b:1:2"),
            ("1=0.0.0.0:1:2:observer", "1=a:1:2 2=b:1:2 3=0.0.0.0:1:2", "1=0.0.0.0:1:2 2=b:1:2"),
            ("1=a:1:2 2=b:1:2", "2=b:1:2 3=c:1:2", "1=a:1:2:observer 2=b:1:2 3=c:1:2"),
        ] {
            assert_eq!(lines_for(MemberId::new(1), lines(members), &lines(file)), lines(expected), "{file}");
        }
    }
}
