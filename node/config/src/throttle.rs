//! Reads the limits on requests and new connections that apply across all clients.
//!
//! See `proto/protocol.md`, "Limits and throttling".
use std::time::Duration;

use super::error::ConfigError;
use super::settings::Settings;

/// Default limit of the writes in flight.
const DEFAULT_OUTSTANDING: usize = 1_000;

/// Limits on requests and new connections across all clients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ThrottleConfig {
    /// About how many writes all connections have in flight while several sessions write.
    pub outstanding: usize,
    /// Limit on the rate of new connections; `None` for no limit.
    pub connections: Option<ConnectionThrottleConfig>,
    /// Limit on requests in flight; `None` if only the per-connection limits apply.
    pub requests: Option<RequestThrottleConfig>,
    /// Limit on the bytes of large requests; `None` for no limit.
    pub large: Option<LargeRequestLimit>,
}

/// A token bucket for new connections: each connect request takes tokens, and time refills the
/// bucket. The names are those of ZooKeeper's keys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ConnectionThrottleConfig {
    /// Capacity of the bucket.
    pub tokens: u32,
    /// Interval at which `fill_count` tokens are added.
    pub fill_time: Duration,
    /// Tokens added after each `fill_time`.
    pub fill_count: u32,
    /// Shortest time between two changes of the drop probability. `None` disables random drops:
    /// connections are rejected only when the bucket has too few tokens.
    pub freeze_time: Option<Duration>,
    /// Added to the drop probability when the bucket is empty.
    pub drop_increase: f64,
    /// Subtracted from the drop probability when the bucket is nearly full.
    pub drop_decrease: f64,
    /// Fraction of the tokens that may be missing in a nearly full bucket.
    pub decrease_ratio: f64,
    /// Tokens for a new session.
    pub open_weight: u32,
    /// Tokens for a reconnect to an existing session.
    pub renew_weight: u32,
}

/// Limit on requests in flight, and the treatment of requests that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestThrottleConfig {
    /// Largest number of requests in flight.
    pub max: usize,
    /// Interval at which waiting requests check for a free slot.
    pub stall: Duration,
    /// Requests that waited longer are rejected; `None` for no limit.
    pub wait_max: Option<Duration>,
    /// Whether a request is stale after waiting longer than its session timeout.
    pub stale_latency: bool,
    /// Whether a stale request closes its connection.
    pub drop_stale: bool,
}

/// Limit on the bytes of large requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargeRequestLimit {
    /// A request with more bytes is large.
    pub threshold: usize,
    /// Total bytes of all large requests. A request that would exceed this limit closes its
    /// connection.
    pub bytes: usize,
}

impl LargeRequestLimit {
    /// Whether a request of this size is large.
    pub const fn is_large(&self, bytes: usize) -> bool {
        bytes > self.threshold
    }
}

/// Reads the limits. `voters` is the number of voters that share `globalOutstandingLimit`.
///
/// # Errors
/// A value is invalid.
pub(super) fn throttle(settings: &Settings, voters: usize) -> Result<ThrottleConfig, ConfigError> {
    let outstanding =
        settings.number("globalOutstandingLimit", 1..=usize::MAX)?.unwrap_or(DEFAULT_OUTSTANDING);
    Ok(ThrottleConfig {
        // ZooKeeper's leader holds the requests of all followers, so each follower gets only a
        // share of the limit. Observers get the whole limit.
        outstanding: if voters > 2 { (outstanding / (voters - 1)).max(1) } else { outstanding },
        connections: connection_throttle(settings)?,
        requests: request_throttle(settings)?,
        large: large_request_limit(settings)?,
    })
}

fn connection_throttle(settings: &Settings) -> Result<Option<ConnectionThrottleConfig>, ConfigError> {
    // Each setting has the name of a system property, and another one in ZooKeeper's administrator
    // guide.
    let number = |names: [&str; 2], minimum: i64, default: i64| -> Result<i64, ConfigError> {
        let key = configured_name(settings, names);
        Ok(settings.number(key, minimum..=i64::from(i32::MAX))?.unwrap_or(default))
    };
    let fraction = |names: [&str; 2], default: f64| -> Result<f64, ConfigError> {
        let key = configured_name(settings, names);
        Ok(settings.number(key, 0.0..=1.0)?.unwrap_or(default))
    };
    let count = |number: i64| u32::try_from(number).unwrap_or(0);
    let millis = |number: i64| u64::try_from(number).ok().map(Duration::from_millis);

    let tokens = number(["connection_throttle_tokens", "connectionMaxTokens"], 0, 0)?;
    let fill_time = number(["connection_throttle_fill_time", "connectionTokenFillTime"], 1, 1)?;
    let fill_count = number(["connection_throttle_fill_count", "connectionTokenFillCount"], 1, 1)?;
    let freeze_time = number(["connection_throttle_freeze_time", "connectionFreezeTime"], -1, -1)?;
    let drop_increase = fraction(["connection_throttle_drop_increase", "connectionDropIncrease"], 0.02)?;
    let drop_decrease = fraction(["connection_throttle_drop_decrease", "connectionDropDecrease"], 0.002)?;
    let decrease_ratio = fraction(["connection_throttle_decrease_ratio", "connectionDecreaseRatio"], 0.0)?;

    let weighted = settings.flag("connection_throttle_weight_enabled")?.unwrap_or(false);
    let weight = |key: &str, default: u32| -> Result<u32, ConfigError> {
        let weight = settings.number(key, 1..=i32::MAX.cast_unsigned())?.unwrap_or(default);
        Ok(if weighted { weight } else { 1 })
    };
    let open_weight = weight("connection_throttle_global_session_weight", 3)?;
    let renew_weight = weight("connection_throttle_renew_session_weight", 2)?;

    Ok((tokens > 0).then_some(ConnectionThrottleConfig {
        tokens: count(tokens),
        fill_time: millis(fill_time).unwrap_or_default(),
        fill_count: count(fill_count),
        freeze_time: millis(freeze_time),
        drop_increase,
        drop_decrease,
        decrease_ratio,
        open_weight,
        renew_weight,
    }))
}

fn request_throttle(settings: &Settings) -> Result<Option<RequestThrottleConfig>, ConfigError> {
    let millis = |names: [&str; 2], default: u64| -> Result<u64, ConfigError> {
        let key = configured_name(settings, names);
        Ok(settings.number(key, 0..=u64::from(u32::MAX))?.unwrap_or(default))
    };
    let flag = |names: [&str; 2], default: bool| -> Result<bool, ConfigError> {
        Ok(settings.flag(configured_name(settings, names))?.unwrap_or(default))
    };

    let max = settings
        .number(
            configured_name(settings, ["request_throttle_max_requests", "requestThrottleLimit"]),
            0..=usize::MAX,
        )?
        .unwrap_or(0);
    let stall = millis(["request_throttle_stall_time", "requestThrottleStallTime"], 100)?;
    let wait_max = millis(["throttled_op_wait_time", "throttledOpWaitTime"], 0)?;
    let drop_stale = flag(["request_throttle_drop_stale", "requestThrottleDropStale"], true)?;
    let stale_latency = flag(["request_stale_latency_check", "requestStaleLatencyCheck"], false)?;

    Ok((max > 0).then_some(RequestThrottleConfig {
        max,
        stall: Duration::from_millis(stall.max(1)),
        wait_max: (wait_max > 0).then(|| Duration::from_millis(wait_max)),
        stale_latency,
        drop_stale,
    }))
}

fn large_request_limit(settings: &Settings) -> Result<Option<LargeRequestLimit>, ConfigError> {
    let threshold = settings.number("largeRequestThreshold", -1..=i64::from(i32::MAX))?;
    let bytes = settings.number("largeRequestMaxBytes", 1..=usize::MAX)?.unwrap_or(100 << 20);
    let threshold = threshold.and_then(|threshold| usize::try_from(threshold).ok());
    Ok(threshold.map(|threshold| LargeRequestLimit { threshold, bytes }))
}

/// Returns whichever of a setting's two names is set. The first wins if both or neither are.
fn configured_name<'a>(settings: &Settings, [property, guide]: [&'a str; 2]) -> &'a str {
    if settings.text(property).is_none() && settings.text(guide).is_some() { guide } else { property }
}
