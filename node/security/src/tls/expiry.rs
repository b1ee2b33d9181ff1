//! Warns before a certificate expires, and after a revocation list has become outdated.
use std::time::{Duration, SystemTime};

use openssl::x509::X509;

use super::revocation::RevocationLists;
use super::trust::unix_seconds;

const DAY_SECONDS: i64 = 86_400;

/// A warning is logged when this many days are left. 0 means that the certificate has expired.
const WARNING_DAYS: [i64; 3] = [0, 7, 30];

/// When a certificate chain and the revocation lists expire, and which warnings were logged.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// When the first certificate of the chain expires.
    chain_end: Option<SystemTime>,
    /// When the first revocation list becomes outdated. Set to `None` once its warning is logged.
    lists_end: Option<SystemTime>,
    /// The days left at the last warning about the chain, rounded up to its threshold.
    warned_at: Option<i64>,
}

impl Expiry {
    pub(super) fn of(chain: &[X509], lists: &RevocationLists) -> Self {
        let time =
            |seconds: i64| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0));
        let chain_end = chain.iter().filter_map(|certificate| unix_seconds(certificate.not_after())).min();
        Self { chain_end: chain_end.map(time), lists_end: lists.next_update().map(time), warned_at: None }
    }

    /// Seconds until the first certificate of the chain expires; negative afterwards.
    pub(super) fn seconds_left(&self, now: SystemTime) -> Option<i64> {
        Some(match self.chain_end?.duration_since(now) {
            Ok(left) => left.as_secs().cast_signed(),
            Err(past) => -past.duration().as_secs().cast_signed(),
        })
    }

    /// Logs the warnings that have become due.
    pub(super) fn warn(&mut self, port: &str, now: SystemTime) {
        match self.next_warning(now) {
            Some(0) => {
                tracing::error!(
                    port,
                    "certificate has expired: new connections fail until it is renewed, unless the caller \
                     has this very certificate in its trust store"
                );
            }
            Some(days) => tracing::warn!(port, "certificate expires within {days} days: renew the key store"),
            None => {}
        }

        if self.lists_end.take_if(|end| *end < now).is_some() {
            tracing::warn!(
                port,
                "a revocation list is outdated: it still applies, but may lack certificates"
            );
        }
    }

    /// Returns the entry of [`WARNING_DAYS`] that has been reached, the first time only.
    fn next_warning(&mut self, now: SystemTime) -> Option<i64> {
        let left = self.seconds_left(now)?;
        let days = WARNING_DAYS.into_iter().find(|days| left <= days * DAY_SECONDS)?;

        let is_new = self.warned_at != Some(days);
        self.warned_at = Some(days);
        is_new.then_some(days)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_warning_is_logged_once() {
        let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_hours(24 * number);
        let mut expiry = Expiry { chain_end: Some(day(90)), ..Expiry::default() };
        let warnings: Vec<_> =
            (0..100).filter_map(|now| Some((now, expiry.next_warning(day(now))?))).collect();
        assert_eq!(warnings, [(60, 30), (83, 7), (90, 0)]);
        assert_eq!(expiry.seconds_left(day(91)), Some(-DAY_SECONDS));
    }
}
