//! Decides which of Keeper's extensions a new connection gets.
use std::time::Duration;

use machine::{FeatureLevel, Machine};
use proto::limits::{KEEPER_LEVEL_TIMEOUT, KEEPER_REQUEST_BYTES_MAX};
use proto::request::Dialect;
use tokio::time::{Instant, sleep};

use crate::context::ServerContext;

/// How often a waiting connection looks at the feature level.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the dialect for the life of a connection, because ClickHouse asks only once for the
/// extensions. So the first connections wait a moment: if ClickHouse starts together with a new
/// ensemble, it must not find the writes missing.
pub(super) async fn keeper_dialect(context: &ServerContext) -> Dialect {
    let has_writes = || context.consensus.read(Machine::feature_level).has_keeper_writes();
    let allowed = FeatureLevel::from_number(context.config.consensus.feature_levels.allowed);
    let deadline = *context.first_keeper_client.get_or_init(Instant::now) + KEEPER_LEVEL_TIMEOUT;
    while !has_writes() && allowed.is_none_or(FeatureLevel::has_keeper_writes) && Instant::now() < deadline {
        sleep(CHECK_INTERVAL).await;
    }
    let has_writes = has_writes();
    if !has_writes && context.client_limit_log.allows(&"feature level") {
        tracing::warn!(
            "ClickHouse gets only the reads of Keeper's extensions, because the writes need feature level 2: run \
             `corral level raise` until it shows 2, and then SYSTEM RECONNECT ZOOKEEPER in ClickHouse"
        );
    }
    Dialect::Keeper {
        has_writes,
        request_bytes_max: context.config.clients.frame_bytes.max(KEEPER_REQUEST_BYTES_MAX),
    }
}
