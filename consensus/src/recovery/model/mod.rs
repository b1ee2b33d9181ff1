//! Model-checks the real [`decide`] function for small ensembles.
//!
//! `decide` tells a starting member whether to bootstrap an ensemble, join one, wait or refuse.
//! Each test gives the members some *volumes* (disks: empty, current, outdated, foreign and so on),
//! and visits every state that starts, stops, reloads and further replaced disks can lead to. In
//! each state, no data may be dropped, and at most one znode *tree* may be served. In the end the
//! ensemble must serve, or name a command with which the operator can repair it.
//!
//! `state` models the members, `steps` what they do by themselves, and `search` visits the states.
//! `paths` draws scenarios for a replay on real members. `make check-starts` runs the large
//! *scopes*: those with more members or more faults.

mod paths;
mod search;
mod state;
mod steps;

use std::{env, fs};

use storage::incarnations::Incarnation;

use self::search::search;
use self::state::{Member, ModelState, Volume};
use super::Disk;
use super::decision::{Decision, Situation, Step, decide};

/// Three voters with each combination of disks.
fn any_three() -> Vec<ModelState> {
    let all = Volume::ALL;
    all.map(|one| all.map(|two| all.map(|three| ModelState::new(&[one, two, three])))).concat().concat()
}

/// One voter with the newest writes, beside each combination of restored and empty disks.
fn restored(voters: usize) -> Vec<ModelState> {
    let mut states = vec![ModelState::new(&vec![Volume::Current; voters])];

    for id in 1..voters {
        let with_disk = |state: ModelState, volume| {
            let mounted = state.mount(id, volume, 1);
            state.set(id, Member { is_behind: mounted.has_data(), ..mounted })
        };
        let with_each_disk =
            |state| [Volume::Current, Volume::Outdated, Volume::Empty].map(|volume| with_disk(state, volume));
        states = states.into_iter().flat_map(with_each_disk).collect();
    }

    states
}

/// Searches from these states with up to `faults_max` faults (`None`: any number), and panics at
/// the first violation.
#[track_caller]
fn check(first: &[ModelState], faults_max: Option<u8>) {
    println!(
        "{} states",
        search(first, faults_max, decide).unwrap_or_else(|violation| panic!("{violation}"))
    );
}

#[test]
fn small_scopes_serve_one_tree_or_name_a_command() {
    check(&any_three(), Some(0));
    check(&[ModelState::new(&[Volume::Current; 2])], Some(2));
    check(&[ModelState::new(&[Volume::Current; 3])], Some(2));
}

#[test]
#[ignore = "takes minutes: run `make check-starts`"]
fn three_voters_serve_one_tree_or_name_a_command_after_any_faults() {
    check(&any_three(), None);
    check(&restored(3), Some(2));
    check(&restored(5), Some(0));
}

#[test]
#[ignore = "needs an optimized build: run `make check-starts`"]
fn other_sizes_serve_one_tree_or_name_a_command() {
    check(&[ModelState::new(&[Volume::Current; 2])], None);
    check(&[ModelState::new(&[Volume::Current; 4])], Some(2));
    check(&[ModelState::new(&[Volume::Empty; 5])], Some(1));
    check(&[ModelState::new(&[Volume::Current; 5])], Some(3));
}

#[test]
fn no_order_of_starts_outvotes_the_newest_data() {
    check(&restored(3), Some(0));
}

#[test]
fn search_finds_lost_writes_if_a_started_member_trusts_its_disk() {
    let mut states = restored(3);
    states.iter_mut().for_each(|state| state.trusts_disks = true);

    let violation = search(&states[..1], Some(0), decide).unwrap_err();
    assert!(violation.starts_with("the newest data is outvoted"), "{violation}");
}

#[test]
fn search_finds_two_trees_if_a_single_voter_asks_nobody() {
    fn old_rules(situation: &Situation) -> Decision {
        if situation.disk.has_data() && situation.disk.is_alone(situation.id) {
            (Step::Wait, decide(situation).1)
        } else {
            decide(situation)
        }
    }

    let violation = search(&[ModelState::new(&[Volume::Forced; 3])], Some(0), old_rules).unwrap_err();
    assert!(violation.starts_with("two trees are served"), "{violation}");
}

#[test]
fn search_finds_a_standstill_if_an_incarnation_outlives_its_ensemble() {
    fn old_rules(situation: &Situation) -> Decision {
        let has_claims = |peer: &Disk| peer.incarnations.values().any(|known| *known > Incarnation::FIRST);
        let is_required = situation.answers.values().any(|peer| peer.has_data() || has_claims(peer));
        if !is_required
            || situation.may_acknowledge
            || situation.disk.incarnation(situation.id) > Incarnation::FIRST
        {
            return decide(situation);
        }
        let is_called = situation.callers.values().any(Option::is_some);
        if is_called { (Step::Claim(Incarnation::FIRST), None) } else { (Step::Wait, None) }
    }

    let last_old_member = ModelState::new(&[Volume::Current, Volume::Empty, Volume::Empty]);
    let violation = search(&[last_old_member], Some(1), old_rules).unwrap_err();
    assert!(violation.starts_with("neither service nor a command"), "{violation}");
}

#[test]
fn paths_for_real_members_are_those_of_the_model() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/suite/operations/starts/paths.txt");
    if env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(file, (0..200).map(paths::draw).collect::<String>()).unwrap();
    }

    let count = if env::var_os("CORRAL_FULL_SIZE").is_some() { 200 } else { 20 };
    let paths: String = (0..count).map(paths::draw).collect();
    assert!(fs::read_to_string(file).unwrap().starts_with(&paths), "the model has changed: run `make bless`");
}
