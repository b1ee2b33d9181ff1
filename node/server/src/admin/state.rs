//! Holds the state that is shared by operator requests only.
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use node_core::context::ServerContext;
use parking_lot::Mutex;
use proto::limits::{CONCURRENT_BACKUPS_MAX, CONCURRENT_LISTINGS_MAX};
use runtime::log_limiter::LogLimiter;
use storage::offline::DataDirs;
use tokio::sync::Semaphore;

use super::action::TRACE_MASK;
use super::backup_age::BackupAge;
use super::token::AdminToken;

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
    /// Set once the AdminServer listens.
    pub(super) token: OnceLock<AdminToken>,
}

impl AdminState {
    /// Creates the state that all ports of this member share.
    pub(crate) fn new(context: Arc<ServerContext>) -> Self {
        Self {
            backup_age: Arc::new(BackupAge::read(
                &DataDirs::of(&context.config.consensus).state,
                context.metrics.clone(),
            )),
            context,
            listing_permits: Arc::new(Semaphore::new(CONCURRENT_LISTINGS_MAX)),
            backup_permits: Arc::new(Semaphore::new(CONCURRENT_BACKUPS_MAX)),
            last_backup: Mutex::default(),
            rejected_login_log: LogLimiter::default(),
            digest_permit: Semaphore::new(1),
            trace_mask: AtomicI64::new(TRACE_MASK),
            token: OnceLock::new(),
        }
    }

    /// Writes the token for the AdminServer at these addresses.
    pub(crate) fn issue_token(&self, addresses: &[SocketAddr]) {
        match AdminToken::create(&DataDirs::of(&self.config.consensus).state, addresses) {
            Ok(token) => drop(self.token.set(token)),
            Err(error) => tracing::error!(
                %error,
                "cannot write the file `{}`; backups and maintenance need a login until the next restart",
                AdminToken::FILE_NAME
            ),
        }
    }
}

impl Deref for AdminState {
    type Target = Arc<ServerContext>;

    fn deref(&self) -> &Self::Target {
        &self.context
    }
}
