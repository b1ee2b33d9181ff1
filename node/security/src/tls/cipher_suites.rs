//! Selects the cipher suites, and lifts the limit on the records of a TLS 1.2 connection.
//!
//! rustls uses an AES-GCM key for at most 2^24 records, because it assumes 16 KiB in each. TLS 1.3
//! then rotates its keys. TLS 1.2 cannot, so rustls closes the connection. But each packet to a
//! client is a separate record, usually under 200 bytes, and a busy client reaches the limit within
//! minutes. Java and OpenSSL have no such limit, so ZooKeeper keeps the connection open.
//!
//! What weakens a key is the amount of data, not the number of records. After 1 TiB, the chance of
//! distinguishing its output from random bytes is about 2^-57, and rustls aims at 2^-60.

use std::sync::LazyLock;

use anyhow::bail;
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, ring};
use rustls::{SupportedCipherSuite, Tls12CipherSuite};

/// The suites of TLS 1.2 without their limit. A provider needs them for the life of the process.
static UNLIMITED_TLS12_SUITES: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
    let unlimited = |suite: &SupportedCipherSuite| {
        let SupportedCipherSuite::Tls12(suite) = *suite else { return None };
        let common = CipherSuiteCommon { confidentiality_limit: u64::MAX, ..suite.common };
        Some(Tls12CipherSuite { common, ..*suite })
    };
    ring::ALL_CIPHER_SUITES.iter().filter_map(unlimited).collect()
});

/// Returns a provider with the suites that have these Java names, or with all if `names` is empty.
pub(super) fn crypto_provider(names: &[String]) -> anyhow::Result<CryptoProvider> {
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but builds quickly")]
    let mut provider = ring::default_provider();
    provider.cipher_suites = provider.cipher_suites.into_iter().map(without_record_limit).collect();

    if !names.is_empty() {
        provider.cipher_suites.retain(|suite| names.contains(&java_name(suite)));
    }
    if provider.cipher_suites.is_empty() {
        let known: Vec<_> = ring::ALL_CIPHER_SUITES.iter().map(java_name).collect();
        bail!("`ciphersuites` contains no supported cipher suite; supported are {}", known.join(", "));
    }
    Ok(provider)
}

/// Lifts the record limit of a TLS 1.2 suite. TLS 1.3 suites are returned unchanged.
fn without_record_limit(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let unlimited = UNLIMITED_TLS12_SUITES.iter().find(|unlimited| unlimited.common.suite == suite.suite());
    unlimited.map_or(suite, SupportedCipherSuite::Tls12)
}

/// For TLS 1.3, rustls prefixes the names of cipher suites with `TLS13_`, Java with `TLS_`.
fn java_name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.strip_prefix("TLS13_").map_or_else(|| name.to_owned(), |rest| format!("TLS_{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_1_2_has_no_record_limit_and_tls_1_3_still_changes_its_keys() {
        let names = ["TLS_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"].map(str::to_owned);
        let limits = crypto_provider(&names).unwrap().cipher_suites.into_iter().map(|suite| match suite {
            SupportedCipherSuite::Tls12(suite) => suite.common.confidentiality_limit,
            SupportedCipherSuite::Tls13(suite) => suite.common.confidentiality_limit,
        });
        assert_eq!(Vec::from_iter(limits), [1 << 24, u64::MAX]);
    }
}
