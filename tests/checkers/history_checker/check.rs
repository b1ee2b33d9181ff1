//! Runs all checks on a recorded history.

use super::history::{Answer, History};
use super::real_time::ZxidBounds;
use super::violations::Verdict;
use super::{classify, linearizability, replay, resolve_by_log, session_order};

/// Returns all violations in a history. Without a log, the replies are not compared with the model.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::default();
    count_operations(history, &mut verdict);

    let bounds = ZxidBounds::of(history);
    session_order::check(history, &bounds, &mut verdict);
    if let Some(log) = &history.log {
        let outcomes = resolve_by_log::resolve_by_log(history, log, &bounds, &mut verdict);
        let replay = replay::replay(history, &outcomes, &mut verdict);
        classify::report_mismatches(history, &replay, &mut verdict);
    }
    linearizability::check(history, &mut verdict);

    verdict
}

fn count_operations(history: &History, verdict: &mut Verdict) {
    let counts = &mut verdict.counts;
    for session in &history.sessions {
        counts.sessions += 1;
        counts.connections += session.connections.len() as u64;
    }

    for (_, op) in history.ops() {
        match &op.reply {
            None if op.request.is_write() => counts.unanswered += 1,
            None => {}
            Some(reply) if op.request.is_write() => {
                counts.writes += 1;
                let has_failed = matches!(reply.result, Err(_) | Ok(Answer::MultiFailed(_)));
                counts.failed += u64::from(has_failed);
            }
            Some(_) => counts.reads += 1,
        }
    }
}
