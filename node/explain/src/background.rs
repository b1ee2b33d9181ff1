//! Keeps what a later answer needs, and could no longer find out: the metrics of a voter that has
//! died, and the *stale clients*, which lost their watches in an expiry and have not set them
//! again.
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use machine::Millis;
use node_core::context::ServerContext;
use node_telemetry::recorder::archive::Record;
use proto::MemberId;
use proto::limits::STALE_CLIENT_DELAY;

use crate::ensemble::MemberSeries;
use crate::question::Question;
use crate::session::find_stale_clients;

/// How often to look for clients that have not set their watches again, in seconds.
const STALE_CLIENT_CHECK_SECONDS: u64 = 5;

/// How often to copy the metrics of the other voters.
const COPY_INTERVAL: Duration = Duration::from_secs(2);

/// A copy reaches back at most this many milliseconds, which keeps the reply small.
const COPY_SPAN_MAX: Millis = 60_000;

/// Copies the metrics of the other voters, until it is cancelled.
pub async fn copy_peer_seconds(context: &ServerContext) {
    loop {
        tokio::time::sleep(COPY_INTERVAL).await;
        let mut peers = context.consensus.status().borrow().members.clone();
        peers.remove(&context.config.member);
        {
            let series = &mut *context.recorder.series();
            series.peers.retain(|id, _| peers.get(id).is_some_and(|(_, votes)| *votes));
            series.last_answers.retain(|id, _| peers.contains_key(id));
        }
        join_all(peers.iter().map(|(peer, (_, votes))| copy_seconds_of(context, *peer, *votes))).await;
    }
}

/// Of an observer, this keeps only the time of its answer.
async fn copy_seconds_of(context: &ServerContext, peer: MemberId, is_voter: bool) -> Option<()> {
    let newest = context.recorder.series().peers.get(&peer).and_then(|ring| Some(ring.iter().last()?.time));
    let earliest = runtime::wall() - COPY_SPAN_MAX;
    let since = if is_voter { newest.map_or(earliest, |time| earliest.max(time + 1)) } else { Millis::MAX };

    let question = Question::Series { since, step: 1, wants_copies: false };
    let reply = context.consensus.inspect(peer, question.encode()).await.ok()?;
    let copy: MemberSeries = serde_json::from_slice(&reply).ok()?;
    let mut series = context.recorder.series();
    series.last_answers.insert(peer, runtime::wall());
    is_voter.then(|| series.add_peer_seconds(peer, copy.steps))
}

/// Checks each expiry once, [`STALE_CLIENT_DELAY`] after it, and archives the stale clients.
pub async fn record_stale_clients(context: &Arc<ServerContext>) {
    let due = || runtime::wall() - STALE_CLIENT_DELAY.as_millis() as i64;
    let mut checked_until = due();
    loop {
        tokio::time::sleep(Duration::from_secs(STALE_CLIENT_CHECK_SECONDS)).await;

        let since = checked_until;
        let until = due();
        let context = context.clone();
        checked_until = until;

        // This fails only during runtime shutdown.
        let _ = tokio::task::spawn_blocking(move || {
            let found = find_stale_clients(&context, since..until);
            let count = found.len() as u64;
            let records = found.into_iter().map(|client| Record::StaleClient(Box::new(client)));
            context.recorder.archive.settle(records.collect(), runtime::wall());
            context.metrics.stale_clients.inc_by(count);
        })
        .await;
    }
}
