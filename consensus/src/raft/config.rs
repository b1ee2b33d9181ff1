//! Derives openraft's configuration from that of the member.

use std::time::Duration;

use proto::limits;
use runtime::{ElectionTimeouts, Fault};

/// openraft's shortest lease for a leader. The answer to a heartbeat is as old as a round trip when
/// it arrives, and the next one arrives a round trip later.
const LEADER_LEASE_MIN: Duration = Duration::from_secs(3);

/// Time limit for receiving a snapshot of any size; openraft reserves a quarter of it. After this
/// the leader starts again. A failed receiver is detected much earlier, by the connection's
/// keep-alive.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// Builds openraft's configuration.
pub(crate) fn raft_config(
    timeouts: ElectionTimeouts,
    sync_limit: Duration,
    snapshot_every: u64,
) -> Result<openraft::Config, Fault> {
    let ElectionTimeouts { heartbeat, election_min, election_max } = timeouts;

    let config = openraft::Config {
        cluster_name: "corral".to_owned(),
        heartbeat_interval: millis(heartbeat),
        election_timeout_min: millis(election_min),
        // A leader accepts no writes if the last answer of its quorum is older than this. The
        // elections of `ElectionTimer` use the configured timeout.
        election_timeout_max: millis(election_max.max(LEADER_LEASE_MIN).max(sync_limit)),
        // `ElectionTimer` and `peer::send_heartbeats` have the only timers.
        enable_tick: false,
        enable_elect: false,
        // A member that was cut off must not depose a healthy leader when it returns.
        enable_pre_vote: Some(true),
        // The leader sends entries before it has fsynced them itself, so a quorum may consist
        // of followers only. If a leader crashed then and resumed its term, it could write
        // other entries at the indexes of acknowledged ones, and the followers could not tell
        // the difference.
        enable_leader_restore: Some(false),
        // A member that lost its disk returns with less than it has acknowledged. By default
        // openraft's leader panics on this where it has debug assertions. Elsewhere it keeps
        // requesting the missing entries, and the member receives nothing until the log has
        // been purged.
        allow_log_reversion: Some(true),
        // `LeaderLease` pauses the heartbeats of a leader without a quorum instead, because it
        // knows the round trips.
        quorum_loss_probe_interval: None,
        max_payload_entries: limits::APPEND_ENTRIES_MAX,
        max_append_entries: Some(4_096),
        install_snapshot_timeout: millis(SNAPSHOT_WAIT_MAX),
        snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(snapshot_every),
        // `LogCompaction` decides what is purged, not openraft.
        max_in_snapshot_log_to_keep: u64::MAX,
        ..openraft::Config::default()
    };

    config
        .validate()
        .map_err(|error| Fault::Other(format!("invalid heartbeat and election timeouts: {error}")))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_leader_does_not_resume_its_term() {
        let raft = raft_config(ElectionTimeouts::default(), Duration::ZERO, 1).unwrap();
        // openraft's default can lose acknowledged writes silently.
        assert_eq!(raft.enable_leader_restore, Some(false));
        assert_eq!(raft.enable_pre_vote, Some(true));
    }

    #[test]
    fn election_timeout_not_above_heartbeat_is_rejected() {
        let usual = ElectionTimeouts::default();
        let invalid = ElectionTimeouts { election_min: usual.heartbeat, ..usual };
        assert!(raft_config(invalid, Duration::ZERO, 1).is_err());
    }
}
