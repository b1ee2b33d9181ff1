//! Holds one connection's permits of the server-wide request limits.
//!
//! The operator may set two of ZooKeeper's limits, which [`RequestThrottle`] counts for the member:
//!
//! * **Requests in flight.** Each write or removal of watches takes a permit. At the limit the
//!   connection is *stalled*: it starts nothing, and asks again after a fixed time.
//! * **Bytes of large requests.** They count from when the length of a frame arrives. A connection
//!   that exceeds the limit is closed.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use node_config::ThrottleConfig;

use super::close::ConnectionEnd;
use super::pipeline::Pipeline;
use crate::overload::throttle::requests::RequestThrottle;
use node_telemetry::metrics::Metrics;
use node_telemetry::stats::RequestInfo;

/// The permits of one connection. They are released on drop.
#[derive(Debug)]
pub(super) struct RequestPermits {
    throttle: Arc<RequestThrottle>,
    /// Its permits for requests in flight.
    in_flight: usize,
    /// The bytes of its large requests.
    large_bytes: usize,
    /// Size of a large request that is announced and has not arrived completely. 0 if there is
    /// none.
    announced_bytes: usize,
    /// When the limit began to block new requests. `None` if it does not.
    stalled_since: Option<Instant>,
    /// When the limit is checked again.
    retry_at: Option<Instant>,
}

impl RequestPermits {
    /// Creates the permits of a connection without requests.
    pub(super) const fn new(throttle: Arc<RequestThrottle>) -> Self {
        Self {
            throttle,
            in_flight: 0,
            large_bytes: 0,
            announced_bytes: 0,
            stalled_since: None,
            retry_at: None,
        }
    }

    /// Returns the size in bytes above which a request is large.
    pub(super) fn large_threshold(&self) -> usize {
        self.throttle.limits.large.map_or(usize::MAX, |large| large.threshold)
    }

    /// Reserves memory for the next frame if it is a large one.
    ///
    /// # Errors
    /// [`ConnectionEnd::LargeRequestLimit`] if the limit for large requests is exceeded.
    pub(super) fn acquire_large(&mut self, bytes: usize, metrics: &Metrics) -> Result<(), ConnectionEnd> {
        let Some(limit) = self.throttle.limits.large.filter(|limit| limit.is_large(bytes)) else {
            return Ok(());
        };
        // The caller asks again after each read, until the whole frame has arrived.
        if self.announced_bytes > 0 {
            return Ok(());
        }

        let bytes_before = self.throttle.large_bytes.fetch_add(bytes, Relaxed);
        self.large_bytes += bytes;
        if bytes_before + bytes > limit.bytes {
            metrics.counts.large_requests_rejected.inc();
            return Err(ConnectionEnd::LargeRequestLimit);
        }
        self.announced_bytes = bytes;
        Ok(())
    }

    /// Records that the announced request has arrived.
    pub(super) const fn large_request_received(&mut self) {
        self.announced_bytes = 0;
    }

    /// Returns whether the next queued request may start. If not, the caller must ask again at
    /// [`Self::retry_at`].
    ///
    /// # Errors
    /// [`ConnectionEnd::StaleRequest`] if the request waited longer than the session timeout, and
    /// the configuration drops such connections.
    pub(super) fn may_start(
        &mut self,
        pipeline: &mut Pipeline<RequestInfo>,
        timeout: Duration,
        metrics: &Metrics,
        now: Instant,
    ) -> Result<bool, ConnectionEnd> {
        // As in ZooKeeper, a login is exempt, because the permits may all wait for the disks.
        let limit = self.throttle.limits.requests.filter(|_| !pipeline.logs_in_next());
        let (Some(limit), Some(front)) = (limit, pipeline.first_queued()) else {
            self.clear_stall();
            return Ok(true);
        };

        let has_capacity = self.throttle.in_flight.load(Relaxed) < limit.max;
        if has_capacity && self.stalled_since.is_none() {
            return Ok(true);
        }

        // Only the time for which the limit has blocked a request counts as its wait.
        let stalled_since = *self.stalled_since.get_or_insert(now);
        let waited = |arrived: Instant| now.saturating_duration_since(stalled_since.max(arrived));
        let front_waited = waited(front.arrived.arrived);
        if limit.stale_latency && front_waited > timeout {
            metrics.counts.stale_requests.inc();
            if limit.drop_stale {
                metrics.counts.stale_requests_dropped.inc_by(pipeline.queued_count() as u64);
                return Err(ConnectionEnd::StaleRequest);
            }
        }

        if !has_capacity {
            if self.retry_at.is_none() {
                self.retry_at = Some(now + limit.stall);
                metrics.counts.request_throttle_wait_count.inc();
            }
            return Ok(false);
        }

        self.clear_stall();
        metrics.summaries.request_throttle_queue_time_ms.record_duration(front_waited);
        if let Some(wait_max) = limit.wait_max {
            let rejected = pipeline.reject_overdue(|request| waited(request.arrived) > wait_max);
            metrics.counts.throttled_ops.inc_by(rejected);
        }
        Ok(true)
    }

    const fn clear_stall(&mut self) {
        self.stalled_since = None;
        self.retry_at = None;
    }

    /// Returns when to check again whether the next request may start.
    pub(super) const fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Records that [`Self::retry_at`] has passed.
    pub(super) const fn end_stall_time(&mut self) {
        self.retry_at = None;
    }

    /// Acquires a permit for a write or a removal of watches.
    pub(super) fn acquire(&mut self) {
        if self.throttle.limits.requests.is_some() {
            self.throttle.in_flight.fetch_add(1, Relaxed);
            self.in_flight += 1;
        }
    }

    /// Releases the permits of completed requests.
    pub(super) fn release_completed(&mut self, pipeline: &Pipeline<RequestInfo>) {
        let ThrottleConfig { requests, large, .. } = &self.throttle.limits;
        if requests.is_some() {
            let in_flight = pipeline.in_flight_count().min(self.in_flight);
            self.throttle.in_flight.fetch_sub(self.in_flight - in_flight, Relaxed);
            self.in_flight = in_flight;
        }
        if large.is_some() {
            let large = (pipeline.large_bytes() + self.announced_bytes).min(self.large_bytes);
            self.throttle.large_bytes.fetch_sub(self.large_bytes - large, Relaxed);
            self.large_bytes = large;
        }
    }
}

impl Drop for RequestPermits {
    fn drop(&mut self) {
        self.throttle.in_flight.fetch_sub(self.in_flight, Relaxed);
        self.throttle.large_bytes.fetch_sub(self.large_bytes, Relaxed);
    }
}
