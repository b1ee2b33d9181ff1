//! Checks that sessions expire, unless their clients reconnect at the last moment.

use std::time::Duration;

use futures_util::future::join_all;
use machine::Outcome;
use runtime::injected_bugs::Bug;
use tokio::time::{sleep, timeout};

use super::steps::{
    all_serve, all_votes_recovered, ensemble, leader, others, start, start_voters, three_members,
};
use crate::simulation::client_connection::SessionClient;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![reattached_session_survives_a_pending_expiry, single_member_expires_sessions];

/// The session timeout in milliseconds.
const SESSION_TIMEOUT: u64 = 1_000;

/// Write latency of the followers in milliseconds. It takes this long until the leader applies the
/// attach of a returning client.
const WRITE_LATENCY: u64 = 200;

/// Number of clients. Each stays silent for `SILENCE_STEP` milliseconds longer than the previous
/// one.
const CLIENTS: u64 = 40;
const SILENCE_STEP: u64 = 25;

/// Opens a session, is silent for `silent` milliseconds, reconnects, and stays silent for another
/// timeout. Returns whether the session could be resumed. An error is a violated guarantee.
async fn session_resumes(
    cluster: &SimCluster,
    member: u64,
    number: u64,
    silent: u64,
) -> Result<bool, String> {
    let mut client = SessionClient::new(number, SESSION_TIMEOUT);
    let running = || cluster.running(member).unwrap();
    let opened = client.connect(cluster, running()).await?.is_some();
    assert!(opened, "client {number} opens a session");

    sleep(Duration::from_millis(silent)).await;
    // The session may have ended by then.
    let Some(mut connection) = client.connect(cluster, running()).await? else { return Ok(false) };

    // `Closed` without the sequence number of a close request is an expiry.
    let end = async {
        loop {
            match connection.outcomes.recv().await {
                Some((_, Outcome::Closed { seq: None, .. })) | None => return,
                Some(_) => {}
            }
        }
    };
    if timeout(Duration::from_millis(SESSION_TIMEOUT), end).await.is_ok() {
        client.session_expired(cluster.checker.now())?;
    }
    Ok(true)
}

/// Returns how many clients resumed their sessions. An error is a violated guarantee.
async fn resumed_sessions(bug: Option<Bug>) -> Result<u64, String> {
    let cluster = three_members(bug, |retention| retention.snapshot_every >= 1_000);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    all_votes_recovered(&cluster).await;
    let leading = leader(&cluster, &[1, 2, 3]).await;

    // Slow followers widen the window in which an expiry and an attach can cross.
    let (one, other) = others(leading);
    for member in [one, other] {
        cluster.set_disk_latency(member, WRITE_LATENCY..WRITE_LATENCY + 1, 0..1);
    }

    // The clients return at times from just before their timeout to well after it.
    let clients = (0..CLIENTS).map(|number| {
        session_resumes(&cluster, leading, number, SESSION_TIMEOUT - 200 + number * SILENCE_STEP)
    });
    let resumed = join_all(clients).await;

    assert!(!cluster.checker.has_violation(), "{:?}", cluster.checker.violation());
    assert_eq!(cluster.leader(), Some(leading));
    resumed.into_iter().map(|resumed| resumed.map(u64::from)).sum()
}

/// Clients reconnect just as the leader decides to expire their sessions. A session that was
/// resumed must get a full new timeout, even if its expiry was already on its way into the log.
fn reattached_session_survives_a_pending_expiry() {
    let resumed = runtime().block_on(resumed_sessions(None)).unwrap();
    assert!((1..CLIENTS).contains(&resumed), "{resumed} of {CLIENTS} came back");

    let violation = runtime().block_on(resumed_sessions(Some(Bug::ExpiryIgnoresAttachment))).unwrap_err();
    assert!(violation.contains("before its timeout"), "{violation}");
}

/// A single member has no followers that could confirm its leadership. It must expire a silent
/// session all the same, and not early.
fn single_member_expires_sessions() {
    runtime().block_on(async {
        let cluster = ensemble(None, 1, 0);
        let running = cluster.running(start_voters(&cluster).await).unwrap();
        let mut client = SessionClient::new(0, SESSION_TIMEOUT);
        let mut connection = client.connect(&cluster, running).await.unwrap().unwrap();

        let outcome = timeout(Duration::from_millis(2 * SESSION_TIMEOUT), connection.outcomes.recv()).await;
        assert!(matches!(outcome, Ok(Some((_, Outcome::Closed { seq: None, .. })))), "{outcome:?}");
        client.session_expired(cluster.checker.now()).unwrap();
    });
}
