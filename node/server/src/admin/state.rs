//! Holds the state that only the requests of operators share.
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Instant;

use consensus::LogLimiter;
use node_core::context::ServerContext;
use parking_lot::Mutex;
use proto::limits::{CONCURRENT_BACKUPS_MAX, CONCURRENT_LISTINGS_MAX};
use tokio::sync::Semaphore;

use super::action::TRACE_MASK;
use super::backup_age::BackupAge;

/// An operator's handle on a member: a pointer to its [`ServerContext`], with the limits for
/// expensive commands.
pub(crate) struct AdminState {
    context: Arc<ServerContext>,
    /// Permits for operator requests that list all watches, because each holds the list in memory.
    pub(super) listing_permits: Arc<Semaphore>,
    /// Permits for the backups that are being sent.
    pub(super) backup_permits: Arc<Semaphore>,
    /// When the last backup was requested.
    pub(super) last_backup: Mutex<Option<Instant>>,
    /// When the last backup was saved.
    pub(super) backup_age: Arc<BackupAge>,
    /// Limits the lines about logins that the AdminServer rejects, by address.
    pub(super) rejected_login_log: LogLimiter<IpAddr>,
    /// The permit to compare the state digests of all members.
    pub(super) digest_permit: Semaphore,
    /// ZooKeeper's trace mask. It is stored and returned, but traces nothing.
    pub(super) trace_mask: AtomicI64,
}

impl AdminState {
    /// Creates the state that all ports of this member share.
    pub(crate) fn new(context: Arc<ServerContext>) -> Self {
        Self {
            backup_age: Arc::new(BackupAge::read(
                &consensus::offline::DataDirs::of(&context.config.consensus).state,
                context.metrics.clone(),
            )),
            context,
            listing_permits: Arc::new(Semaphore::new(CONCURRENT_LISTINGS_MAX)),
            backup_permits: Arc::new(Semaphore::new(CONCURRENT_BACKUPS_MAX)),
            last_backup: Mutex::default(),
            rejected_login_log: LogLimiter::default(),
            digest_permit: Semaphore::new(1),
            trace_mask: AtomicI64::new(TRACE_MASK),
        }
    }
}

impl Deref for AdminState {
    type Target = Arc<ServerContext>;

    fn deref(&self) -> &Self::Target {
        &self.context
    }
}
