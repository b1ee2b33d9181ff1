//! Describes the keys for the members, their timeouts and their storage.
use super::topic::{Topic, row};

/// Who belongs to the ensemble.
pub(super) const MEMBERS: Topic = Topic {
    title: "Members",
    introduction: None,
    rows: &[
        row(
            &["server.*"],
            "none",
            "`server.N` is the [server line](configuration.md#zoocfg) of the member with the id `N`",
        ),
        row(
            &["dynamicConfigFile"],
            "none",
            "file with the keys `server.N`, `group.N` and `weight.N`. `zoo.cfg` must then have no server \
             lines. After a reconfig, a member writes the members there if it may",
        ),
        row(
            &["corral.reloadServerLines"],
            "`false`",
            "whether edited server lines [change the members](../operate/members.md#add-members) \
             without a reload",
        ),
        row(
            &["standaloneEnabled"],
            "`true`",
            "whether a member with one server line or none runs alone. With `false`, a server line is \
             required, and an ensemble may have a single voter",
        ),
        row(
            &["reconfigEnabled"],
            "`false`",
            "whether clients may [change the members](../operate/members.md#change-members-by-command)",
        ),
        row(
            &["quorumListenOnAllIPs"],
            "`false`",
            "whether the member listens for other members on all interfaces, whatever its server line \
             says. It also does so if the host in that line is not a local address, or is a name other \
             than `localhost` for loopback",
        ),
        row(
            &["peerType"],
            "none",
            "`participant` or `observer`. The server line decides the role, and the other role here \
             gives a warning",
        ),
        row(
            &["group.*"],
            "none",
            "`group.N` lists member ids, separated by colons. Only one group of all voters is accepted",
        ),
        row(
            &["weight.*"],
            "1",
            "`weight.N` is the weight of a voter. Only equal weights other than 0 are accepted",
        ),
        row(
            &["corral.featureLevelMax"],
            "no limit",
            "newest [feature level](../operate/upgrade.md#feature-levels) that the leader may choose without \
             `corral level raise`; a value below 3 counts as 3, and one member with a lower value is enough",
        ),
        row(
            &["corral.migrateFrom"],
            "none",
            "`zoo.cfg` of the ZooKeeper ensemble that a member without data \
             [follows](../deploy/migration.md)",
        ),
        row(
            &["corral.zookeeperPasswords"],
            "`off`",
            "`send` gives sessions ZooKeeper's passwords, which can be guessed, for [the way \
             back](../deploy/migration.md#going-back); `accept` [ends \
             that](../deploy/migration.md#finishing)",
        ),
    ],
};

/// Ticks, sessions and elections.
pub(super) const TIMEOUTS: Topic = Topic {
    title: "Timeouts",
    introduction: Some(
        "The [election timeouts](configuration.md#election-timeouts), not the ticks, decide how fast a \
         leader is replaced.",
    ),
    rows: &[
        row(&["tickTime"], "3000", "length of a tick in ms"),
        row(
            &["minSessionTimeout"],
            "2 ticks",
            "shortest timeout that a session gets, in ms; -1 for the default",
        ),
        row(
            &["maxSessionTimeout"],
            "20 ticks",
            "longest timeout that a session gets, in ms; -1 for the default",
        ),
        row(
            &["syncLimit"],
            "5",
            "ticks that [slow work](../repair/troubleshooting.md#a-member-stalls) gets: an fsync, an \
             answer of another member, forwarding a write, or applying a committed write. The member \
             then stops serving until that ends. A standalone server always uses 5, and keeps serving",
        ),
        row(&["initLimit"], "10", "shown by `conf`, and has no other effect"),
        row(
            &["corral.heartbeatMs"],
            "90",
            "interval of the leader's heartbeats. With shorter election timeouts, the default is shorter too",
        ),
        row(&["corral.electionTimeoutMinMs"], "120", "shortest random part of the election timeout"),
        row(&["corral.electionTimeoutMaxMs"], "200", "longest random part, and the silence before it starts"),
    ],
};

/// Directories, and the sizes of log and state.
pub(super) const STORAGE: Topic = Topic {
    title: "Disks and memory",
    introduction: None,
    rows: &[
        row(&["dataDir"], "required", "directory of the state and of the file `myid`"),
        row(&["dataLogDir"], "`dataDir`", "directory of the log"),
        row(
            &["datadir.autocreate"],
            "`true`",
            "whether the member creates these two directories. With `false`, it refuses to start if one \
             is missing",
        ),
        row(
            &["corral.snapshotEvery"],
            "`snapCount`, or 100000",
            "log entries between two compactions of the log",
        ),
        row(
            &["corral.logKeep"],
            "100000",
            "most log entries kept after a compaction, for members that were down for a short time. Fewer \
             are kept if a snapshot is quicker than their replay",
        ),
        row(
            &["corral.logMaxMiB"],
            "1024",
            "largest size of the log's entries in MiB, whatever the two keys above say; at least 8. The \
             log takes at most a quarter of its disk",
        ),
        row(
            &["corral.diskReserveMiB"],
            "512",
            "free space that each disk should keep in MiB, at most a quarter of the disk; 0 for none. \
             With a smaller reserve other than 0, the state is written in smaller files. See [full \
             disks](../repair/troubleshooting.md#full-disks)",
        ),
        row(
            &["corral.memoryMaxMiB"],
            "[by available memory](sizing.md#memory-limit)",
            "largest estimated size of znodes and sessions in MiB; 0 for no limit. See [memory \
             limit](sizing.md#memory-limit)",
        ),
        row(
            &["corral.syncDelayMs"],
            "0",
            "delay that is added to each fsync of the log, such as 0.5. For benchmarks only",
        ),
    ],
};
