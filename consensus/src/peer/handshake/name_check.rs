//! Checks that a caller's certificate names the host of the member that it claims to be.

use std::sync::Arc;

use proto::MemberId;
use tonic::service::Interceptor;
use tonic::{Request, Status};
use tracing::warn;

use super::HostNames;
use crate::membership::addresses::PeerAddresses;
use crate::peer::identity::caller_id;
use crate::runtime::log_limiter::LogLimiter;

/// An authority usually signs for clients and other services too, so its signature is not enough.
#[derive(Clone, Debug)]
pub(crate) struct NameCheck {
    addresses: PeerAddresses,
    log_limiter: LogLimiter<MemberId>,
}

impl NameCheck {
    pub(crate) fn new(addresses: PeerAddresses) -> Self {
        Self { addresses, log_limiter: LogLimiter::default() }
    }

    /// Runs this check first, because `next` records what the caller claims.
    pub(crate) fn before<I: Interceptor + Clone>(&self, mut next: I) -> impl Interceptor + Clone + use<I> {
        let names = self.clone();
        move |request| names.check(&request).and_then(|()| next.call(request))
    }

    fn check(&self, request: &Request<()>) -> Result<(), Status> {
        let Some(Some(names)) = request.extensions().get::<Option<Arc<dyn HostNames>>>() else {
            return Ok(());
        };
        let peer = MemberId::new(caller_id(request)?);
        let reason = match &self.addresses.hosts(peer)[..] {
            hosts if hosts.iter().any(|host| names.contains(host)) => return Ok(()),
            [host, ..] => format!("the certificate names {names}, but member {peer} is {host}"),
            [] => format!("the certificate names {names}, but no server line has a member {peer}"),
        };
        if self.log_limiter.allows(&peer) {
            warn!(%peer, reason, "rejected a call");
        }
        // Not "permission denied", from which a new member concludes that the ensemble has begun.
        Err(Status::unauthenticated(reason))
    }
}
