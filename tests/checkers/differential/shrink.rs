//! Shrinks a failing sequence to a short one that still shows the same difference.

use std::time::{Duration, Instant};

use super::normalized::MessageKind;
use super::runner::{Difference, ServerPair, StepMessages};
use super::step::Step;

/// A shortened sequence with its messages.
#[derive(Clone, Debug)]
pub struct ShortenedSequence {
    /// The remaining steps.
    pub steps: Vec<Step>,
    /// Messages of each step.
    pub messages: Vec<StepMessages>,
    /// The difference.
    pub difference: Difference,
    /// Whether the last run of the shortened sequence showed the difference.
    pub is_reproduced: bool,
}

/// Removes steps that the difference does not need, within a time limit.
pub fn shorten(
    pair: &mut ServerPair,
    steps: &[Step],
    found: &Difference,
    time_limit: Duration,
) -> ShortenedSequence {
    let end = Instant::now() + time_limit;
    let saved_coverage = std::mem::take(&mut pair.coverage);
    let mut best: Vec<Step> = steps[..=found.step].to_vec();

    // Runs the steps. If the same difference occurs in time, returns the index of its step.
    let mut failing_step = |steps: &[Step]| -> Option<usize> {
        if Instant::now() >= end {
            return None;
        }
        match pair.run(steps, None) {
            Err(difference) if difference.summary == found.summary => Some(difference.step),
            _ => None,
        }
    };

    // First split the bursts, so that single requests can be removed.
    let single = one_request_per_step(&best);
    if let Some(step) = failing_step(&single) {
        best = single[..=step].to_vec();
    }

    // Then try to remove each run of `size` steps, and halve the size after each pass.
    let mut size = best.len() / 2;
    while size > 0 {
        let mut at = 0;
        while at < best.len() {
            let mut shorter = best[..at].to_vec();
            shorter.extend_from_slice(&best[(at + size).min(best.len())..]);
            match failing_step(&shorter) {
                Some(step) => best = shorter[..=step].to_vec(),
                None => at += size,
            }
        }
        size /= 2;
    }

    let mut messages = Vec::new();
    let again = pair.run(&best, Some(&mut messages)).err();
    let is_reproduced = again.is_some();
    let difference = again.map_or_else(|| found.clone(), |new| *new);
    pair.coverage = saved_coverage;
    ShortenedSequence { steps: best, messages, difference, is_reproduced }
}

/// Returns the same sequence with one request in each step.
fn one_request_per_step(steps: &[Step]) -> Vec<Step> {
    let mut single = Vec::new();
    for step in steps {
        match step {
            Step::Requests { client, requests } => {
                single.extend(
                    requests
                        .iter()
                        .map(|request| Step::Requests { client: *client, requests: vec![request.clone()] }),
                );
            }
            other => single.push(other.clone()),
        }
    }
    single
}

impl std::fmt::Display for ShortenedSequence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "{}", self.difference.summary)?;
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "  {step}")?;
            for exchange in self.messages.get(number).into_iter().flatten() {
                let mut exchange = exchange.clone();
                if exchange.messages[0] == exchange.messages[1] {
                    // Replies to barrier requests matter only if they differ.
                    exchange
                        .messages
                        .iter_mut()
                        .for_each(|messages| messages.retain(|message| message.kind != MessageKind::Barrier));
                }
                write!(f, "{exchange}")?;
            }
        }

        if !self.is_reproduced {
            write!(f, "  The difference did not occur again. It was:\n{}", self.difference.exchange)?;
        }
        Ok(())
    }
}
