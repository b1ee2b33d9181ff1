//! Reloads certificates when their files change. Open connections are not affected.
//!
//! The files are polled and compared by content. Notifications and modification times would miss a
//! symlink that is swapped further up the path, which is how Kubernetes renews a secret.
//!
//! Changed files are first checked for *defects*: reasons why handshakes would fail, such as an
//! expired certificate ([`super::self_check`]). They replace the current certificates unless they
//! add a defect, or lack the revocation list of a trusted authority.
//!
//! The last good files are not copied to `dataDir` for the next start, because that would leave
//! another copy of the private key.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, SystemTime};
use std::{fmt, fs};

use anyhow::Context as _;
use node_config::TlsConfig;
use parking_lot::Mutex;
use rustls_pki_types::UnixTime;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;

use super::acceptor::Acceptor;
use super::context::TlsContext;
use super::review::name_of;
use super::self_check::{Audience, Defect, defects, lost_list, risky_change};
use super::trust::check_dates;
use super::{Connector, key_store};
use node_telemetry::metrics::{CertificateStatus, Metrics};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The last usable certificates of one port.
pub struct ReloadingTls {
    /// The name of the port in logs and metrics.
    port: &'static str,
    config: TlsConfig,
    /// Who verifies this port's certificate, which decides what counts as a defect.
    audience: Audience,
    /// The certificates in use.
    context: Mutex<TlsContext>,
    /// Newer files that were held back for a defect that the current ones lack. They are checked
    /// again at each interval, because a defect such as "not valid yet" passes with time.
    held_back: Mutex<Option<TlsContext>>,
    /// Whether the files, which the next start would use, are unreadable or have a defect.
    are_files_faulty: AtomicBool,
    /// The hash of the files before they were last read, with or without success.
    last_read: Mutex<[u8; 32]>,
}

impl ReloadingTls {
    /// Reads the files for the first time. A defect is only logged: the other members may trust a
    /// certificate that this one does not.
    ///
    /// # Errors
    /// Names the file or the setting that cannot be used.
    pub fn load(port: &'static str, config: &TlsConfig, audience: Audience) -> anyhow::Result<Arc<Self>> {
        let last_read = Mutex::new(hash_of_files(config));
        let context =
            TlsContext::load(config).with_context(|| format!("cannot configure TLS for the {port} port"))?;

        let found = defects(&context, &audience, UnixTime::now());
        warn_of_expired_anchors(port, &context);
        warn_of_missing_lists(port, &context);

        let context = Mutex::new(context);
        let held_back = Mutex::default();
        let are_files_faulty = AtomicBool::default();
        let tls =
            Self { port, config: config.clone(), audience, context, held_back, are_files_faulty, last_read };
        tls.report_loaded(&found);
        Ok(Arc::new(tls))
    }

    /// The acceptor for the next connection.
    pub fn acceptor(&self) -> Acceptor {
        self.context.lock().acceptor.clone()
    }

    /// The connector for the next connection; `None` without a trust store.
    pub fn connector(&self) -> Option<Connector> {
        self.context.lock().connector.clone()
    }

    /// Watches the files and reports when they expire, until it is cancelled.
    pub async fn run(self: Arc<Self>, metrics: Arc<Metrics>) {
        loop {
            self.report_expiry(&metrics);
            tokio::time::sleep(CHECK_INTERVAL).await;
            let tls = self.clone();
            // The task fails only while the runtime shuts down.
            let _ = spawn_blocking(move || tls.reload_if_changed()).await;
        }
    }

    #[expect(clippy::disallowed_methods, reason = "rustls checks certificates by the real clock")]
    fn report_expiry(&self, metrics: &Metrics) {
        let expiry = &mut self.context.lock().expiry;
        let now = SystemTime::now();
        expiry.warn(self.port, now);
        let seconds_left = expiry.seconds_left(now);
        let is_faulty = self.are_files_faulty.load(Relaxed);
        let status = seconds_left.map(|seconds_left| CertificateStatus { seconds_left, is_faulty });
        metrics.certificates.lock().extend(status.map(|status| (self.port, status)));
    }

    /// Fails if the files are faulty.
    pub fn check(&self) -> anyhow::Result<()> {
        let found = defects(&self.context.lock(), &self.audience, UnixTime::now());
        let Some(Defect { reason, .. }) = found.first() else { return Ok(()) };
        anyhow::bail!("the certificate files of the {} port are faulty: {reason}", self.port)
    }

    /// Loads the files if they have changed, and puts them into use unless they make things worse.
    fn reload_if_changed(&self) {
        let hash = hash_of_files(&self.config);
        let has_changed = std::mem::replace(&mut *self.last_read.lock(), hash) != hash;
        let mut held_back = self.held_back.lock();
        if has_changed {
            let loaded = TlsContext::load(&self.config);
            *held_back = loaded.inspect_err(|error| self.report_unusable(&format!("{error:#}"))).ok();
        }
        let Some(next) = held_back.take() else { return };

        let mut current = self.context.lock();
        let now = UnixTime::now();
        let known = defects(&current, &self.audience, now);
        let found = defects(&next, &self.audience, now);

        // A defect that both versions have must not block the renewal, because it makes nothing
        // worse.
        let new_defect = found.iter().find(|new| known.iter().all(|old| old.check != new.check));
        let obstacle = new_defect.map(|defect| defect.reason.clone()).or_else(|| lost_list(&current, &next));
        if let Some(reason) = obstacle {
            if has_changed {
                self.report_unusable(&reason);
            }
            *held_back = Some(next);
            return;
        }

        if let Some(reason) = risky_change(&current, &next) {
            tracing::warn!(port = self.port, reason, "callers may reject the new certificate");
        }
        warn_of_expired_anchors(self.port, &next);
        warn_of_missing_lists(self.port, &next);

        *current = next;
        tracing::info!(port = self.port, "certificates reloaded");
        self.report_loaded(&found);
    }

    fn report_loaded(&self, defects: &[Defect]) {
        self.are_files_faulty.store(!defects.is_empty(), Relaxed);
        if let Some(Defect { reason, .. }) = defects.first() {
            tracing::error!(port = self.port, reason, "certificates are faulty: new connections may fail");
        }
    }

    fn report_unusable(&self, reason: &str) {
        self.are_files_faulty.store(true, Relaxed);
        tracing::warn!(
            port = self.port,
            reason,
            "changed certificates are unusable: the previous ones stay, with their trust store and \
             revocation lists. Correct the files before the next restart"
        );
    }
}

impl fmt::Debug for ReloadingTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

/// An *anchor* is a certificate in the trust store.
fn warn_of_expired_anchors(port: &str, context: &TlsContext) {
    let anchors = context.trust().into_iter().flat_map(|trust| &trust.anchors);
    let mut expired = anchors.filter(|anchor| check_dates(anchor, UnixTime::now()).is_err());
    if let Some(first) = expired.next() {
        let subject = name_of(first);
        let count = expired.count() + 1;
        tracing::warn!(
            port,
            subject,
            count,
            "trusted certificates have expired or are not valid yet; they are still trusted, as in Java"
        );
    }
}

/// A missing list is only a warning, because trust stores often have authorities that no peer uses.
fn warn_of_missing_lists(port: &str, context: &TlsContext) {
    let Some(trust) = context.trust() else { return };
    let mut without_list = trust.anchors.iter().filter(|anchor| !trust.lists.covers(anchor));
    if let Some(first) = without_list.next() {
        let subject = name_of(first);
        let count = without_list.count() + 1;
        tracing::warn!(
            port,
            subject,
            count,
            "trusted authorities have no list in `corral.crlFiles`: what they have issued is rejected"
        );
    }
}

fn hash_of_files(config: &TlsConfig) -> [u8; 32] {
    let stores = config.trust_store.iter().chain([&config.key_store]);
    let files = stores.flat_map(key_store::files).chain(config.revocation_lists.clone());
    files.flat_map(fs::read).fold(Sha256::new(), Sha256::chain_update).finalize().into()
}
