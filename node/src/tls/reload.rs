//! Reloads certificates when their files change. Open connections are not affected.
//!
//! It compares the content at intervals. Notifications and modification times would miss the
//! exchange of a link further up the path, with which Kubernetes renews a secret.
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fmt, fs};

use anyhow::Context as _;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;
use tokio_rustls::TlsAcceptor;

use super::context::TlsContext;
use super::{Connector, key_store};
use crate::config::TlsConfig;
use crate::metrics::Metrics;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The last usable certificates of one port.
pub(crate) struct ReloadingTls {
    /// The name of the port in logs and metrics.
    port: &'static str,
    config: TlsConfig,
    context: Mutex<TlsContext>,
    /// Newer files whose certificate is outside its dates. They wait while the present one is not.
    waiting: Mutex<Option<TlsContext>>,
    /// The hash of the files before they were last read, with or without success.
    last_read: Mutex<[u8; 32]>,
}

impl ReloadingTls {
    /// Reads the files for the first time.
    ///
    /// # Errors
    /// Names the file or the setting that cannot be used.
    pub(crate) fn load(port: &'static str, config: &TlsConfig) -> anyhow::Result<Arc<Self>> {
        let last_read = Mutex::new(hash_of_files(config));
        let context =
            TlsContext::load(config).with_context(|| format!("cannot configure TLS for the {port} port"))?;
        let (context, waiting) = (Mutex::new(context), Mutex::default());
        Ok(Arc::new(Self { port, config: config.clone(), context, waiting, last_read }))
    }

    /// The acceptor for the next connection.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.context.lock().acceptor.clone()
    }

    /// The connector for the next connection; `None` without a trust store.
    pub(crate) fn connector(&self) -> Option<Connector> {
        self.context.lock().connector.clone()
    }

    /// Follows the files and reports the expiry, until it is cancelled.
    pub(crate) async fn run(self: Arc<Self>, metrics: Arc<Metrics>) {
        loop {
            self.report_expiry(&metrics);
            tokio::time::sleep(CHECK_INTERVAL).await;
            let tls = self.clone();
            // It fails only while the runtime shuts down.
            let _ = spawn_blocking(move || tls.reload_if_changed()).await;
        }
    }

    #[expect(clippy::disallowed_methods, reason = "rustls checks certificates by the real clock")]
    fn report_expiry(&self, metrics: &Metrics) {
        let (expiry, now) = (&mut self.context.lock().expiry, SystemTime::now());
        expiry.warn(self.port, now);
        metrics
            .certificate_seconds_left
            .lock()
            .extend(expiry.seconds_left(now).map(|left| (self.port, left)));
    }

    fn reload_if_changed(&self) {
        let hash = hash_of_files(&self.config);
        let has_changed = std::mem::replace(&mut *self.last_read.lock(), hash) != hash;
        let mut waiting = self.waiting.lock();
        if has_changed {
            let loaded = TlsContext::load(&self.config);
            *waiting = loaded.inspect_err(|error| self.report_unusable(&format!("{error:#}"))).ok();
        }
        if let Some(context) = waiting.take_if(|next| next.is_valid() || !self.context.lock().is_valid()) {
            *self.context.lock() = context;
            tracing::info!(port = self.port, "certificates reloaded");
        } else if has_changed && waiting.is_some() {
            self.report_unusable(
                "the certificate has expired or is not valid yet; trust store and revocation lists wait too",
            );
        }
    }

    fn report_unusable(&self, reason: &str) {
        tracing::warn!(port = self.port, reason, "changed certificates are unusable: the previous ones stay");
    }
}

impl fmt::Debug for ReloadingTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

fn hash_of_files(config: &TlsConfig) -> [u8; 32] {
    let stores = config.trust_store.iter().chain([&config.key_store]);
    let files = stores.flat_map(key_store::files).chain(config.revocation_lists.clone());
    files.flat_map(fs::read).fold(Sha256::new(), Sha256::chain_update).finalize().into()
}
