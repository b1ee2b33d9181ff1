//! Checks that a caller's certificate names the host of the member that it claims to be.
//!
//! ZooKeeper compares the certificate with the caller's own address instead. Every host with a
//! certificate from the same CA passes that check.

use proto::MemberId;
use runtime::log_limiter::LogLimiter;
use tonic::service::Interceptor;
use tonic::{Request, Status};
use tracing::warn;

use super::incoming::Caller;
use crate::membership::addresses::PeerAddresses;
use crate::peer::identity::caller_id;

/// Checks the names in a certificate. A valid signature is not enough, because the CA usually signs
/// for clients and other services too.
#[derive(Clone, Debug)]
pub(crate) struct NameCheck {
    addresses: PeerAddresses,
    log_limiter: LogLimiter<MemberId>,
    unknown_log_limiter: LogLimiter<MemberId>,
}

impl NameCheck {
    pub(crate) fn new(addresses: PeerAddresses) -> Self {
        Self { addresses, log_limiter: LogLimiter::default(), unknown_log_limiter: LogLimiter::default() }
    }

    /// Runs this check first, because `next` records what the caller claims. A call that passes
    /// both admits its connection.
    pub(crate) fn before<I: Interceptor + Clone>(&self, mut next: I) -> impl Interceptor + Clone + use<I> {
        let names = self.clone();
        move |request| {
            names.check(&request)?;
            let request = next.call(request)?;
            if let Some(caller) = request.extensions().get::<Caller>() {
                caller.admitted.notify_one();
            }
            Ok(request)
        }
    }

    fn check(&self, request: &Request<()>) -> Result<(), Status> {
        let Some(Caller { names: Some(names), .. }) = request.extensions().get() else {
            return Ok(());
        };

        let peer = caller_id(request)?;
        let hosts = self.addresses.hosts(peer);
        let reason = match &hosts[..] {
            hosts if hosts.iter().any(|host| names.contains(host)) => return Ok(()),
            [host, ..] => format!("the certificate names {names}, but member {peer} is {host}"),
            [] => format!("the certificate names {names}, but no server line has a member {peer}"),
        };

        // A caller can make up any number of ids, which must not hide the log lines about real
        // members.
        let log_limiter = if hosts.is_empty() { &self.unknown_log_limiter } else { &self.log_limiter };
        if log_limiter.allows(&peer) {
            warn!(%peer, reason, "rejected a peer");
        }

        // Not "permission denied", from which a new member concludes that the ensemble already
        // exists.
        Err(Status::unauthenticated(reason))
    }
}
