//! Accompanies a serving member after its migration, until `dataDir/migration` is deleted.
//!
//! Nothing can fence ZooKeeper: a reboot may start it with its old data, and clients may still list
//! it. So the member keeps asking the old addresses, and raises an alarm.
use std::fs::File;
use std::time::Duration;

use consensus::LogLimiter;
use node_server::server::Server;
use proto::ClusterId;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{error, info};

use super::control::Control;
use super::old_servers::find_serving;
use super::record::MigrationRecord;
use super::report::{Phase, Report, Request};

/// Pause between two questions to the old servers.
const ALARM_INTERVAL: Duration = Duration::from_secs(5);

/// Pause between two looks for a request.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// Reports on a member that has its data, and takes the operator's requests.
pub struct Supervision {
    pub(super) control: Control,
    pub(super) record: MigrationRecord,
    pub(super) report: Report,
    pub(super) _lock: File,
}

impl Supervision {
    /// Returns when the member must shut down and start anew, to retire or to discard its data.
    pub async fn run(&mut self, server: &Server) {
        let (old_servers, (alarm, serves_at)) = (self.record.old_servers.clone(), watch::channel(None));
        let ask_old_servers = async {
            let log_limiter = LogLimiter::default();
            loop {
                let address = find_serving(&old_servers).await.map(|server| server.address);
                server.set_zookeeper_serves(address.is_some());
                if address.is_some() && log_limiter.allows(&()) {
                    error!(
                        address,
                        "ZooKeeper serves again, so two clients can hold the same lock: run `corral migrate \
                         --status --via COMMAND` to see what to stop"
                    );
                }
                alarm.send_replace(address);
                sleep(ALARM_INTERVAL).await;
            }
        };
        let restarts = tokio::select! {
            restarts = self.answer_requests(server, &serves_at) => restarts,
            () = ask_old_servers => false,
        };
        if !restarts {
            server.set_zookeeper_serves(false);
            info!("the migration is finished: the old servers are no longer asked");
            std::future::pending::<()>().await;
        }
    }

    /// Returns `true` for a restart, and `false` when the directory is deleted.
    async fn answer_requests(
        &mut self,
        server: &Server,
        serves_at: &watch::Receiver<Option<String>>,
    ) -> bool {
        while self.control.directory.exists() {
            let phase = if server.serves() { Phase::Serving } else { Phase::Starting };
            let epoch = server.serves().then(|| server.epoch());
            let zookeeper_serves_at = serves_at.borrow().clone();
            let has_ttl_znodes = server.has_ttl_znodes();
            let report = Report { phase, epoch, has_ttl_znodes, zookeeper_serves_at, ..self.report.clone() };
            if report != self.report {
                self.control.publish(&report);
                self.report = report;
            }
            self.follow_cluster_id(server);
            if let Some(request) = self.control.open_request() {
                match self.handle(request) {
                    Ok(true) => return true,
                    Ok(false) => {}
                    Err(error) => error!(error = format!("{error:#}"), "request of `corral migrate` failed"),
                }
            }
            sleep(REQUEST_INTERVAL).await;
        }
        false
    }

    /// A restore or a forced new ensemble changes the cluster id, by which the way back finds its
    /// majority.
    fn follow_cluster_id(&mut self, server: &Server) {
        let cluster = server.status().borrow().cluster_id.map(ClusterId::get);
        if let Some((origin, cluster)) = self.record.origin.as_mut().zip(cluster)
            && std::mem::replace(&mut origin.cluster, cluster) != cluster
            && let Err(error) = self.control.save(&self.record)
        {
            error!(error = format!("{error:#}"), "the way back to ZooKeeper may not find this member");
        }
    }

    fn handle(&mut self, request: Request) -> anyhow::Result<bool> {
        let mut record = self.record.clone();
        match request {
            Request::Retire => record.is_retired = true,
            Request::Discard(returned) => record.discard(returned),
            _ => {}
        }
        let restarts = record != self.record;
        let saved = if restarts { self.control.save(&record) } else { Ok(()) };
        if restarts && saved.is_ok() {
            self.report.phase = if record.is_retired { Phase::Exporting } else { Phase::Starting };
        }
        self.control.answer(&self.report)?;
        saved.map(|()| restarts)
    }
}
