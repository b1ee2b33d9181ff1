//! Compares the names in a certificate with a host.
use std::fmt;
use std::net::IpAddr;

use consensus::HostNames;
use der::Decode as _;
use rustls::CommonState;
use tokio::net::lookup_host;
use x509_cert::Certificate;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// The host names and addresses of a certificate. Without alternative names the common name counts,
/// because ZooKeeper's guide creates such certificates.
#[derive(Debug, Default)]
pub(crate) struct CertificateNames(Vec<String>);

impl CertificateNames {
    /// The names of the other side of a connection; `None` if it has sent no certificate.
    pub(crate) fn of_peer(connection: &CommonState) -> Option<Self> {
        Some(Self(read_names(connection.peer_certificates()?.first()?).unwrap_or_default()))
    }

    /// Whether one of the names is this address or resolves to it. A reverse lookup would ask the
    /// owner of the address.
    pub(crate) async fn resolves_to(&self, address: IpAddr) -> bool {
        if self.contains(&address.to_string()) {
            return true;
        }
        for name in &self.0 {
            if lookup_host((name.as_str(), 0)).await.is_ok_and(|mut all| all.any(|one| one.ip() == address)) {
                return true;
            }
        }
        false
    }
}

impl HostNames for CertificateNames {
    fn contains(&self, host: &str) -> bool {
        if let Ok(address) = host.parse::<IpAddr>() {
            return self.0.iter().any(|name| name.parse() == Ok(address));
        }
        let host = host.trim_end_matches('.');
        self.0.iter().any(|name| match (name.strip_prefix("*."), host.split_once('.')) {
            (Some(domain), Some((_, of_host))) => domain.eq_ignore_ascii_case(of_host),
            _ => name.eq_ignore_ascii_case(host),
        })
    }
}

/// Quoted, because the other side has chosen the text.
impl fmt::Display for CertificateNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.0.join(", ").escape_debug())
    }
}

fn read_names(certificate: &[u8]) -> der::Result<Vec<String>> {
    let certificate = Certificate::from_der(certificate)?;
    let content = certificate.tbs_certificate();
    Ok(match content.get_extension::<SubjectAltName>()? {
        Some((_, names)) => names.0.iter().filter_map(host_of).collect(),
        None => content.subject().common_name()?.into_iter().map(String::from).collect(),
    })
}

fn host_of(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_stands_for_one_label_of_a_name() {
        let names = CertificateNames(["Zoo1", "*.zk.example", "*.0.0.1", "::1"].map(String::from).into());
        for host in ["zoo1", "a.ZK.example.", "0:0::1"] {
            assert!(names.contains(host), "{host}");
        }
        for host in ["zoo1.example", "zoo", "zk.example", "a.b.zk.example", "10.0.0.1", ""] {
            assert!(!names.contains(host), "{host}");
        }
    }
}
