//! Keeps idle sessions through a lasting fault, as lock holders do, and checks two promises.
//!
//! * A client that keeps trying all members never loses its session.
//! * A session lives for its timeout after each confirmation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proto::SessionId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::client_connection::SessionClient;
use super::cluster::{RunningMember, SimCluster};

/// The session timeout of a client that tries all members. It is longer than a member needs to
/// notice a closed port.
pub(super) const MOVING_TIMEOUT: Duration = Duration::from_secs(3);

/// The session timeout of a client that stays on one member. It is the shortest that members grant.
pub(super) const STAYING_TIMEOUT: Duration = Duration::from_secs(1);

/// How often the clients act.
const STEP: Duration = Duration::from_millis(100);

/// The running clients. They stop when this value is dropped.
pub(super) struct LockHolders {
    _clients: JoinSet<()>,
    /// A member that clients cannot reach, or 0.
    avoided: Arc<AtomicU64>,
}

impl LockHolders {
    /// Opens one session whose client tries all members, and one session on each voter whose client
    /// stays there. Returns `None` if a voter does not answer.
    pub(super) async fn start(cluster: &Arc<SimCluster>, voters: &[u64]) -> Option<Self> {
        let open = async |member: u64, number: u64, timeout: Duration| {
            let running = cluster.running(member)?;
            let mut client = SessionClient::new((1 << 26) + number, u64::try_from(timeout.as_millis()).ok()?);
            client.connect(cluster, running).await.ok()?
        };

        let avoided = Arc::<AtomicU64>::default();
        let mut clients = JoinSet::new();
        let moving = open(voters[0], 0, MOVING_TIMEOUT).await?;
        clients.spawn(try_all_members(cluster.clone(), moving.session, avoided.clone()));

        for voter in voters {
            let asked_at = Instant::now();
            let staying = open(*voter, *voter, STAYING_TIMEOUT).await?;
            clients.spawn(stay(cluster.clone(), staying.running, staying.session, asked_at));
        }
        Some(Self { _clients: clients, avoided })
    }

    /// Makes a member unreachable for the client that tries all members.
    pub(super) fn avoid(&self, member: u64) {
        self.avoided.store(member, Ordering::Relaxed);
    }

    /// Waits until any expiry caused by the fault would have been applied, and stops the clients.
    pub(super) async fn finish(self, cluster: &SimCluster) {
        let service = async {
            while !cluster.all_running().values().any(RunningMember::serves) {
                sleep(STEP).await;
            }
        };
        // The caller reports an ensemble that does not recover.
        let _ = timeout(100 * STEP, service).await;
        sleep(5 * STEP).await;
    }
}

/// Pings every serving member, and reports a violation if the session expires nevertheless.
async fn try_all_members(cluster: Arc<SimCluster>, session: SessionId, avoided: Arc<AtomicU64>) {
    while !has_ended(&cluster, session) {
        for (member, running) in cluster.all_running() {
            if running.serves() && member != avoided.load(Ordering::Relaxed) {
                running.consensus.touch(session);
            }
        }
        sleep(STEP).await;
    }

    cluster
        .checker
        .report_violation(&format!("session {session} has expired, although its client tried all members"));
}

/// Pings one member for as long as a client may trust that member's last answer. The session must
/// not end during that time.
async fn stay(cluster: Arc<SimCluster>, member: RunningMember, session: SessionId, attached_at: Instant) {
    let RunningMember { consensus, process, .. } = member;
    let is_running =
        || cluster.running(process.member).is_some_and(|current| Arc::ptr_eq(&current.process, &process));

    while is_running() && consensus.sessions_confirmed_at().max(attached_at).elapsed() < STAYING_TIMEOUT {
        if has_ended(&cluster, session) {
            let text =
                format!("member {} is still trusted for session {session}, which has ended", process.member);
            return cluster.checker.report_violation(&text);
        }
        consensus.touch(session);
        sleep(STEP).await;
    }
}

/// Whether any member has applied the end of this session.
fn has_ended(cluster: &SimCluster, session: SessionId) -> bool {
    cluster.all_running().values().any(|running| running.recorder.has_closed(session))
}
