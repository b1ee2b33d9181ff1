//! Disconnects a client before the leader can expire its session behind its back.
//!
//! A member answers pings itself, and reports them to the leader afterwards. If these reports stop
//! arriving, the client feels safe while its ephemeral znodes are about to be deleted. The member
//! also notices a missing leader, but that takes nine round trips, which may be longer than a
//! session lasts.

use std::time::Duration;

use tokio::time::sleep;

use super::Registry;
use super::mailbox::CloseReason;

/// Closes each connection when no leader has confirmed a report for half of its session timeout.
/// Clients ping after a third of it, so the last confirmed ping is then at most five sixths old.
/// `timeout_min` is the shortest timeout that the configuration allows.
pub(crate) async fn disconnect_unconfirmed_sessions(
    registry: &Registry,
    timeout_min: Duration,
    unconfirmed_for: impl Fn() -> Duration,
) {
    let step = (timeout_min / 16).max(Duration::from_millis(1));
    loop {
        sleep(4 * step).await;
        while unconfirmed_for() >= step {
            // After a pause of this process, this gives the next report its chance.
            sleep(step).await;
            let unconfirmed_for = unconfirmed_for();
            let connections = registry.close_with_timeout_up_to(2 * unconfirmed_for, CloseReason::NoLeader);
            if connections > 0 {
                tracing::warn!(
                    connections,
                    unconfirmed_ms = unconfirmed_for.as_millis() as u64,
                    "no leader confirms that these sessions are alive: clients disconnected"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use proto::{Attachment, MemberId, SessionId};
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::session::mailbox::{ConnectResponse, Mailbox};

    /// Which sessions of 4 s and of 10 s are disconnected after reports have failed for `time`.
    async fn disconnected_after(time: Duration) -> [bool; 2] {
        let registry = Arc::new(Registry::new(MemberId::new(1), 1));
        let connections = [4_000, 10_000].map(|timeout_ms| {
            let mailbox = Arc::new(Mailbox::default());
            let slot = registry.add_connection(mailbox.clone(), false);
            let response = ConnectResponse {
                session: SessionId::from_wire(timeout_ms.into()),
                attachment: Attachment::new(1),
                password: [0; 16],
                timeout_ms,
                read_only: false,
            };
            registry.session_attached(slot.id(), response);
            (mailbox, slot)
        });
        let since = Instant::now();
        let guard = disconnect_unconfirmed_sessions(&registry, Duration::from_secs(4), || since.elapsed());
        assert!(timeout(time, guard).await.is_err());
        connections.map(|(mailbox, _slot)| mailbox.take(&mut VecDeque::new()).is_some())
    }

    #[tokio::test(start_paused = true)]
    async fn each_client_is_disconnected_after_half_of_its_own_timeout() {
        let rows =
            [(1_990, [false, false]), (2_260, [true, false]), (4_990, [true, false]), (5_260, [true, true])];
        for (millis, expected) in rows {
            assert_eq!(disconnected_after(Duration::from_millis(millis)).await, expected, "{millis} ms");
        }
    }
}
