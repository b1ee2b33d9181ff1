//! Completes an import when the members start, if each has only the files of its own server.
//!
//! Any one ZooKeeper server may lack acknowledged writes, so the members compare their files first:
//!
//! 1. On each member, `corral import` checks the files, and leaves a [`PendingImport`].
//! 2. A member that finds it at its start asks the voters how far their files reach.
//! 3. The member that ZooKeeper would elect converts its files, and starts.
//! 4. The others find its ensemble, and receive its data like any empty member.
//!
//! The member in step 3 waits for all voters, because two different majorities could each have a
//! different newest member.
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use consensus::{ClusterProbe, ImportPeer};
use indicatif::ProgressBar;
use node_config::Config;
use node_server::server::Server;
use proto::peer::ImportPosition;
use proto::{ClusterId, MemberId};
use runtime::durable;
use runtime::log_limiter::LogLimiter;
use serde::{Deserialize, Serialize};
use storage::offline::{DataDirs, NewMember};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use zookeeper_data::convert::epoch_of;
use zookeeper_data::directory::ServerData;
use zookeeper_data::later_writes::{ServerFiles, end_of_epoch};

use super::Import;
use crate::process::Print;
use crate::{Prepared, seen_data};

/// Pause between two rounds of queries.
const PAUSE: Duration = Duration::from_millis(200);

/// The operator's request to import a member's own files, with the options of `corral import`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PendingImport {
    pub(super) accepts_data_loss: bool,
    pub(super) ignores_digest: bool,
}

impl PendingImport {
    pub(super) fn save(&self, config: &Config) -> Result<()> {
        let file = Self::file(config);
        durable::replace(&file, &serde_json::to_vec(self)?)
            .with_context(|| format!("write {}", file.display()))
    }

    fn load(config: &Config) -> Result<Option<Self>> {
        let file = Self::file(config);
        let advice = || format!("{} is unusable: run `corral import` again", file.display());
        match fs::read(&file) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            read => serde_json::from_slice(&read.with_context(advice)?).with_context(advice),
        }
    }

    fn file(config: &Config) -> PathBuf {
        config.consensus.data_dir.join("pending-import.json")
    }
}

/// Gives the member its data, if an import is pending.
pub(crate) fn complete(config: &Config, runtime: &Runtime, print: Print) -> Result<Prepared> {
    let serve = Prepared::Serve { supervision: None, in_memory: None };
    let Some(PendingImport { accepts_data_loss, ignores_digest }) = PendingImport::load(config)? else {
        return Ok(serve);
    };

    if !DataDirs::of(&config.consensus).exist() {
        let mut terminate = runtime.block_on(async { signal(SignalKind::terminate()) })?;

        // ZooKeeper may have run again since the command, so the files are checked again.
        let progress_bar = |_: &str, _| ProgressBar::hidden();
        let import =
            Import { from: &[], is_rehearsal: false, accepts_data_loss, ignores_digest, print, progress_bar };
        let old = import.old_config(config)?;
        let data = import.own_server(&old)?;
        import.review(&data, &old, config)?;

        // Tell the other members how far these files reach, until this member has its role or must
        // stop.
        let comparison = Comparison::new(config, &data, accepts_data_loss);
        let probe = Server::prepare(config)?;
        let role = runtime.block_on(probe.announce_import(comparison.own, async {
            tokio::select! {
                role = comparison.wait_for_role(&probe) => role.map(Some),
                _ = terminate.recv() => Ok(None),
            }
        }))??;

        let Some(role) = role else { return Ok(Prepared::Stop) };
        assume_role(role, &import, data, config)?;
    }

    // ZooKeeper's files are outdated from now on.
    fs::remove_file(PendingImport::file(config))?;
    Ok(serve)
}

/// Creates the member's data: either its converted files, or an empty log for the ensemble it
/// joins.
fn assume_role(role: Role, import: &Import<'_>, data: ServerData, config: &Config) -> Result<()> {
    if let Role::Joiner(cluster) = role {
        check_no_later_write(cluster, config)?;
    }

    let member = NewMember::create(&config.consensus)?;
    match role {
        Role::Converter { accepted_epoch } => {
            import.convert(ServerData { accepted_epoch, ..data }, Some(member), config)
        }
        Role::Joiner(cluster) => {
            member.join(cluster)?;
            // Within that epoch, another server's files may reach further than this member's.
            let seen = end_of_epoch(epoch_of(cluster)).max(data.mirror.last_zxid());
            seen_data::record(&DataDirs::of(&config.consensus).state, seen)?;

            (import.print)(&format!("joined      the ensemble {cluster}, whose leader sends the data"));
            Ok(())
        }
    }
}

/// Refuses to join the ensemble of an earlier import if ZooKeeper has accepted writes since.
fn check_no_later_write(cluster: ClusterId, config: &Config) -> Result<()> {
    let files = ServerFiles::list(&config.consensus.data_dir, &config.consensus.log_dir)?;
    let Some(write) = files.find_write_after(end_of_epoch(epoch_of(cluster)))? else { return Ok(()) };

    bail!(
        "another member still has the data of an earlier migration, which lacks ZooKeeper's change of \
         {:?} at zxid {}. Stop each member that has the directories `log` and `state`, move both away, \
         and run `corral import` for it. Then start all members",
        write.path.as_str(),
        write.zxid
    )
}

/// How a member gets its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// It converts its own files, and continues after the highest epoch of any voter.
    Converter { accepted_epoch: u64 },
    /// It joins the ensemble of the member that has converted its files.
    Joiner(ClusterId),
}

/// Why a member has no role yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Obstacle {
    /// These voters have not answered.
    Silent(Vec<MemberId>),
    /// This voter has answered, but cannot take part for this reason.
    Unusable(MemberId, String),
    /// Another voter has newer files.
    NewerFiles,
    /// Only these voters have files.
    Minority(Vec<MemberId>),
}

/// Compares this member's files with those of the voters.
struct Comparison {
    /// How far this member's files reach.
    own: ImportPosition,
    voters: Vec<MemberId>,
    accepts_data_loss: bool,
}

impl Comparison {
    fn new(config: &Config, data: &ServerData, accepts_data_loss: bool) -> Self {
        let own = ImportPosition {
            member: config.consensus.member.get(),
            current_epoch: data.current_epoch,
            last_zxid: data.mirror.last_zxid().get(),
            accepted_epoch: data.accepted_epoch,
        };
        Self { own, voters: config.consensus.voters().into_iter().collect(), accepts_data_loss }
    }

    async fn wait_for_role(&self, probe: &ClusterProbe) -> Result<Role> {
        let log_limiter = LogLimiter::default();
        loop {
            let obstacle = match self.decide(&probe.ask_imports().await) {
                Ok(role) => return Ok(role),
                Err(obstacle) => obstacle,
            };

            match &obstacle {
                Obstacle::Minority(ids) => bail!(
                    "acknowledged writes may be missing: of the voters {:?}, only {ids:?} have files \
                     of ZooKeeper. Give the others their files, or run `corral import \
                     --accept-data-loss`",
                    self.voters
                ),
                Obstacle::Silent(voters) if log_limiter.allows(&obstacle) => tracing::info!(
                    ?voters,
                    "the import waits for these voters, which may have newer files: run `corral \
                     import` for each, and start it. A voter without files of ZooKeeper must start \
                     empty"
                ),
                Obstacle::Unusable(voter, reason) if log_limiter.allows(&obstacle) => {
                    tracing::info!(
                        voter = voter.get(),
                        reason,
                        "the import waits for this voter, although it answers"
                    );
                }
                _ => {}
            }
            sleep(PAUSE).await;
        }
    }

    /// Chooses this member's role from the answers of the other voters.
    fn decide(&self, peers: &BTreeMap<MemberId, ImportPeer>) -> Result<Role, Obstacle> {
        let own = self.own;
        let mut positions = Vec::from_iter(self.voters.contains(&MemberId::new(own.member)).then_some(own));
        let mut unusable = None;
        for (id, peer) in peers {
            match peer {
                ImportPeer::Member(cluster) => return Ok(Role::Joiner(*cluster)),
                ImportPeer::Waiting(position) => positions.push(*position),
                ImportPeer::Empty => {}
                ImportPeer::Unusable(reason) => unusable = Some(Obstacle::Unusable(*id, reason.clone())),
            }
        }

        let is_silent = |id: &MemberId| *id != MemberId::new(own.member) && !peers.contains_key(id);
        let silent = Vec::from_iter(self.voters.iter().copied().filter(is_silent));
        // This is the order of ZooKeeper's elections.
        let newest = positions
            .iter()
            .max_by_key(|position| (position.current_epoch, position.last_zxid, position.member));
        let is_majority = 2 * positions.len() > self.voters.len();

        if let Some(unusable) = unusable {
            Err(unusable)
        } else if !silent.is_empty() {
            Err(Obstacle::Silent(silent))
        } else if newest != Some(&own) {
            Err(Obstacle::NewerFiles)
        } else if !is_majority && !self.accepts_data_loss {
            Err(Obstacle::Minority(positions.iter().map(|position| MemberId::new(position.member)).collect()))
        } else {
            Ok(Role::Converter {
                accepted_epoch: positions.iter().map(|position| position.accepted_epoch).fold(0, u64::max),
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use ImportPeer::{Empty, Member, Unusable, Waiting};

    use super::*;

    fn position(member: u64, current_epoch: u64, last_zxid: u64) -> ImportPosition {
        ImportPosition { member, current_epoch, last_zxid, accepted_epoch: 10 + member }
    }

    #[test]
    fn only_the_voter_that_zookeeper_would_elect_converts_its_files() {
        let comparison = Comparison {
            own: position(2, 4, 70),
            voters: vec![MemberId::new(1), MemberId::new(2), MemberId::new(3)],
            accepts_data_loss: false,
        };
        let cluster = ClusterId::new(7).unwrap();
        let waiting = |member, epoch, zxid| Some(Waiting(position(member, epoch, zxid)));

        for (first, third, expected) in [
            (waiting(1, 4, 70), waiting(3, 3, 90), Ok(Role::Converter { accepted_epoch: 13 })),
            (waiting(1, 4, 69), Some(Empty), Ok(Role::Converter { accepted_epoch: 12 })),
            (waiting(1, 4, 71), waiting(3, 4, 69), Err(Obstacle::NewerFiles)),
            (waiting(1, 4, 70), waiting(3, 4, 70), Err(Obstacle::NewerFiles)),
            (waiting(1, 4, 69), None, Err(Obstacle::Silent(vec![MemberId::new(3)]))),
            (Some(Empty), Some(Empty), Err(Obstacle::Minority(vec![MemberId::new(2)]))),
            (
                waiting(1, 4, 69),
                Some(Unusable("why".into())),
                Err(Obstacle::Unusable(MemberId::new(3), "why".into())),
            ),
            (None, Some(Member(cluster)), Ok(Role::Joiner(cluster))),
        ] {
            let answers = [(1, first), (3, third)].into_iter();
            let peers = answers.filter_map(|(id, answer)| Some((MemberId::new(id), answer?))).collect();
            assert_eq!(comparison.decide(&peers), expected, "{peers:?}");
        }
    }
}
