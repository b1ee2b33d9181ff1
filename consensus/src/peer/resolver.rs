//! Resolves the host names of peers, and uses the last known addresses while DNS fails.
//!
//! A failover opens new connections, and the name server may have failed together with the leader.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use proto::limits::{NAME_LOOKUP_WAIT, NAME_LOOKUP_WAIT_AT_RECONNECT};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::log_limiter::LogLimiter;

/// The addresses of a host, or why there are none.
type LookupResult = Result<Vec<SocketAddr>, String>;

/// The names that this member has looked up. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Resolver {
    hosts: Arc<Mutex<HashMap<String, Host>>>,
    log_limiter: LogLimiter<String>,
}

#[derive(Debug, Default)]
struct Host {
    /// The result of the last lookup that succeeded.
    known: Option<Vec<SocketAddr>>,
    /// The lookup in progress, and its start. Callers share it, because a lookup that hangs blocks
    /// a thread.
    lookup: Option<(Shared<BoxFuture<'static, LookupResult>>, Instant)>,
}

impl Resolver {
    /// The addresses of `host`, from `look_up`. If that fails or takes longer than
    /// `NAME_LOOKUP_WAIT`, they are the last known addresses.
    ///
    /// The first attempt after a working connection has broken, `is_reconnect`, waits only
    /// `NAME_LOOKUP_WAIT_AT_RECONNECT`.
    ///
    /// # Errors
    /// If the lookup fails and none has ever succeeded.
    pub(super) async fn resolve(
        &self,
        host: &str,
        is_reconnect: bool,
        look_up: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let (known, (lookup, started_at)) = {
            let mut hosts = self.hosts.lock();
            let entry = hosts.entry(host.to_owned()).or_default();
            let lookup = entry.lookup.get_or_insert_with(|| (self.start(host, look_up), Instant::now()));
            (entry.known.clone(), lookup.clone())
        };
        #[cfg(any(test, feature = "simulation"))]
        let known = known.filter(|_| !is_injected(Bug::LastAddressForgotten));
        let Some(known) = known else { return lookup.await.map_err(io::Error::other) };

        let fresh = self.clone().wait_or_warn(host.to_owned(), lookup, started_at, known.clone());
        if !is_reconnect {
            return Ok(fresh.await);
        }

        // The task keeps running, so that a failure is still logged.
        let fresh = timeout(NAME_LOOKUP_WAIT_AT_RECONNECT, runtime::spawn(fresh)).await;
        Ok(fresh.ok().and_then(Result::ok).unwrap_or(known))
    }

    /// The result of the lookup, or else the `known` addresses.
    async fn wait_or_warn(
        self,
        host: String,
        lookup: impl Future<Output = LookupResult>,
        started_at: Instant,
        known: Vec<SocketAddr>,
    ) -> Vec<SocketAddr> {
        let reason = match timeout_at(started_at + NAME_LOOKUP_WAIT, lookup).await {
            Ok(Ok(addresses)) => return addresses,
            Ok(Err(reason)) => reason,
            Err(_) => format!("no answer within {NAME_LOOKUP_WAIT:?}"),
        };

        if self.log_limiter.allows(&host) {
            let addresses: Vec<_> = known.iter().map(SocketAddr::ip).collect();
            warn!(host, ?addresses, reason, "name lookup failed; using the last known addresses");
        }
        known
    }

    /// Runs a lookup in a task of its own, so that a late answer still serves the next caller.
    fn start(
        &self,
        host: &str,
        look_up: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> Shared<BoxFuture<'static, LookupResult>> {
        let hosts = self.hosts.clone();
        let host = host.to_owned();
        let task = runtime::spawn(async move {
            let result = look_up.await.map_err(|error| error.to_string());
            let mut hosts = hosts.lock();
            let entry = hosts.entry(host).or_default();
            entry.lookup = None;
            if let Ok(addresses) = &result {
                entry.known = Some(addresses.clone());
            }
            result
        });
        task.map(|joined| joined.unwrap_or_else(|error| Err(error.to_string()))).boxed().shared()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    const SLOW: Duration = Duration::from_secs(5);

    /// Resolves a name whose lookup takes `time`, and gives `10.0.0.{answer}` or fails.
    async fn resolve(resolver: &Resolver, time: Duration, answer: Option<u8>) -> Option<String> {
        let look_up = async move {
            sleep(time).await;
            answer
                .map(|last| vec![SocketAddr::from(([10, 0, 0, last], 0))])
                .ok_or(io::ErrorKind::NotFound.into())
        };
        Some(resolver.resolve("zk-1", false, look_up).await.ok()?[0].ip().to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn last_known_address_serves_only_while_lookups_fail() {
        let resolver = Resolver::default();
        assert_eq!(resolve(&resolver, Duration::ZERO, None).await, None);
        assert_eq!(resolve(&resolver, SLOW, Some(1)).await.unwrap(), "10.0.0.1");
        assert_eq!(resolve(&resolver, Duration::ZERO, None).await.unwrap(), "10.0.0.1");
        assert_eq!(resolve(&resolver, Duration::ZERO, Some(2)).await.unwrap(), "10.0.0.2");
    }

    #[tokio::test(start_paused = true)]
    async fn reconnect_waits_for_no_slow_lookup_and_the_next_attempt_gets_its_answer() {
        let resolver = Resolver::default();
        resolve(&resolver, Duration::ZERO, Some(1)).await;
        let start = Instant::now();

        let look_up = sleep(NAME_LOOKUP_WAIT / 2).map(|()| Ok(vec![SocketAddr::from(([10, 0, 0, 2], 0))]));
        let addresses = resolver.resolve("zk-1", true, look_up).await.unwrap();
        assert_eq!(addresses[0].ip().to_string(), "10.0.0.1");
        assert_eq!(start.elapsed(), NAME_LOOKUP_WAIT_AT_RECONNECT);
        assert_eq!(resolve(&resolver, SLOW, None).await.unwrap(), "10.0.0.2");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_delays_one_caller_and_serves_later_ones() {
        let resolver = Resolver::default();
        resolve(&resolver, Duration::ZERO, Some(1)).await;
        let start = Instant::now();

        assert_eq!(resolve(&resolver, SLOW, Some(2)).await.unwrap(), "10.0.0.1");
        assert_eq!(resolve(&resolver, SLOW, Some(3)).await.unwrap(), "10.0.0.1");
        assert_eq!(start.elapsed(), NAME_LOOKUP_WAIT);

        sleep(SLOW).await;
        assert_eq!(resolve(&resolver, SLOW, None).await.unwrap(), "10.0.0.2");
    }
}
