//! Opens a member's data, and renumbers it if a standalone server has been given its first `myid`.
//!
//! A standalone server runs without `myid`. When it is to grow into an ensemble, the operator gives
//! it server lines and an id, and its data no longer opens under that id. The member then:
//!
//! 1. Checks that the data is that of such an *unnumbered* server.
//! 2. Asks the configured voters for their disks, and waits while the rules in `recovery::decision`
//!    refuse the start, for example because a voter is silent.
//! 3. Renumbers the data, or discards it if no client has ever written to it, and opens it again.

use std::time::Duration;

use machine::Machine;
use proto::ClusterId;
use runtime::blocking;
use runtime::log_limiter::LogLimiter;
use runtime::{Config, Fault};
use storage::offline::UnnumberedServer;
use tokio::time::sleep;
use tracing::info;

use super::resources::{self, Resources};
use crate::bootstrap::data_probe;
use crate::bootstrap::join::report;
use crate::peer::TcpTransport;
use crate::recovery::decision::{Situation, Step, decide};
use crate::recovery::{Disk, PeerLogState};

/// Pause between two requests to a voter that does not answer.
const PAUSE: Duration = Duration::from_millis(100);

/// Opens the log and the state. Those of a standalone server without an id get this member's id.
pub(super) async fn open_or_renumber(
    config: &Config,
    network: &TcpTransport,
    in_memory: Option<Machine>,
) -> Result<Resources, Fault> {
    let open = |in_memory| {
        let network = network.clone();
        on_disk(config, |config| resources::open(config, network, in_memory))
    };
    let fault = match open(in_memory).await {
        Err(fault @ Fault::Other(_)) => fault,
        opened => return opened,
    };

    // Return the fault, unless the missing id explains it.
    let server = on_disk(config, |config| UnnumberedServer::find(config).ok_or(fault)).await?;

    // An operator may have copied `dataDir` to the new hosts, and each copy would lead on its own.
    // Each copy waits here too and does not answer, so none of them starts.
    let mut situation = situation_of(config, &server);
    let log_limiter = LogLimiter::default();
    let old_dirs = loop {
        situation.answers = data_probe::ask_as_foreign_member(config, network).await;
        match decide(&situation) {
            (Step::Refuse, Some(not_ready_reason)) => report(&not_ready_reason, &log_limiter),
            (Step::BeginEmpty, _) => break on_disk(config, |config| server.discard(config)).await?,
            _ => break on_disk(config, |config| server.renumber(config)).await?,
        }
        sleep(PAUSE).await;
    };

    info!(
        member = %config.member, ?old_dirs,
        "the single server has taken its id; the old directories can be deleted"
    );
    open(None).await
}

/// The situation of a single server, before any peer has answered.
fn situation_of(config: &Config, server: &UnnumberedServer) -> Situation {
    Situation {
        id: config.member,
        configured_voters: config.voters(),
        disk: Disk {
            // No peer shares this id. A peer with the real id would be a copy that leads on its
            // own.
            cluster: ClusterId::new(u64::MAX),
            log: PeerLogState { last_log_id: Some(server.last()), ..PeerLogState::default() },
            voters: vec![[config.member].into()],
            ..Disk::default()
        },
        is_single: true,
        is_written: server.is_written(),
        ..Situation::default()
    }
}

/// Runs `work` on a thread that may block.
async fn on_disk<T: Send + 'static>(
    config: &Config,
    work: impl FnOnce(&Config) -> Result<T, Fault> + Send + 'static,
) -> Result<T, Fault> {
    let config = config.clone();
    blocking(move || work(&config)).await
}
