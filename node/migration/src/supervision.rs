//! Watches over a serving member after its migration, until `dataDir/migration` is deleted.
//!
//! Nothing can fence ZooKeeper: a reboot may start it with its old data, and clients may still list
//! its addresses. So the member keeps polling those addresses, and raises an alarm if ZooKeeper
//! serves again.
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

/// How often to poll the old servers.
const ALARM_INTERVAL: Duration = Duration::from_secs(5);

/// How often to check for a request.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes the reports of a member that has its data, and handles the operator's requests.
pub struct Supervision {
    pub(super) control: Control,
    pub(super) record: MigrationRecord,
    pub(super) report: Report,
    pub(super) _lock: File,
}

impl Supervision {
    /// Returns when the member must restart, either to retire or to discard its data.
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

    /// Keeps the cluster id in the record current. A restore or a forced new ensemble changes it,
    /// and the way back uses it to find its majority.
    fn follow_cluster_id(&mut self, server: &Server) {
        let cluster = server.status().borrow().cluster_id.map(ClusterId::get);
        if let Some((origin, cluster)) = self.record.origin.as_mut().zip(cluster)
            && std::mem::replace(&mut origin.cluster, cluster) != cluster
            && let Err(error) = self.control.save(&self.record)
        {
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

        let restarts = record != self.record;
        let saved = if restarts { self.control.save(&record) } else { Ok(()) };
        if restarts && saved.is_ok() {
            self.report.phase = if record.is_retired { Phase::Exporting } else { Phase::Starting };
        }

        self.control.answer(&self.report)?;
        saved.map(|()| restarts)
    }
}
