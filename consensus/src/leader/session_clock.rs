//! Computes when a silent session expires, without counting the time of outages.
//!
//! A *gap* is a period in which the ensemble could not serve clients, such as an election. A client
//! cannot keep its session alive during a gap, so the session does not age.

use std::ops::Range;
use std::time::Duration;

use proto::lease;
use tokio::time::Instant;

use storage::raft::convert::{decode_age, encode_millis};

/// Returns when a session expires if its client was last heard from at `heard_at`.
///
/// The session's clock pauses during each gap. After a gap of at least half the timeout, the clock
/// restarts from zero, because the client has lost its connection and may have backed off for just
/// as long. It restarts only once per silence, or recurring gaps would keep a dead client's locks
/// forever.
pub(super) fn expires_at(heard_at: Instant, timeout: Duration, gaps: &[Range<Instant>]) -> Instant {
    let mut end = heard_at + timeout;
    let mut has_restarted = false;

    let gaps_before_silence = gaps.partition_point(|gap| gap.end <= heard_at);
    for gap in &gaps[gaps_before_silence..] {
        if gap.start >= end {
            break;
        }

        let is_long = gap.end - gap.start >= lease::CLOSES.of(timeout);
        if is_long && !has_restarted {
            end = gap.end + timeout;
            has_restarted = true;
        } else {
            end += gap.end - gap.start.max(heard_at);
        }
    }
    end
}

/// When the ensemble was able to serve. Each leader continues its predecessor's record.
#[derive(Debug)]
pub(super) struct ServiceRecord {
    /// The recent gaps, in order.
    pub(super) gaps: Vec<Range<Instant>>,
    /// Where the next gap will start.
    pub(super) served_until: Instant,
}

impl ServiceRecord {
    /// Reads the record from a leader's answer. If the answer has none, the whole past is a gap.
    pub(super) fn decode(received_at: Instant, ages: &[u32]) -> Self {
        let at = |age: &u32| decode_age(received_at, *age);
        let gaps = ages.as_chunks().0.iter().map(|[start, end]| at(start)..at(end)).collect();
        Self { gaps, served_until: at(ages.last().unwrap_or(&u32::MAX)) }
    }

    /// Records that the service has lasted until this time.
    pub(super) fn extend(&mut self, until: Instant) {
        self.served_until = self.served_until.max(until);
    }

    /// Records that the service has resumed at this time.
    pub(super) fn end_gap(&mut self, at: Instant) {
        if self.served_until < at {
            self.gaps.push(self.served_until..at);
        }
        self.extend(at);
    }

    /// The ages in milliseconds of the start and the end of each gap, and then of `served_until`.
    pub(super) fn encode(&self, now: Instant) -> Vec<u32> {
        let moments = self.gaps.iter().flat_map(|gap| [gap.start, gap.end]).chain([self.served_until]);
        moments.map(|at| encode_millis(now - at)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The end of a session of 30 s that was last heard at second 100.
    fn end(gaps: impl IntoIterator<Item = (u64, u64)>) -> u64 {
        let zero = Instant::now();
        let at = |second| zero + Duration::from_secs(second);
        let gaps: Vec<_> = gaps.into_iter().map(|(start, end)| at(start)..at(end)).collect();
        (expires_at(at(100), Duration::from_secs(30), &gaps) - zero).as_secs()
    }

    #[test]
    fn short_gap_counts_as_far_as_it_falls_into_the_silence() {
        assert_eq!(end([]), 130);
        assert_eq!(end([(0, 100), (130, 200)]), 130);
        assert_eq!(end([(95, 102)]), 132);
        assert_eq!(end([(110, 124)]), 144);
        assert_eq!(end([(110, 112), (131, 132)]), 133);
    }

    #[test]
    fn first_long_gap_starts_the_timeout_again() {
        assert_eq!(end([(129, 144)]), 174);
        assert_eq!(end([(129, 144), (170, 190)]), 194);
    }

    #[test]
    fn session_has_between_one_and_two_timeouts_of_service_however_gaps_recur() {
        for (length, service) in (1..40).flat_map(|length| (1..40).map(move |service| (length, service))) {
            let period = length + service;
            let end = end((0..200).map(|number| (number * period, number * period + length)));
            let served = (100..end).filter(|second| second % period >= length).count();
            let allowed = if length < 15 { 30..31 } else { 30..60 };
            assert!(allowed.contains(&served), "{served} s with gaps of {length} s every {period} s");
        }
    }

    #[test]
    fn record_survives_its_encoding_and_a_missing_one_is_a_long_gap() {
        let now = Instant::now();
        assert_eq!(ServiceRecord::decode(now, &[9, 7, 5, 3, 1]).encode(now), [9, 7, 5, 3, 1]);
        assert_eq!(ServiceRecord::decode(now, &[]).encode(now), [u32::MAX]);
    }
}
