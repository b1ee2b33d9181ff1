//! Holds the state that is shared by operator requests only.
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

/// A member's [`ServerContext`], plus the limits for expensive admin commands.
pub(crate) struct AdminState {
    context: Arc<ServerContext>,
    /// Limits concurrent listings of all watches, because each holds the whole list in memory.
    pub(super) listing_permits: Arc<Semaphore>,
    /// Limits the number of backups in flight.
    pub(super) backup_permits: Arc<Semaphore>,
    /// When the last backup was requested.
    pub(super) last_backup: Mutex<Option<Instant>>,
    /// When the last backup was saved.
    pub(super) backup_age: Arc<BackupAge>,
    /// Rate-limits the log lines about rejected AdminServer logins, per address.
    pub(super) rejected_login_log: LogLimiter<IpAddr>,
    /// Allows one comparison of the members' state digests at a time.
    pub(super) digest_permit: Semaphore,
    /// ZooKeeper's trace mask. It is stored and reported, but has no effect.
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
