//! Writes the members to `dynamicConfigFile` after each reconfig, as scripts for ZooKeeper expect.
use std::collections::BTreeMap;
use std::time::Duration;

use consensus::NotReadyReason;
use node_config::{EnsembleConfig, ServerLine, rewrite};
use node_server::server::Server;
use proto::MemberId;
use tokio::task::spawn_blocking;

/// Pause between two looks at the members.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

type Lines = BTreeMap<MemberId, ServerLine>;

/// Never returns. The file is written only when the members change, so an edit for the next start
/// usually stays.
pub(super) async fn follow(server: &Server, own: MemberId, ensemble: Option<EnsembleConfig>) {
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
                (written, last_error) = (wanted, None);
            }
            Err(error) if last_error.replace(error.kind()) != Some(error.kind()) => tracing::warn!(
                file = %file.display(), %error,
                "the dynamic file does not show the current members; the ensemble does not need it"
            ),
            Err(_) => {}
        }
    }
}

/// The members of the ensemble, if the file should change to them.
fn known_members(server: &Server, own: MemberId, file: &Lines) -> Option<Lines> {
    // A member that was down at its removal never receives the new list.
    let is_removed = server.status().borrow().not_ready_reason == Some(NotReadyReason::Removed);
    if !is_removed {
        return server.server_lines();
    }

    let mut others = file.clone();
    others.remove(&own);
    Some(others)
}

/// The lines with which member `own` can start again. Its line also says where it listens.
fn lines_for(own: MemberId, mut members: Lines, file: &Lines) -> Lines {
    // A line without an address would look like an edit, or collide with the own one.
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
    // `zoo.cfg` may have no client port, or must have the same.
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
        // The file of member 1, the members, and the new file.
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
