//! Changes the membership of a running simulated ensemble with random `reconfig` requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use machine::Outcome;
use proto::{Id, OpCode};
use tokio::time::{sleep, timeout};

use crate::simulation::client_connection::{ClientConnection, SessionClient};
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::requests::{reconfig, server_line};

/// How long to wait for an answer. The connection may have broken while the change continues.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);
/// A client number that no other client has.
const CLIENT_NUMBER: u64 = 1_000;

/// Adds, removes, promotes, demotes and replaces members, one change at a time.
pub(crate) async fn run(cluster: Arc<SimCluster>) {
    let mut client = SessionClient::new(CLIENT_NUMBER, 10_000);
    while !cluster.is_over() {
        sleep(cluster.rng.millis(50..900)).await;
        let member = cluster.rng.in_range(1..cluster.size + 1);
        let Some(running) = cluster.running(member).filter(RunningMember::serves) else { continue };

        let result = match client.connect(&cluster, running).await {
            Ok(Some(connection)) => {
                reconfigure(&cluster, &mut client, connection, &draw_members(&cluster)).await
            }
            Ok(None) => Ok(()),
            Err(violation) => Err(violation),
        };
        if let Err(violation) = result {
            cluster.checker.report_violation(&format!("the operator {violation}"));
        }
    }
}

/// Sends a `reconfig` and waits for the reply. `wanted` maps each member to whether it votes. An
/// error is a violated guarantee.
pub(in crate::simulation) async fn reconfigure(
    cluster: &SimCluster,
    client: &mut SessionClient,
    mut connection: ClientConnection,
    wanted: &BTreeMap<u64, bool>,
) -> Result<(), String> {
    let lines: Vec<String> = wanted.iter().map(|(member, votes)| server_line(*member, !votes)).collect();
    let superuser = Id { scheme: "super".into(), id: "operator".into() };
    connection.write(vec![superuser], OpCode::Reconfig, reconfig(&lines.join(",")));
    let voters: Vec<u64> = wanted.iter().filter(|(_, votes)| **votes).map(|(member, _)| *member).collect();
    cluster.checker.record_fault("reconfigurations started", &voters);

    while let Ok(Some((zxid, outcome))) = timeout(REPLY_TIMEOUT, connection.outcomes.recv()).await {
        connection.running.consensus.touch(connection.session);
        match outcome {
            Outcome::Answered { attachment, result, .. } if attachment == connection.attachment => {
                client.last_zxid = zxid;
                let event =
                    if result.is_ok() { "reconfigurations completed" } else { "reconfigurations rejected" };
                cluster.checker.record(event, &voters);
                return Ok(());
            }
            Outcome::Closed { .. } => return client.session_expired(cluster.checker.now()),
            _ => {}
        }
    }
    Ok(())
}

/// Draws one or two changes to the current members. At least two voters remain.
pub(in crate::simulation) fn draw_members(cluster: &SimCluster) -> BTreeMap<u64, bool> {
    let mut members = cluster.members();
    for _ in 0..cluster.rng.in_range(1..3) {
        let member = cluster.rng.in_range(1..cluster.size + 1);
        match cluster.rng.in_range(0..4) {
            0 => drop(members.remove(&member)),
            1 => drop(members.insert(member, false)),
            _ => drop(members.insert(member, true)),
        }
    }

    let voters_min = cluster.rng.in_range(2..4);
    for member in 1..=cluster.size {
        if members.values().filter(|votes| **votes).count() as u64 >= voters_min {
            break;
        }
        members.insert(member, true);
    }
    members
}
