//! Decides which of ClickHouse Keeper's protocol extensions a new connection gets.
use machine::FeatureLevel;
use proto::limits::KEEPER_REQUEST_BYTES_MAX;
use proto::request::Dialect;

use crate::context::ServerContext;

/// Returns the dialect for the life of a connection, because ClickHouse asks only once for the
/// extensions. So the first connections wait a moment: if ClickHouse starts together with a new
/// ensemble, it must not find the writes missing.
pub(super) async fn keeper_dialect(context: &ServerContext) -> Dialect {
    let has_writes = context.wait_for_feature(FeatureLevel::has_keeper_writes).await;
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
