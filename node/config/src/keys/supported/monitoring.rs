//! Describes the keys for the AdminServer, the metrics and the audit log.
use super::topic::{Topic, row};

/// The HTTP port for operators, and its protection.
pub(super) const ADMIN_SERVER: Topic = Topic {
    title: "AdminServer and console",
    introduction: Some("[Security](security.md#adminserver) says who may use which command."),
    rows: &[
        row(&["admin.enableServer"], "`true`", "whether the [AdminServer](admin-server.md#adminserver) runs"),
        row(
            &["admin.serverAddress"],
            "all interfaces, but only `ruok` for other hosts",
            "address at which the AdminServer listens",
        ),
        row(&["admin.serverPort"], "8080", "port of the AdminServer"),
        row(&["admin.commandURL"], "`/commands`", "path below which the commands are served"),
        row(
            &["admin.snapshot.enabled"],
            "`true`",
            "whether the AdminServer serves [backups](../operate/backup.md#back-up)",
        ),
        row(&["admin.rateLimiterIntervalInMS"], "300", "shortest time between two backups"),
        row(
            &["admin.portUnification"],
            "`false`",
            "whether HTTPS is served beside HTTP, with the stores of `ssl.quorum.*`, or else those of \
             `ssl.*`",
        ),
        row(&["admin.forceHttps"], "`false`", "whether only HTTPS is served, also to probes"),
        row(
            &["admin.needClientAuth"],
            "`false`",
            "whether all commands other than probes and metrics need an administrator",
        ),
        row(
            &["corral.adminLoginRequired"],
            "`false`",
            "whether commands other than probes and metrics need a super user, or a user in \
             `corral.adminUser.NAME`. The ACL of `/` does not count, because any client may have written it",
        ),
        row(&["corral.adminUser.*"], "none", "`corral.adminUser.NAME` names one administrator"),
        row(&["corral.adminHosts"], "none", "further host names under which the AdminServer may be called"),
        row(
            &["corral.adminPublishedPort"],
            "0",
            "the port to which a container engine maps `admin.serverPort`, so that commands on the host \
             find the AdminServer. 0 means unknown",
        ),
        row(
            &["corral.console"],
            "`read`, or `off` if backups are disabled",
            "what the [console](console.md#access) allows: `off`, `read` or `write`",
        ),
        row(
            &["corral.recorderMiB"],
            "60",
            "memory for the [records](console.md#the-recorder) from which a member explains; 0 for none",
        ),
    ],
};

/// Four-letter words and Prometheus.
pub(super) const METRICS: Topic = Topic {
    title: "Monitoring",
    introduction: None,
    rows: &[
        row(
            &["4lw.commands.whitelist"],
            "`srvr`",
            "[four-letter words](admin-server.md#four-letter-words) that are answered, separated by commas; \
             `*` for all. `srvr` and Corral's own always are, and `isro` with `readonlymode.enabled`",
        ),
        row(
            &["metricsProvider.className"],
            "none",
            "a class named `PrometheusMetricsProvider` opens a separate port for \
             [Prometheus](../operate/monitoring.md#scrape-the-members)",
        ),
        row(&["metricsProvider.httpHost"], "`0.0.0.0`", "address at which that port listens"),
        row(
            &["metricsProvider.httpsPort"],
            "none",
            "not opened, with a warning. If it is set, the plain port stays closed unless \
             `metricsProvider.httpPort` is set",
        ),
        row(&["metricsProvider.httpPort"], "7000", "number of that port"),
        row(
            &["corral.metricsTotalSuffix"],
            "`false`",
            "whether the names of all counters end with `_total` for Prometheus",
        ),
        row(
            &["fsync.warningthresholdms"],
            "1000",
            "duration in ms above which an fsync of the log is counted as slow, with at most one warning \
             a minute",
        ),
    ],
};

/// The record of writes.
pub(super) const AUDIT_LOG: Topic = Topic {
    title: "Audit log",
    introduction: None,
    rows: &[
        row(&["audit.enable"], "`false`", "whether the member writes the [audit log](security.md#audit-log)"),
        row(
            &["audit.impl.class"],
            "none",
            "a class that is not ZooKeeper's gives a warning, and the same file",
        ),
        row(
            &["corral.auditFile"],
            "`zookeeper_audit.log` in `ZOO_LOG_DIR`, `LOGS_DIRECTORY` (`/var/log/corral` for packages) or \
             `dataDir`",
            "file of the audit log; may be `/dev/stdout`",
        ),
        row(&["corral.auditFileMaxMiB"], "10", "size from which a regular file is renamed to `.1`"),
        row(&["corral.auditFilesKept"], "10", "number of older files that are kept"),
    ],
};
