//! Tells an operator why a connection to a peer has failed.

use std::error::Error;
use std::io::{self, ErrorKind};

/// Why a call has not reached a peer. In the text, "it" is that peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionFailure {
    /// The name server has no address for it.
    #[error("its host name cannot be resolved")]
    UnknownName,
    /// Nothing listens at its address.
    #[error("its peer port refuses connections")]
    Refused,
    /// No packet comes back, or a router reports that there is no route.
    #[error("its peer port does not respond")]
    Silent,
    /// TLS or the proof of the secret has failed, for this reason.
    #[error("{0}")]
    Handshake(String),
    /// It has accepted the connection, and then closed it without an answer.
    #[error(
        "it closes the connection: either that is not its peer port, or TLS or the peer secret does not match"
    )]
    Closed,
}

impl ConnectionFailure {
    /// Finds the cause in the error of a call.
    pub(super) fn of(error: &(dyn Error + 'static)) -> Self {
        let causes = || std::iter::successors(Some(error), |&cause| cause.source());
        if let Some(failure) = causes().find_map(<dyn Error>::downcast_ref::<Self>) {
            return failure.clone();
        }

        // hyper's connector has no public type for this error.
        let is_lookup = causes().any(|cause| cause.to_string().starts_with("dns error"));
        let kind = causes().find_map(<dyn Error>::downcast_ref::<io::Error>).map(io::Error::kind);
        match kind {
            _ if is_lookup => Self::UnknownName,
            Some(ErrorKind::ConnectionRefused) => Self::Refused,
            Some(ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => {
                Self::Silent
            }
            _ => Self::Closed,
        }
    }

    /// What the operator can do, in complete sentences.
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::UnknownName => "Check the host names in the server lines, and the name server.",
            Self::Refused => {
                "Start the members that are down. If they are running, check the addresses in the server \
                 lines. Start no member with data from before a forced new ensemble or a restore."
            }
            Self::Silent => "Check that the host is up, and that no firewall blocks its peer port.",
            Self::Closed => {
                "Check the ports in its server line. Then compare `sslQuorum` and `corral.peerSecretFile` of both \
                 members."
            }
            Self::Handshake(_) => {
                "Compare `sslQuorum`, the certificates and `corral.peerSecretFile` of both members. Their logs \
                 have details."
            }
        }
    }
}
