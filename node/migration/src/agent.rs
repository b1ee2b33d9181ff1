//! Executes one command of the coordinator on the host of a member or of a ZooKeeper server.
//!
//! The [coordinator](crate::coordinator) drives a migration from one host. For each command, it
//! starts this *agent* on another host, as `corral migrate --agent` behind ssh or a similar tool.
//! The agent passes requests to the member on its host. During a rollback to ZooKeeper, it also
//! replaces the data of an *old server*, that is, a ZooKeeper server, with an *export*: a member's
//! state as a ZooKeeper snapshot.
//!
//! The command is one line of JSON on standard input, so none of its text passes through a shell. A
//! snapshot may follow that line. The reply on standard output is one line of JSON, or a snapshot.
//! The two sides may be different builds, so the serialized names must not change.
use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use node_config::{Config, LocalHost, ZooKeeperConfig};
use proto::MemberId;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use super::control::{Control, POLL_INTERVAL};
use super::old_servers::ServerState;
use super::record::{Export, OldServer};
use super::report::{Phase, Report, Request};
use super::{export, old_servers};

/// How long to wait for ZooKeeper to lose its majority. It outlasts the operator's stop command.
pub(super) const DRAIN_WAIT: Duration = Duration::from_secs(150);

/// How long to wait for a member that has stopped serving to close the client port that it took
/// over from ZooKeeper.
const CLOSE_WAIT: Duration = Duration::from_secs(3);

/// A command from the coordinator to the agent on one host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum AgentCommand {
    /// Return the member's report, with what this host sees of the old servers.
    Report,
    /// Send this request to the member, and return its report afterwards.
    Request(Request),
    /// Return the report as soon as the member has left the phase `Ready`. Normally it has then
    /// *drained* ZooKeeper's leader, that is, has received its last commit.
    AwaitDrain,
    /// Return the export that the member has written for a rollback.
    SendExport,
    /// Inspect or replace the data of the old server on this host. The reply is an
    /// [`InstallReply`].
    Install {
        installation: Installation,
        /// Whether the agent was started with the `zoo.cfg` of a member (`--via`), whose record
        /// then names that of the old server. Otherwise it was started with the latter
        /// (`--old-via`).
        is_member: bool,
    },
}

/// The reply to [`AgentCommand::Install`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum InstallReply {
    /// The id of the old server, and the export that it had before.
    Done(MemberId, Option<Export>),
    /// The server with this configuration would delete the TTL znodes.
    DeletesTtlZnodes { zoo_cfg: String },
}

/// What to do with the data of an old server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Installation {
    /// Change nothing, and only report which export is installed, if any.
    Look,
    /// Change nothing, and check that Corral's state could replace the data.
    Check {
        /// The epoch of that state. The server's own epoch must not be later.
        epoch: Option<u64>,
        /// Whether that state has TTL znodes, which ZooKeeper keeps only with
        /// `extendedTypesEnabled`.
        has_ttl_znodes: bool,
    },
    /// Replace the data with the snapshot that follows the command, unless it is already installed.
    Write(Export),
}

/// The report of the member with this configuration.
///
/// # Errors
/// Its files cannot be read.
pub fn report(config: &Config) -> Result<Report> {
    Control::of(config).report()
}

/// Sends a request to the member with this configuration, and returns its report afterwards.
///
/// # Errors
/// The member does not run, does not answer, or refuses to switch.
pub fn request(config: &Config, request: &Request) -> Result<Report> {
    let control = Control::of(config);
    let is_switch = matches!(request, Request::Switch { .. });
    let before = control.report()?;
    let cancels_switch = *request == Request::Cancel && !before.record.is_retired;
    if before.has_data && (is_switch || cancels_switch) {
        bail!("this member has taken over already");
    }

    let report = control.request(request)?;
    let is_armed = matches!(report.phase, Phase::Ready | Phase::Drained | Phase::Deciding);
    if is_switch && !is_armed {
        bail!("no switch   {}", report.refusal.as_deref().unwrap_or("the member has restarted"));
    }

    let asks_to_resume = matches!(request, Request::Cancel | Request::Resume);
    if asks_to_resume && report.has_data && report.record.is_retired {
        bail!("this member stays retired, because ZooKeeper serves or may have its export");
    }
    Ok(report)
}

/// Reads one command and answers it. `load` reads `zoo_cfg` as the configuration of a member.
///
/// # Errors
/// The command cannot be read, or has failed.
pub fn run(
    zoo_cfg: Option<&Path>,
    load: impl Fn() -> Result<Config>,
    mut input: impl BufRead,
    mut output: impl Write,
) -> Result<()> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    let command = serde_json::from_str(&line).context(
        "no command on standard input. The command of --via must pass it on, and all hosts need the \
         same Corral",
    )?;

    let answer = match command {
        AgentCommand::Report => serde_json::to_string(&with_old_servers(report(&load()?)?)?),
        AgentCommand::Request(member_request) => serde_json::to_string(&request(&load()?, &member_request)?),
        AgentCommand::AwaitDrain => serde_json::to_string(&await_drain(&Control::of(&load()?))?),
        AgentCommand::SendExport => {
            return Ok(output.write_all(&export::read_retired_snapshot(&Control::of(&load()?))?)?);
        }
        AgentCommand::Install { installation, is_member: true } => {
            let record = Control::of(&load()?).record()?;
            serde_json::to_string(&install(&record.from, &record.old_servers, &installation, input)?)
        }
        AgentCommand::Install { installation, is_member: false } => {
            let zoo_cfg = zoo_cfg.context("--old-via must end with the zoo.cfg of ZooKeeper")?;
            serde_json::to_string(&install(zoo_cfg, &BTreeMap::new(), &installation, input)?)
        }
    };
    Ok(writeln!(output, "{}", answer?)?)
}

/// Adds the state of the old servers, which the member's process may not know. A stopped member
/// sees nothing. A following member sees only the leader, which remains for a tick after it has
/// lost its majority.
fn with_old_servers(mut report: Report) -> Result<Report> {
    let servers = &report.record.old_servers;
    if report.follows() {
        report.old_voters_down = runtime()?.block_on(old_servers::voters_down(servers));
    } else if !report.runs() {
        let serving = runtime()?.block_on(old_servers::find_serving(servers));
        report.zookeeper_serves_at = serving.map(|server| server.address);
    }
    Ok(report)
}

fn await_drain(control: &Control) -> Result<Report> {
    let start = Instant::now();
    loop {
        let report = control.report()?;
        if report.phase != Phase::Ready || start.elapsed() >= DRAIN_WAIT {
            return Ok(report);
        }
        sleep(POLL_INTERVAL);
    }
}

/// Applies `installation` to the old server with this `zoo.cfg`. `known` has the addresses of the
/// old servers, if the agent belongs to a member, and `input` has the snapshot for a `Write`.
fn install(
    zoo_cfg: &Path,
    known: &BTreeMap<MemberId, OldServer>,
    installation: &Installation,
    mut input: impl BufRead,
) -> Result<InstallReply> {
    let server = ZooKeeperConfig::load(zoo_cfg, &LocalHost)?;
    let id = old_servers::id_of(&server);
    let installed = export::installed(&server);

    match installation {
        Installation::Look => {}
        Installation::Check { epoch, has_ttl_znodes } => {
            export::check_installable(&server, *epoch)?;
            if *has_ttl_znodes && !server.is_on("extendedTypesEnabled") {
                return Ok(InstallReply::DeletesTtlZnodes { zoo_cfg: zoo_cfg.display().to_string() });
            }
        }
        Installation::Write(export)
            if installed.as_ref().is_some_and(|present| present.has_same_state(export)) => {}
        Installation::Write(export) => {
            export::check_installable(&server, Some(export.epoch()))?;
            let mut snapshot = Vec::new();
            input.read_to_end(&mut snapshot)?;
            runtime()?.block_on(ensure_stopped(&server, id.and_then(|id| known.get(&id))))?;
            export::install(&server, export, &snapshot)?;
        }
    }

    let id = id.with_context(|| format!("{} has no valid `myid`", server.data_dir.display()))?;
    Ok(InstallReply::Done(id, installed))
}

/// Waits until the old server has stopped. Also probes its `known` addresses, because it may run in
/// another container.
async fn ensure_stopped(server: &ZooKeeperConfig, known: Option<&OldServer>) -> Result<()> {
    let addresses = known.map_or(&[][..], |known| &known.addresses);
    let start = Instant::now();
    loop {
        let answers = matches!(
            ServerState::at_any(addresses).await,
            ServerState::NotServing | ServerState::Serving { .. }
        );
        let running =
            old_servers::running_at(server).await.or_else(|| answers.then(|| addresses.join(" or ")));
        let Some(address) = running else { return Ok(()) };

        ensure!(start.elapsed() < CLOSE_WAIT, "a server runs at {address}: stop it");
        tokio::time::sleep(10 * POLL_INTERVAL).await;
    }
}

fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_have_the_form_of_the_previous_release() {
        for (reply, text) in [
            (InstallReply::Done(MemberId::new(2), None), "[2,null]"),
            (InstallReply::DeletesTtlZnodes { zoo_cfg: "a".to_owned() }, r#"{"zoo_cfg":"a"}"#),
        ] {
            assert_eq!(serde_json::to_string(&reply).unwrap(), text);
            assert_eq!(serde_json::from_str::<InstallReply>(text).unwrap(), reply);
        }
    }
}
