//! Compares the names in a certificate with a host.
//!
//! A certificate names its hosts in its subject alternative names, or else in the common name (CN)
//! of its subject. An issuer may have *name constraints*, which limit the hosts that it can
//! certify. OpenSSL does not apply them to every common name, so under such an issuer, a common
//! name counts only if OpenSSL has checked it.
use std::fmt;
use std::net::IpAddr;

use der::Decode as _;
use der::oid::db::rfc5280::ID_CE_NAME_CONSTRAINTS;
use openssl::nid::Nid;
use openssl::x509::{GeneralNameRef, X509, X509Ref};
use runtime::socket::HostNames;
use rustls::CommonState;
use tokio::net::lookup_host;
use x509_cert::certificate::{CertificateInner, Raw};

use super::trust::{self, TrustStore};

/// Maximum characters of the names in a log line or an error.
const SHOWN_CHARS_MAX: usize = 256;

/// The host names and addresses of a certificate. If its subject alternative names have neither,
/// the common name is used, because ZooKeeper's guide creates such certificates.
#[derive(Clone, Debug, Default)]
pub struct CertificateNames(Vec<Name>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Name {
    /// A host name, which may contain a wildcard.
    Host(String),
    Address(IpAddr),
}

impl CertificateNames {
    /// The names of the other side of a connection; `None` if it has sent no certificate.
    pub(super) fn of_peer(connection: &CommonState, trust: &TrustStore) -> Option<Self> {
        let chain = trust::decode(connection.peer_certificates()?).unwrap_or_default();
        Some(Self::of(&chain, Some(trust)))
    }

    /// The names of the first certificate of a chain.
    pub(super) fn of(chain: &[X509], trust: Option<&TrustStore>) -> Self {
        let Some(own) = chain.first() else { return Self::default() };
        let alternative = own.subject_alt_names();
        let mut names: Vec<_> = alternative.iter().flatten().filter_map(alternative_name).collect();

        if names.is_empty() {
            let verified_chain = trust.and_then(|trust| trust.path(chain).ok()).unwrap_or_default();
            let is_constrained = verified_chain.iter().skip(1).any(|issuer| has_name_constraints(issuer));
            let common = own.subject_name().entries_by_nid(Nid::COMMONNAME);
            let common = common.filter_map(|entry| entry.data().to_string().ok());
            let usable = common.filter(|name| !is_constrained || is_checked_by_openssl(name));
            names.extend(usable.map(common_name));
        }
        Self(names)
    }

    /// Whether one of the names is this address or resolves to it. A reverse lookup is not used,
    /// because the owner of the address controls its answer.
    pub async fn resolves_to(&self, address: IpAddr) -> bool {
        if self.0.contains(&Name::Address(address)) {
            return true;
        }

        for name in &self.0 {
            let Name::Host(host) = name else { continue };
            if host.parse::<IpAddr>().is_ok() {
                continue;
            }

            let resolved = lookup_host((host.as_str(), 0)).await;
            if resolved.is_ok_and(|mut sockets| sockets.any(|socket| socket.ip() == address)) {
                return true;
            }
        }
        false
    }

    /// Returns the names that `other` lacks; `None` if there are none.
    pub(super) fn missing_in(&self, other: &Self) -> Option<Self> {
        let missing: Vec<_> =
            self.0.iter().filter(|name| !other.contains(&name.to_string())).cloned().collect();
        (!missing.is_empty()).then_some(Self(missing))
    }
}

impl HostNames for CertificateNames {
    fn contains(&self, host: &str) -> bool {
        match host.parse() {
            Ok(address) => self.0.contains(&Name::Address(address)),
            Err(_) => self.0.iter().any(|name| match name {
                Name::Host(pattern) => matches_pattern(pattern, host),
                Name::Address(_) => false,
            }),
        }
    }
}

/// The names are escaped and truncated, because the peer controls the text.
impl fmt::Display for CertificateNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.0.iter().map(Name::to_string).collect::<Vec<_>>().join(", ");
        match all.chars().take(SHOWN_CHARS_MAX).collect::<String>() {
            shown if shown.is_empty() => f.write_str("no host"),
            shown => {
                write!(f, "`{}{}`", shown.escape_debug(), if shown.len() < all.len() { "…" } else { "" })
            }
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(host) => host.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

/// As in ZooKeeper, a wildcard stands for any text without a dot: `*.example` or `zoo*.example`.
fn matches_pattern(pattern: &str, host: &str) -> bool {
    let [pattern, host] = [pattern, host].map(|name| name.trim_end_matches('.').to_ascii_lowercase());
    let Some((before, after)) = pattern.split_once('*') else { return pattern == host };
    host.strip_prefix(before)
        .and_then(|rest| rest.strip_suffix(after))
        .is_some_and(|text| !text.contains('.'))
}

fn alternative_name(name: &GeneralNameRef) -> Option<Name> {
    if let Some(host) = name.dnsname() {
        return Some(Name::Host(host.to_owned()));
    }
    let octets = name.ipaddress()?;
    let address = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    address.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok().map(Name::Address)
}

fn common_name(text: String) -> Name {
    text.parse().map_or(Name::Host(text), Name::Address)
}

/// An issuer that cannot be decoded counts as constrained.
fn has_name_constraints(issuer: &X509Ref) -> bool {
    let decoded = issuer.to_der().ok().and_then(|der| CertificateInner::<Raw>::from_der(&der).ok());
    decoded.is_none_or(|issuer| {
        let mut extensions = issuer.tbs_certificate().extensions().into_iter().flatten();
        extensions.any(|extension| extension.extn_id == ID_CE_NAME_CONSTRAINTS)
    })
}

/// Whether OpenSSL has compared this common name with the name constraints. It does so only for a
/// plain host name with a dot, and would let `zoo2` or `*.example` pass.
fn is_checked_by_openssl(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_plain && !label.is_empty() && !label.starts_with('-') && !label.ends_with('-')
    };
    name.contains('.') && name.split('.').all(is_label) && name.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_stands_for_text_in_one_label_and_addresses_need_their_own_type() {
        let hosts = ["Zoo1", "*.zk.example", "kafka-*.example", "*.0.0.1", "10.0.0.2"];
        let mut names = CertificateNames(hosts.map(|host| Name::Host(host.to_owned())).into());
        names.0.push(common_name("::1".to_owned()));

        for host in ["zoo1", "a.ZK.example.", "kafka-2.example", "0:0::1"] {
            assert!(names.contains(host), "{host}");
        }
        for host in [
            "zoo1.example",
            "zoo",
            "zk.example",
            "a.b.zk.example",
            "kafka-2.a.example",
            "10.0.0.1",
            "10.0.0.2",
            "",
        ] {
            assert!(!names.contains(host), "{host}");
        }
    }

    #[test]
    fn names_are_escaped_and_cut() {
        let names = CertificateNames(vec![Name::Host("a\n".to_owned()), Name::Host("b".repeat(9_000))]);
        assert_eq!(names.to_string(), format!("`a\\n, {}…`", "b".repeat(252)));
    }
}
