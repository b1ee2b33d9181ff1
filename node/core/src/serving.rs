//! Decides whether this member serves clients.
//!
//! It serves while it knows a leader, keeps up with the leader's commit index, gets its writes
//! committed and is not stalled. [`Status::obstacle`] names the first of these that fails. A leader
//! change is only a pause for connected clients: each connection closes when its *session lease*
//! ends, the time for which it may answer without a confirmation from a leader.
//!
//! If the operator allows read-only mode, a member without a leader serves reads of its own state
//! to clients that accept it.
use std::sync::Arc;
use std::time::Duration;

use consensus::{Status, Work};
use proto::limits::{READ_ONLY_MODE_DELAY, STALL_TIMEOUT};
use runtime::watch_channel;
use runtime::watch_channel::RecvError;
use tokio::time::{Instant, sleep, sleep_until};

use crate::session::Registry;
use crate::session::mailbox::CloseReason;

/// Which requests are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serving {
    /// None: no leader is known, or this member lacks committed entries.
    No,
    /// Reads only, for clients that accept a read-only session.
    ReadOnly,
    /// Reads and writes.
    ReadWrite,
}

/// Returns whether a member with this status may enter read-only mode if the status lasts. With a
/// new disk or a diverged log it may not: its tree is not an old state of the ensemble.
fn may_serve_reads(status: &Status) -> bool {
    let has_had_data = status.cluster_id.is_some() && status.vote_recovered;
    has_had_data
        && status.diverged_peers.is_empty()
        && status.leader.is_none()
        && !status.stopped
        && !status.excluded
}

/// Updates the serving state, and disconnects clients that another member can serve better.
pub(crate) struct ServingMonitor {
    /// The client connections.
    pub(crate) registry: Arc<Registry>,
    /// Whether read-only mode is enabled.
    pub(crate) read_only_mode: bool,
    /// Publishes the serving state.
    pub(crate) serving: watch_channel::Sender<Serving>,
}

impl ServingMonitor {
    /// Runs until consensus stops. `raft_blocked_for` tells how old the status may be.
    pub(crate) async fn run(
        self,
        status: watch_channel::Receiver<Status>,
        raft_blocked_for: impl Fn() -> Duration,
    ) {
        let (sender, checked) = watch_channel::channel(Status::default());
        tokio::join!(mark_stalled_status(status, raft_blocked_for, sender), self.follow(checked));
    }

    /// Alternates between serving and not serving, as the status changes.
    async fn follow(&self, mut status: watch_channel::Receiver<Status>) {
        let mut since = Instant::now();
        while self.wait_until_serving(&mut status).await.is_ok() {
            self.serving.send_replace(Serving::ReadWrite);
            tracing::info!(after_ms = since.elapsed().as_millis() as u64, "serving clients");

            let ended = match status.wait_for(|status| status.obstacle().is_some()).await {
                Ok(status) => status.clone(),
                Err(_) => break,
            };

            self.serving.send_replace(Serving::No);
            since = Instant::now();
            if ended.lagging || ended.has_stuck_proposal || ended.stall.is_some() {
                tracing::warn!(cause = ended.obstacle(), "not serving clients");
            } else {
                tracing::info!(cause = ended.obstacle(), "not serving clients");
            }
        }
        self.serving.send_replace(Serving::No);
    }

    /// Waits until the member serves. Enters read-only mode if that takes too long.
    async fn wait_until_serving(
        &self,
        status: &mut watch_channel::Receiver<Status>,
    ) -> Result<(), RecvError> {
        let mut is_read_only = false;
        loop {
            let current = status.borrow_and_update().clone();
            if is_read_only && !may_serve_reads(&current) {
                is_read_only = false;
                self.leave_read_only_mode(&current);
            }
            if current.obstacle().is_none() {
                return Ok(());
            }

            self.disconnect_if_left_behind(&current);

            let read_only_at = if is_read_only { None } else { self.read_only_mode_begins_at(&current) };
            tokio::select! {
                biased;
                changed = status.changed() => changed?,
                () = sleep_until(read_only_at.unwrap_or_else(Instant::now)), if read_only_at.is_some() => {
                    is_read_only = true;
                    self.enter_read_only_mode();
                }
            }
        }
    }

    /// Disconnects the clients if the ensemble has removed this member, or goes on without it,
    /// because they would wait in vain.
    fn disconnect_if_left_behind(&self, status: &Status) {
        if !status.must_disconnect_clients() {
            return;
        }

        let connections = self.registry.close_all_replicated(CloseReason::NoLeader);
        if connections > 0 {
            tracing::warn!(connections, cause = status.obstacle(), "clients disconnected");
        }
    }

    /// Returns when read-only mode begins if this status lasts.
    fn read_only_mode_begins_at(&self, status: &Status) -> Option<Instant> {
        if !self.read_only_mode || !may_serve_reads(status) {
            return None;
        }
        Some(Instant::from_std(status.leaderless_since?) + READ_ONLY_MODE_DELAY)
    }

    // The next two functions publish the new state before they close connections. A client that
    // connects meanwhile must not wait for a leader when read-only mode begins, nor get a read-only
    // session when it has ended.

    fn enter_read_only_mode(&self) {
        self.serving.send_replace(Serving::ReadOnly);
        self.registry.enter_read_only_mode();
        tracing::warn!(
            "no leader for too long: entering read-only mode for clients that connect with readOnly"
        );
    }

    fn leave_read_only_mode(&self, status: &Status) {
        let serves = status.obstacle().is_none();
        self.serving.send_replace(if serves { Serving::ReadWrite } else { Serving::No });

        let reason = if status.stopped { CloseReason::NoLeader } else { CloseReason::LeavingReadOnlyMode };
        self.registry.leave_read_only_mode(reason);
        tracing::info!("leaving read-only mode");
    }
}

/// Passes the status on, and marks it as stalled while the thread that publishes it is blocked.
async fn mark_stalled_status(
    mut status: watch_channel::Receiver<Status>,
    raft_blocked_for: impl Fn() -> Duration,
    checked: watch_channel::Sender<Status>,
) {
    loop {
        let mut current = status.borrow_and_update().clone();
        let time_left = STALL_TIMEOUT.saturating_sub(raft_blocked_for());
        if time_left.is_zero() {
            current.stall.get_or_insert(Work::Raft);
        }
        checked.send_if_modified(|known| {
            let has_changed = *known != current;
            *known = current;
            has_changed
        });

        // A blocked thread publishes nothing, so only the timer can reveal it.
        tokio::select! {
            biased;
            changed = status.changed() => if changed.is_err() { return },
            () = sleep(time_left.max(STALL_TIMEOUT / 20)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use consensus::Role;
    use parking_lot::Mutex;
    use proto::{ClusterId, MemberId, SessionId};

    use super::*;
    use crate::session::ReadOnlyConnect;
    use crate::session::mailbox::Mailbox;

    const MARGIN: Duration = Duration::from_millis(2);

    fn status(has_leader: bool) -> Status {
        let leader = has_leader.then_some(MemberId::new(1));
        let leaderless_since = (!has_leader).then(|| Instant::now().into_std());
        Status {
            recovered: true,
            vote_recovered: true,
            cluster_id: ClusterId::new(7),
            leader,
            leaderless_since,
            role: Role::Follower,
            ..Status::default()
        }
    }

    /// A serving member whose consensus status the test sets.
    struct Fixture {
        registry: Arc<Registry>,
        status: watch_channel::Sender<Status>,
        serving: watch_channel::Receiver<Serving>,
        raft_blocked_for: Arc<Mutex<Duration>>,
    }

    impl Fixture {
        async fn new(read_only_mode: bool) -> Self {
            let registry = Arc::new(Registry::new(MemberId::new(1), 1));
            let (status_sender, status) = watch_channel::channel(status(true));
            let (serving_sender, serving) = watch_channel::channel(Serving::No);
            let monitor =
                ServingMonitor { registry: registry.clone(), read_only_mode, serving: serving_sender };
            let raft_blocked_for = Arc::<Mutex<Duration>>::default();
            let blocked_for = raft_blocked_for.clone();
            tokio::spawn(monitor.run(status, move || *blocked_for.lock()));
            let fixture = Self { registry, status: status_sender, serving, raft_blocked_for };
            fixture.expect_after(MARGIN, Serving::ReadWrite).await;
            fixture
        }

        async fn expect_after(&self, time: Duration, serving: Serving) {
            sleep(time).await;
            assert_eq!(*self.serving.borrow(), serving);
        }
    }

    fn close_reason(mailbox: &Mailbox) -> Option<CloseReason> {
        mailbox.take(&mut VecDeque::new())
    }

    #[test]
    fn a_member_serves_when_it_has_recovered_and_knows_a_leader() {
        let serves = |status: &Status| status.obstacle().is_none();
        assert!(serves(&status(true)));
        assert!(!serves(&status(false)));
        assert!(!serves(&Status { recovered: false, ..status(true) }));
        assert!(!serves(&Status { stopped: true, ..status(true) }));
        assert!(!serves(&Status { excluded: true, ..status(true) }));
    }

    #[test]
    fn member_that_never_had_the_data_serves_no_reads() {
        assert!(may_serve_reads(&status(false)));
        assert!(!may_serve_reads(&Status { cluster_id: None, ..status(false) }));
        assert!(!may_serve_reads(&Status { vote_recovered: false, ..status(false) }));
    }

    #[tokio::test(start_paused = true)]
    async fn read_only_mode_lasts_until_a_leader_is_found() {
        let fixture = Fixture::new(true).await;
        let [read_write_client, read_only_client, reader] = [(); 3].map(|()| Arc::new(Mailbox::default()));
        let _read_write_slot = fixture.registry.add_connection(read_write_client.clone(), false);
        let _read_only_slot = fixture.registry.add_connection(read_only_client.clone(), true);

        fixture.status.send_replace(status(false));
        fixture.expect_after(READ_ONLY_MODE_DELAY - MARGIN, Serving::No).await;
        assert_eq!(close_reason(&read_only_client), None);
        fixture.expect_after(2 * MARGIN, Serving::ReadOnly).await;
        assert_eq!(
            (close_reason(&read_only_client), close_reason(&read_write_client)),
            (Some(CloseReason::EnteringReadOnlyMode), None)
        );

        let slot = fixture.registry.add_connection(reader.clone(), true);
        let entered = fixture.registry.open_read_only(slot.id(), SessionId::NONE, &[], 4_000);
        assert!(matches!(entered, ReadOnlyConnect::Opened(_)), "{entered:?}");

        fixture.expect_after(READ_ONLY_MODE_DELAY, Serving::ReadOnly).await;
        assert_eq!((close_reason(&read_write_client), close_reason(&reader)), (None, None));

        // A leader is known, but entries acknowledged before the restart are not applied yet.
        fixture.status.send_replace(Status { recovered: false, ..status(true) });
        fixture.expect_after(MARGIN, Serving::No).await;
        assert_eq!(close_reason(&reader), Some(CloseReason::LeavingReadOnlyMode));
        fixture.status.send_replace(status(true));
        fixture.expect_after(MARGIN, Serving::ReadWrite).await;
    }

    #[tokio::test(start_paused = true)]
    async fn removed_member_disconnects_its_clients_at_once() {
        let fixture = Fixture::new(true).await;
        let mailbox = Arc::new(Mailbox::default());
        let _slot = fixture.registry.add_connection(mailbox.clone(), true);
        fixture.status.send_replace(Status { excluded: true, ..status(false) });
        fixture.expect_after(MARGIN, Serving::No).await;
        assert_eq!(close_reason(&mailbox), Some(CloseReason::NoLeader));
        fixture.expect_after(READ_ONLY_MODE_DELAY + MARGIN, Serving::No).await;
    }

    #[tokio::test(start_paused = true)]
    async fn status_of_a_blocked_thread_ends_the_service() {
        let fixture = Fixture::new(false).await;
        *fixture.raft_blocked_for.lock() = STALL_TIMEOUT;
        fixture.expect_after(STALL_TIMEOUT, Serving::No).await;
        *fixture.raft_blocked_for.lock() = Duration::ZERO;
        fixture.expect_after(STALL_TIMEOUT / 10, Serving::ReadWrite).await;
    }

    #[tokio::test(start_paused = true)]
    async fn member_that_cannot_do_its_work_disconnects_its_clients_at_once() {
        for (obstacle, expected) in [
            (Status { stall: Some(Work::LogSync), ..status(true) }, Some(CloseReason::NoLeader)),
            (Status { lagging: true, ..status(true) }, Some(CloseReason::NoLeader)),
            (Status { has_stuck_proposal: true, ..status(true) }, Some(CloseReason::NoLeader)),
            (Status { recovered: false, ..status(true) }, None),
            (status(false), None),
        ] {
            let fixture = Fixture::new(false).await;
            let mailbox = Arc::new(Mailbox::default());
            let _slot = fixture.registry.add_connection(mailbox.clone(), true);

            fixture.status.send_replace(obstacle.clone());
            fixture.expect_after(MARGIN, Serving::No).await;
            assert_eq!(close_reason(&mailbox), expected, "{obstacle:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stopped_member_serves_no_reads() {
        let fixture = Fixture::new(true).await;
        fixture.status.send_replace(status(false));
        fixture.expect_after(READ_ONLY_MODE_DELAY + MARGIN, Serving::ReadOnly).await;
        fixture.status.send_replace(Status { stopped: true, ..status(false) });
        fixture.expect_after(READ_ONLY_MODE_DELAY, Serving::No).await;
    }
}
