//! Tests the detection of diverged logs.
//!
//! Logs are written as text: `1 1a 1b 2 2c` has the blank entries of two terms, and three batches
//! with the contents `a`, `b` and `c`. Entries after a `|` are not committed yet.
//!
//! A log *lacks* an entry that it does not contain, and *excludes* one that contradicts it.

use bytes::Bytes;
use prost::Message;
use proto::limits::TERMS_REMEMBERED_MAX;
use proto::state;
use runtime::rng::SimRng;

use super::*;
use crate::raft::types::{Batch, Entry, LogId, Payload};

/// Parses a log. The entry of term 0, with which every log begins, is implied.
fn entries(log: &str) -> Vec<Entry> {
    let entry = |(index, text): (u64, &str)| {
        let (term, content) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        let batch = Payload::Normal(Batch(Bytes::copy_from_slice(content.as_bytes())));
        let payload = if content.is_empty() { Payload::Blank } else { batch };
        Entry { log_id: LogId::new_term_index(term.parse().unwrap(), index), payload }
    };
    (0..).zip(["0"].into_iter().chain(log.split_whitespace())).map(entry).collect()
}

fn state_after(entries: &[Entry]) -> AppliedLineage {
    let mut state = AppliedLineage::default();
    let mut previous = None;
    for entry in entries {
        state.advance(previous.replace(entry.log_id), entry);
    }
    state
}

/// A member that has applied the entries before the `|`, or all.
fn member(log: &str) -> Lineage {
    let applied = entries(log.split('|').next().unwrap());
    let lineage = Lineage::default();
    lineage.append(&entries(&log.replace('|', " ")));
    lineage.set_applied(applied.last().map(|last| last.log_id), &state_after(&applied));
    lineage
}

/// A member that has applied all entries, and purged its whole log.
fn purged(log: &str) -> Lineage {
    let entries = entries(log);
    Lineage::of_state(entries.last().map(|last| last.log_id), &state_after(&entries))
}

#[test]
fn committed_entry_of_a_peer_is_judged_against_the_own_log() {
    // Own log, the peer's log, whether its last entry is excluded, whether it is lacking.
    let rows = [
        ("1 1a 1b", "1 1a", false, false),
        ("1 1a | 1b", "1 1a 1b", false, false),
        ("1 1a", "1 1a 1b", false, true),
        ("1 1a | 1b", "1 1a 2", false, true),
        ("1 1a 2 2c", "1 1a 1b", true, true),
        ("1 1a 2", "1 1a 1b 1c 1d", true, true),
        ("1 1a 1b 1c 1d", "1 1a 2", true, true),
        // A term that was used twice.
        ("1 1a 2 2b", "1 1a 2 2c", true, true),
        ("1 1a | 2 2b", "1 1a 2 2c", true, true),
        ("1 1a 2 2b 3", "1 1a 2 2c 3", true, true),
        ("1 1a 1b 3 3x", "1 1a 2 3", true, true),
        // A leader that was restored with its memory.
        ("1 1a 1b 1c", "1 1a 1b 1d", true, true),
    ];

    for (own, peer, is_excluded, is_lacking) in rows {
        let lineage = member(own);
        let hashed_log_id = member(peer).committed().unwrap();
        let verdict = (lineage.excludes(hashed_log_id), lineage.lacks(hashed_log_id));
        assert_eq!(verdict, (is_excluded, is_lacking), "{own} judges {peer}");
    }
}

#[test]
fn purged_entries_are_judged_by_their_terms() {
    let own = purged("1 1a 2 2b 2c 2d 3 3e 3f");
    let rows = [
        ("1 1a", false),
        ("1 1a 2", false),
        ("1 1a 2 2b 2c", false),
        ("1 1a 1x", true),
        ("1 1a 2 2x 2c", true),
        ("1 1a 1x 2 2b", true),
        ("1 1a 2 2b 2c 2d 2x", true),
    ];
    for (peer, is_excluded) in rows {
        assert_eq!(own.excludes(member(peer).committed().unwrap()), is_excluded, "{peer}");
    }
}

#[test]
fn request_is_excluded_by_any_entry_that_the_log_has_otherwise() {
    let judge = |own: &str, leader: &str| {
        let sent = entries(leader);
        member(own).excludes_any(Some(member(leader).hashed_log_id(sent[1].log_id)), &sent[2..])
    };

    assert!(!judge("1 1a | 1b", "1 1a 1b 1c"));
    assert!(!judge("1 1a | 1b", "1 1a 2 2c"), "an entry that is not committed may be replaced");
    assert!(judge("1 1a 1b", "1 1a 2 2c"));
    assert!(judge("1 1a | 2 2b", "1 1a 2 2c"), "openraft would keep 2b");
}

#[test]
fn state_of_an_older_build_is_judged_by_term_and_index() {
    let own = Lineage::of_state(Some(LogId::new_term_index(2, 4)), &AppliedLineage::default());
    for (peer, is_excluded) in [("1 1a", false), ("1 1a 2 2x", false), ("1 1a 3", true), ("1 1a 1b 1c", true)]
    {
        assert_eq!(own.excludes(member(peer).committed().unwrap()), is_excluded, "{peer}");
    }
}

#[test]
fn members_with_one_lineage_never_differ_whatever_they_have_kept() {
    for seed in 0..300 {
        let rng = SimRng::new(seed);
        let mut term = 1;
        let step = |number| match rng.chance(300) {
            true => {
                term += rng.in_range(1..3);
                format!(" {term}")
            }
            false => format!(" {term}x{number}"),
        };
        let all = entries(&format!("1{}", (0..20).map(step).collect::<String>()));

        let position = |from: usize| usize::try_from(rng.in_range(from as u64..all.len() as u64)).unwrap();
        // A member with a random part of that log. It has purged and applied up to random entries,
        // and its state has kept a lineage only since an upgrade at a third one.
        let draw = || {
            let purged = position(0);
            let applied = position(purged);
            let upgraded = position(0);
            let mut log = EntryFingerprints::after(Some(all[purged].log_id));
            all[purged + 1..=position(purged)].iter().for_each(|entry| log.push(entry));
            let mut state = AppliedLineage::default();
            (upgraded.max(1)..=applied).for_each(|at| state.advance(Some(all[at - 1].log_id), &all[at]));
            let lineage = Lineage::new(log, None);
            lineage.set_applied(Some(all[applied].log_id), &state);
            lineage
        };

        let one = draw();
        let other = draw();
        for (at, entry) in all.iter().enumerate() {
            assert!(
                !one.excludes_any(Some(other.hashed_log_id(entry.log_id)), &all[at + 1..]),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn number_of_remembered_terms_is_limited() {
    let terms: Vec<String> = (1..=TERMS_REMEMBERED_MAX + 10).map(|term| term.to_string()).collect();
    let mut record = state::Progress::default();
    state_after(&entries(&terms.join(" "))).encode(&mut record);
    assert_eq!(record.terms.len(), TERMS_REMEMBERED_MAX);
}

/// Members of different releases compare fingerprints, and read those that another one has stored.
#[test]
fn stored_lineage_keeps_its_bytes() {
    let state = state_after(&entries("1 1a 2"));
    let mut record = state::Progress::default();
    state.encode(&mut record);

    let hex: String = record.encode_to_vec().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, "1916d4ce474c9cc5e0220f0a040801100111c1b027c57810f3c522060a0408021003");
    assert_eq!(AppliedLineage::decode(&record), state);
}

#[test]
fn snapshot_names_its_first_entry_that_replaces_one_of_the_log() {
    let snapshot = purged("1 1a 1b 2 2c 2d");
    for (log, conflict) in [
        ("1 | 3", Some((1, 2))),
        ("1 | 1a 1b 3 3e", Some((2, 4))),
        ("1 | 1a 1b 2", None),
        ("1 | 1a 1b 2 2c 2d 3", None),
    ] {
        let conflict = conflict.map(|(term, index)| LogId::new_term_index(term, index));
        assert_eq!(member(log).first_conflict_in(&snapshot), conflict, "{log}");
    }
}
