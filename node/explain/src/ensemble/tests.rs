//! Tests the verdicts about the ensemble and its writes, including when reports are missing.
use std::collections::BTreeMap;

use node_core::stuck_work::WorkKind;

use super::*;
use crate::answer::Conclusion;

fn judge_writes(roster: &Roster) -> Conclusion {
    writes::describe(roster, &writes::judge(roster))
}

/// Three voters. Member 1 leads, and only its clients write.
fn roster(write_ms: f32, sync_ms: f32, paused: &[usize]) -> Roster {
    let ids = [1, 2, 3].map(MemberId::new);
    let mut states = ids.map(|_| MemberState {
        leader: Some(ids[0]),
        is_recording: true,
        serves_writes: true,
        is_fit: true,
        ..MemberState::default()
    });

    states[0].recent.write_mean = write_ms * 1e3;
    for (number, state) in (1..).zip(&mut states) {
        state.recent.stages[WriteStage::Fsync as usize] = sync_ms * 1e3;
        state.recent.timer_delay = if paused.contains(&number) { 2e6 } else { 0.0 };
    }

    Roster {
        members: ids.map(|id| (id, (String::new(), true))).into(),
        states: ids.into_iter().zip(states).collect(),
        missing: BTreeMap::new(),
    }
}

#[test]
fn pause_is_always_listed_and_blamed_only_if_writes_waited_for_it() {
    for (case, write_ms, sync_ms, paused, verdict) in [
        ("both followers", 95.0, 1.0, &[2, 3][..], "starved"),
        ("a follower that the quorum does not need", 95.0, 1.0, &[3], "slow"),
        ("the leader, with an ordinary disk", 11.0, 2.1, &[1], "starved"),
        ("the leader, with a slow disk", 43.0, 20.0, &[1], "slow_disk"),
        ("the leader, between fast writes", 5.5, 1.0, &[1], "normal"),
        ("nobody", 11.0, 4.0, &[], "slow_disk"),
        ("nobody, on a busy host", 15.0, 3.2, &[], "slow"),
        ("nobody, with a disk that explains little", 25.0, 5.2, &[], "slow"),
    ] {
        let conclusion = judge_writes(&roster(write_ms, sync_ms, paused));
        assert_eq!(conclusion.verdict, verdict, "{case}");
        let listed = conclusion.evidence.iter().filter(|fact| fact.text.contains("was paused"));
        assert_eq!(listed.count(), paused.len(), "{case}");
    }
}

#[test]
fn largest_delay_is_blamed_only_if_it_accounts_for_half() {
    // Writes take 25 ms, and an fsync 5.2 ms.
    for (case, rate, cpu_wait_ms, round_trip_ms, verdict) in [
        ("few writes in flight", 12.0, 0.0, 0.1, "slow"),
        ("many writes in flight", 1_000.0, 0.0, 0.1, "queued"),
        ("a busy host", 12.0, 2.0, 4.0, "starved"),
        ("a congested link", 12.0, 0.1, 18.0, "slow_network"),
    ] {
        let mut roster = roster(25.0, 5.2, &[]);
        let leader = roster.states.get_mut(&MemberId::new(1)).unwrap();
        leader.recent.writes = rate;
        leader.recent.cpu_wait = cpu_wait_ms * 1e3;
        leader.round_trips = [2, 3].map(|id| (MemberId::new(id), round_trip_ms * 1e3)).into();

        let conclusion = judge_writes(&roster);
        assert_eq!(conclusion.verdict, verdict, "{case}");
        assert_eq!(conclusion.advice[0].contains("Fewer writes"), verdict == "queued", "{case}");
    }
}

#[test]
fn election_is_blamed_unless_a_disk_is_slow() {
    for (sync_ms, verdict) in [(1.0, "election"), (20.0, "slow_disk")] {
        let mut roster = roster(43.0, sync_ms, &[]);
        roster.states.values_mut().for_each(|state| state.has_new_leader = true);
        assert_eq!(judge_writes(&roster).verdict, verdict);
    }
}

#[test]
fn client_is_not_blamed_after_a_pause() {
    let blames_client =
        |paused| judge_writes(&roster(5.5, 1.0, paused)).advice[0].contains("its own process");
    assert!(blames_client(&[]));
    assert!(!blames_client(&[1]));
}

#[test]
fn empty_member_that_receives_its_snapshot_is_left_alone() {
    let mut roster = roster(0.0, 0.0, &[]);
    roster.missing =
        [1, 2].map(|id| (MemberId::new(id), InspectError::Rejected("no ensemble".into()))).into();

    for receives_snapshot in [true, false] {
        let state = MemberState { receives_snapshot, is_excluded: true, ..MemberState::default() };
        roster.states = [(MemberId::new(3), state)].into();
        let conclusion = verdict::describe(&roster, verdict::judge(&roster), Troubles::default());
        assert_eq!(conclusion.text.contains("member 3 is receiving a snapshot"), receives_snapshot);
        assert_eq!(conclusion.advice.iter().any(|advice| advice.contains("stop")), !receives_snapshot);
    }
}

#[test]
fn disabled_recorder_is_named() {
    let mut roster = roster(0.0, 0.0, &[]);
    roster.states.values_mut().for_each(|state| state.is_recording = false);
    assert!(judge_writes(&roster).text.contains("`corral.recorderMiB` is 0"));
}

#[test]
fn member_that_is_cut_off_does_not_speak_for_the_others() {
    let mut roster = roster(0.0, 0.0, &[]);
    roster.states.values_mut().for_each(|state| state.leader = None);

    for (silent, expected) in [(3, ["unavailable", "no_leader"]), (2, ["unknown", "unknown"])] {
        silence(&mut roster, MemberId::new(silent));
        assert_eq!([verdict::judge(&roster).name(), writes::judge(&roster).name()], expected);
    }
}

#[test]
fn troubles_of_clients_show_in_the_sentence_and_not_in_the_word() {
    let roster = roster(1.0, 1.0, &[]);
    let troubles = Troubles { clauses: vec!["a lock is stuck"], ..Troubles::default() };

    let Conclusion { verdict, tone, text, .. } =
        verdict::describe(&roster, verdict::judge(&roster), troubles);

    assert_eq!((verdict, tone), ("healthy", Tone::Warning));
    assert_eq!(
        text,
        "Needs attention: a lock is stuck. All members are healthy, and member 1 leads. 1 voter can fail."
    );
}

#[test]
fn fewer_reports_give_the_same_verdict_about_writes_or_none() {
    let mut random = fastrand::Rng::with_seed(59);
    let mut verdicts = std::collections::BTreeSet::new();

    for _ in 0..5_000 {
        let mut roster = roster(0.0, 0.0, &[]);
        for state in roster.states.values_mut() {
            let mut micros = || random.choice([0.0, 500.0, 4_000.0, 40_000.0, 400_000.0]).unwrap();
            state.recent.stages = state.recent.stages.map(|_| micros());
            state.recent.write_mean = micros();
            state.recent.timer_delay = micros();
            state.round_trips = vec![(MemberId::new(2), micros()), (MemberId::new(3), micros())];
            state.recent.rejected = f32::from(random.u8(..20) == 0);
            state.is_disk_low = random.bool();
            state.overdue.extend((random.u8(..20) == 0).then_some((WorkKind::ClientWrite, 3_000)));
        }

        let whole = writes::judge(&roster).name();
        verdicts.insert(whole);

        let id = MemberId::new(random.u64(1..=3));
        match roster.states.get_mut(&id).filter(|_| random.bool()) {
            Some(state) => {
                state.is_recording = false;
                state.recent = Default::default();
            }
            None => silence(&mut roster, id),
        }

        let partial = writes::judge(&roster).name();
        assert!(partial == whole || partial == "unknown", "{whole} became {partial}");
    }

    assert!(verdicts.len() >= 10, "{verdicts:?}");
}

fn silence(roster: &mut Roster, id: MemberId) {
    roster.states.remove(&id);
    roster.missing.insert(id, InspectError::Failed(String::new()));
}
