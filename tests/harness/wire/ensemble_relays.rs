//! Puts a checking relay in front of each member of an ensemble.

use std::net::SocketAddr;

use crate::Ensemble;
use crate::certificates::Certificates;
use crate::relay::{Relay, RelayOptions};

/// One [checking relay](Relay::checking) for each member. They outlast restarts of the members.
#[derive(Debug)]
pub struct EnsembleRelays {
    relays: Vec<Relay>,
    expects_sasl: bool,
}

impl EnsembleRelays {
    /// Relays plain text to the members' client ports.
    pub fn plain(ensemble: &Ensemble) -> Self {
        Self { relays: ensemble.addresses().into_iter().map(Relay::checking).collect(), expects_sasl: false }
    }

    /// The library sees the certificate `server.pem`, and the member sees `client.pem`.
    pub(super) fn tls_with_sasl(ensemble: &Ensemble, files: &Certificates) -> Self {
        let options = RelayOptions {
            client_tls: Some(files.server_config()),
            target_tls: Some(files.client_config(Some(&files.file("client.pem")))),
            is_checked: true,
            ..RelayOptions::default()
        };
        let start = |id| Relay::start(ensemble.secure_address(id), options.clone()).expect("a free port");
        Self { relays: ensemble.ids().map(start).collect(), expects_sasl: true }
    }

    /// The relays, in the order of the member ids.
    pub fn all(&self) -> &[Relay] {
        &self.relays
    }

    /// Address at which a library reaches this member.
    pub fn address(&self, id: usize) -> SocketAddr {
        self.relays[id - 1].address()
    }

    /// Addresses of all relays, in the order of the member ids.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.relays.iter().map(Relay::address).collect()
    }

    /// The addresses as a ZooKeeper connect string.
    pub fn connect_string(&self) -> String {
        let addresses: Vec<String> = self.addresses().iter().map(ToString::to_string).collect();
        addresses.join(",")
    }

    /// Id of the member behind an address that a library has reported.
    ///
    /// # Panics
    /// If no relay has this address.
    #[track_caller]
    pub fn member_at(&self, address: SocketAddr) -> usize {
        let index = self.relays.iter().position(|relay| relay.address() == address);
        index.unwrap_or_else(|| panic!("no relay listens on {address}")) + 1
    }

    /// Number of packets that the relays have checked.
    pub fn packets(&self) -> usize {
        self.relays.iter().map(|relay| relay.findings().packets).sum()
    }

    /// Whether a library has used the relays, and has logged in if it was set up for SASL. The Java
    /// client continues without a login if its configuration is wrong.
    pub fn is_used(&self) -> bool {
        let has_login = self.relays.iter().any(|relay| relay.findings().sasl_logins > 0);
        self.packets() > 0 && (has_login || !self.expects_sasl)
    }

    /// Asserts that the relays [are used](Self::is_used).
    ///
    /// # Panics
    /// If not.
    #[track_caller]
    pub fn assert_used(&self) {
        let findings = Vec::from_iter(self.relays.iter().map(Relay::findings));
        assert!(self.is_used(), "the relays have seen no packet, or no SASL login: {findings:?}");
    }
}
