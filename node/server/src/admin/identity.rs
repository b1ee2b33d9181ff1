//! Identifies a running member, so that a command can check which server is behind a mapped port.

use std::fmt;

use consensus::Status;
use node_config::Config;
use proto::ClusterId;

/// The identity that a member reports on its client port and in every AdminServer response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerIdentity {
    /// The cluster id; 0 while it is unknown.
    ensemble: u64,
    member: u64,
    /// Random for each run.
    process: u64,
    /// The port to which the AdminServer's port is mapped, if the member knows it.
    pub published_port: Option<u16>,
}

impl ServerIdentity {
    /// The response header that carries the identity.
    pub const HEADER: &str = "corral-server";

    pub(super) fn of(config: &Config, status: &Status) -> Self {
        let ensemble = status.cluster_id.map_or(0, ClusterId::get);
        let published_port = config.admin.as_ref().and_then(|admin| admin.published_port);
        Self { ensemble, member: config.member.get(), process: config.consensus.boot, published_port }
    }

    /// Parses the output of [`fmt::Display`]. Ignores extra words, which later builds may add.
    pub fn parse(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let ["ensemble", ensemble, "member", member, "process", process, ..] = words[..] else { return None };

        let hex = |number| u64::from_str_radix(number, 16).ok();
        let published_port = match words[6..] {
            ["published", port, ..] => port.parse().ok(),
            _ => None,
        };
        Some(Self {
            ensemble: hex(ensemble)?,
            member: member.parse().ok()?,
            process: hex(process)?,
            published_port,
        })
    }

    /// Whether a command meant for this server may be sent to `other`. One host name may lead to
    /// several members of the ensemble, which is fine. But two processes with the same member id
    /// are an original and its copy.
    pub fn is_served_by(self, other: Self) -> bool {
        let is_same_process = self.process == other.process;
        let is_same_ensemble = self.ensemble != 0 && self.ensemble == other.ensemble;
        is_same_process || (is_same_ensemble && self.member != other.member)
    }
}

impl fmt::Display for ServerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ensemble {:016x} member {} process {:016x}", self.ensemble, self.member, self.process)?;
        self.published_port.map_or(Ok(()), |port| write!(f, " published {port}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_process_or_its_peer_serves_a_command() {
        let identity =
            |ensemble, member, process| ServerIdentity { ensemble, member, process, published_port: None };
        let named = identity(7, 1, 100);

        assert_eq!(ServerIdentity::parse(&format!("{named} more\n")), Some(named));
        assert!(named.is_served_by(named) && named.is_served_by(identity(7, 2, 200)));
        assert!(!named.is_served_by(identity(8, 2, 200)) && !named.is_served_by(identity(7, 1, 200)));
        assert!(!identity(0, 1, 100).is_served_by(identity(0, 2, 200)));
    }
}
