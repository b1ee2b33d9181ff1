//! Describes the keys for client connections and for znodes.
use super::topic::{Topic, row};

/// The client port and its limits.
pub(super) const CONNECTIONS: Topic = Topic {
    title: "Client connections",
    introduction: None,
    rows: &[
        row(
            &["clientPort"],
            "from the server line",
            "port for clients. A member needs this port or a port for TLS",
        ),
        row(
            &["clientPortAddress"],
            "from the server line, or all interfaces",
            "address at which `clientPort` listens",
        ),
        row(
            &["clientPortListenBacklog"],
            "1024",
            "connections that the kernel queues until the member accepts them",
        ),
        row(
            &["maxClientCnxns"],
            "60",
            "most connections from one IP address at each port; 0 or less for no limit",
        ),
        row(&["maxCnxns"], "0", "most connections of all clients at each port; 0 or less for no limit"),
        row(
            &["jute.maxbuffer"],
            "1048575",
            "largest request in bytes, at most 33554432 (32 MiB). A larger request closes its connection. \
             `corral.keeperPort` accepts at least 16 MiB",
        ),
        row(
            &["readonlymode.enabled"],
            "`false`",
            "whether a member without a leader serves reads in [read-only \
             mode](compatibility.md#read-only-mode)",
        ),
        row(
            &["corral.linearizableReads"],
            "`false`",
            "whether each read at this member behaves as if its client had called `sync` first, and so \
             is [never stale](../develop/guarantees.md#fresh-reads)",
        ),
        row(
            &["corral.inferDelivery"],
            "`true`",
            "whether a reconnected client is spared events that have evidently arrived. Set `false` \
             [for very slow clients](../develop/guarantees.md#what-the-protocol-cannot-do)",
        ),
        row(&["corral.keeperPort"], "none", "[port for ClickHouse](../evaluate/clickhouse.md), usually 9181"),
        row(
            &["corral.limitError"],
            "`SystemError`",
            "the [error at the limits](limits.md#the-error-at-a-limit) of memory and disk space: \
             `SystemError` (-1), `OperationTimeout` (-7) or `ThrottledOp` (-127). `corral.keeperPort` \
             always uses `OperationTimeout`",
        ),
    ],
};

/// Quotas, containers and TTL znodes.
pub(super) const ZNODES: Topic = Topic {
    title: "Znodes",
    introduction: None,
    rows: &[
        row(&["enforceQuota"], "`false`", "whether hard quotas reject writes, and soft ones warn"),
        row(&["extendedTypesEnabled"], "`true`", "whether clients may create TTL znodes"),
        row(
            &["znode.container.checkIntervalMs"],
            "60000",
            "interval at which the leader looks for empty containers and expired TTL znodes",
        ),
        row(
            &["znode.container.maxPerMinute"],
            "10000",
            "most such znodes that the leader deletes in a minute",
        ),
        row(
            &["znode.container.maxNeverUsedIntervalMs"],
            "0",
            "time after which a container that never had a child is deleted; 0 for never",
        ),
    ],
};
