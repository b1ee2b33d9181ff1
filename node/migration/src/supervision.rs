//! Watches over a serving member after its migration, until `dataDir/migration` is deleted.
//!
//! Nothing can fence ZooKeeper: a reboot may start it with its old data, and clients may still list
//! its addresses. So the member keeps polling those addresses, and raises an alarm if ZooKeeper
//! serves again.
//!
//! The member also keeps answering `corral migrate`, which may begin a rollback to ZooKeeper. It
//! then notes the request in its record and restarts, and [`prepare`](crate::prepare) acts on it.
use std::fs::File;
use std::time::Duration;

use node_server::server::Server;
use proto::ClusterId;
use runtime::log_limiter::LogLimiter;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{error, info};

use super::control::Control;
use super::old_servers::find_serving;
use super::record::MigrationRecord;
use super::report::{Phase, Report, Request};

/// How often to poll ZooKeeper's servers.
const ALARM_INTERVAL: Duration = Duration::from_secs(5);

/// How often to check for a request.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes the reports of a member that has its data, and handles the operator's requests.
pub struct Supervision {
    pub(super) control: Control,
    pub(super) record: MigrationRecord,
    pub(super) report: Report,
    /// The lock on `dataDir/migration`, which shows to the operator's commands that the member
    /// runs.
    pub(super) _lock: File,
}

impl Supervision {
    /// Returns when the member must restart, either to stop serving for a rollback or to discard
    /// its data. Never returns once the migration is finished.
    pub async fn run(&mut self, server: &Server) {
        let old_servers = self.record.old_servers.clone();
        let (alarm, serves_at) = watch::channel(None);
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

        let must_restart = tokio::select! {
            must_restart = self.answer_requests(server, &serves_at) => must_restart,
            () = ask_old_servers => false,
        };
        if !must_restart {
            server.set_zookeeper_serves(false);
            info!("the migration is finished: the old servers are no longer asked");
            std::future::pending::<()>().await;
        }
    }

    /// Publishes reports and answers requests. Returns `true` if the member must restart, and
    /// `false` when the directory is deleted, which ends the migration. `serves_at` has the address
    /// at which ZooKeeper serves, if any.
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

            self.update_cluster_id(server);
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

    /// Keeps the cluster id in the record current. A restore or a forced new ensemble changes it,
    /// and a rollback uses it to find its majority.
    fn update_cluster_id(&mut self, server: &Server) {
        let cluster = server.status().borrow().cluster_id.map(ClusterId::get);
        let Some((origin, cluster)) = self.record.origin.as_mut().zip(cluster) else { return };
        if origin.cluster == cluster {
            return;
        }

        origin.cluster = cluster;
        if let Err(error) = self.control.save(&self.record) {
            error!(error = format!("{error:#}"), "the way back to ZooKeeper may not find this member");
        }
    }

    /// Answers a request. Returns whether the member must restart.
    fn handle(&mut self, request: Request) -> anyhow::Result<bool> {
        let mut record = self.record.clone();
        match request {
            Request::Retire => record.is_retired = true,
            Request::Discard(returned) => record.discard(returned),
            _ => {}
        }

        let must_restart = record != self.record;
        let saved = if must_restart { self.control.save(&record) } else { Ok(()) };
        if must_restart && saved.is_ok() {
            self.report.phase = if record.is_retired { Phase::Exporting } else { Phase::Starting };
        }

        self.control.answer(&self.report)?;
        saved.map(|()| must_restart)
    }
}
