//! Describes the keys that limit requests and new connections.
use super::topic::{Topic, row};

/// Limits on the requests of all clients together.
pub(super) const REQUESTS: Topic = Topic {
    title: "Throttling of requests",
    introduction: None,
    rows: &[
        row(
            &["globalOutstandingLimit"],
            "1000",
            "about how many writes the connections of a member have in flight while several sessions \
             write. Each connection has at least one. With three or more voters, each voter gets `limit \
             / (voters − 1)`",
        ),
        row(&["largeRequestThreshold"], "-1", "size in bytes above which a request is large; -1 for never"),
        row(
            &["largeRequestMaxBytes"],
            "104857600",
            "most bytes of all large requests together. A request that exceeds this limit closes its \
             connection",
        ),
        row(
            &["request_throttle_max_requests", "requestThrottleLimit"],
            "0",
            "most writes in flight on the member; further requests wait. 0 for no limit, and \
             the keys below then have no effect",
        ),
        row(
            &["request_throttle_stall_time", "requestThrottleStallTime"],
            "100",
            "interval in ms at which a waiting request checks the limit again",
        ),
        row(
            &["throttled_op_wait_time", "throttledOpWaitTime"],
            "0",
            "wait in ms after which a request may be answered `ThrottledOp` (-127); 0 for never",
        ),
        row(
            &["request_stale_latency_check", "requestStaleLatencyCheck"],
            "`false`",
            "whether a request is stale when it has waited longer than its session timeout",
        ),
        row(
            &["request_throttle_drop_stale", "requestThrottleDropStale"],
            "`true`",
            "whether a stale request closes its connection",
        ),
    ],
};

/// The token bucket for connect requests.
pub(super) const CONNECTIONS: Topic = Topic {
    title: "Throttling of new connections",
    introduction: Some(
        "Each connect request takes tokens from a bucket. If the bucket has too few, the member closes \
         the connection.",
    ),
    rows: &[
        row(
            &["connection_throttle_tokens", "connectionMaxTokens"],
            "0",
            "capacity of the bucket. 0 for no limit, and the keys below then have no effect",
        ),
        row(
            &["connection_throttle_fill_time", "connectionTokenFillTime"],
            "1",
            "interval in ms at which tokens are added",
        ),
        row(
            &["connection_throttle_fill_count", "connectionTokenFillCount"],
            "1",
            "tokens that are added in each interval",
        ),
        row(
            &["connection_throttle_freeze_time", "connectionFreezeTime"],
            "-1",
            "shortest time in ms between two changes of the drop probability, with which connections are \
             closed at random; -1 for no random drops",
        ),
        row(
            &["connection_throttle_drop_increase", "connectionDropIncrease"],
            "0.02",
            "added to the drop probability when the bucket is empty",
        ),
        row(
            &["connection_throttle_drop_decrease", "connectionDropDecrease"],
            "0.002",
            "subtracted from the drop probability when the bucket is nearly full",
        ),
        row(
            &["connection_throttle_decrease_ratio", "connectionDecreaseRatio"],
            "0",
            "fraction of the tokens that a nearly full bucket may lack",
        ),
        row(
            &["connection_throttle_weight_enabled"],
            "`false`",
            "whether the two weights below count. Otherwise each connect request takes one token",
        ),
        row(&["connection_throttle_global_session_weight"], "3", "tokens for a new session"),
        row(
            &["connection_throttle_renew_session_weight"],
            "2",
            "tokens for a reconnect to an existing session",
        ),
    ],
};
