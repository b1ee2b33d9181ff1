//! Visits every reachable state of the model, and checks safety and liveness in each.
//!
//! The model is a few members that start from different disks (see `state.rs`). The search is
//! breadth-first, and runs in passes. Each pass explores everything that the members do by
//! themselves. Then one more fault is injected into every visited state, such as a stop or a
//! replaced disk, which gives the initial states of the next pass.
//!
//! * Safety: no member drops data, no member is elected while another has newer writes, and all
//!   serving members have the same znode tree.
//! * Liveness: in the end every member serves and votes, if the operator follows the *remedies*:
//!   the advice that the members print while they are not ready.
//!
//! A *round* of a member is one call of the real decision, with the answers of its running peers.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::fmt::Write;

use super::state::index_of;
use super::state::{File, Log, Member, ModelState, Trust, Volume};
use super::steps::Rules;
use crate::NotReadyReason;
use crate::recovery::decision::Step;

/// The state from which each state was first reached; `None` for an initial state.
type Origins = HashMap<ModelState, Option<ModelState>>;

/// Searches from the `initial` states, injecting up to `faults_max` faults (`None` for no limit).
/// Stopped members may start at any time.
///
/// Returns the number of states, or the violation with the path that leads to it.
pub(super) fn search(initial: &[ModelState], faults_max: Option<u8>, rules: Rules) -> Result<usize, String> {
    let mut origins: Origins = initial.iter().map(|state| (state.normalized(), None)).collect();
    let mut queue: VecDeque<ModelState> = initial.iter().map(|state| state.normalized()).collect();
    let mut proven_live = HashMap::new();

    for faults in 0..=faults_max.unwrap_or(u8::MAX) {
        // Explore all states that need no further fault.
        let mut visited = Vec::new();
        while let Some(state) = queue.pop_front() {
            let mut successors = check_state(state, rules, &mut proven_live)
                .map_err(|violation| describe(violation, state, &origins))?;
            successors.extend(starts_and_leader_steps(state));

            discover(state, successors, &mut origins, &mut queue);
            visited.push(state);
        }
        if visited.is_empty() {
            break;
        }
        println!("{} states with up to {faults} faults", origins.len());

        // Inject one more fault into each of them, unless this was the last pass.
        if Some(faults) != faults_max {
            for state in visited {
                discover(state, inject_faults(state), &mut origins, &mut queue);
            }
        }
    }

    assert!(queue.is_empty(), "the search has not ended");
    Ok(origins.len())
}

/// Queues the successors of `from` that have not been seen before.
fn discover(
    from: ModelState,
    successors: Vec<ModelState>,
    origins: &mut Origins,
    queue: &mut VecDeque<ModelState>,
) {
    for successor in successors.into_iter().filter(|successor| *successor != from) {
        let state = successor.after_calls().normalized();
        origins.entry(state).or_insert_with(|| {
            queue.push_back(state);
            Some(from)
        });
    }
}

/// The states after a stopped member has started, after a wrong file has been corrected and
/// reloaded, or after a member has taken a step as the leader.
fn starts_and_leader_steps(state: ModelState) -> Vec<ModelState> {
    let mut successors = Vec::new();
    for (id, member) in state.ids().zip(state.members) {
        if member.file.is_none() {
            successors.push(state.set(id, member.with(Some(File::AllLines))));
        }
        if member.file == Some(File::OwnLine) {
            successors.push(state.set(id, member.reloaded(File::AllLines)));
        }
        successors.extend(state.lead(id));
    }
    successors
}

/// The states after each possible fault. A member stops, and may also get another disk, or restart
/// with a file that does not list the others. A running member may also reload such a file.
fn inject_faults(state: ModelState) -> Vec<ModelState> {
    let mut successors = Vec::new();
    for (id, stopped) in state.ids().zip(state.members.map(|member| member.with(None))) {
        successors.push(state.set(id, stopped));

        let volumes = [Volume::Empty, Volume::Foreign, Volume::Unused, Volume::Single, Volume::Forced];
        successors.extend(volumes.map(|volume| state.set(id, state.mount(id, volume, state.new_cluster()))));

        successors.push(state.set(id, stopped.with(Some(File::OwnLine))));
        successors.push(state.set(id, state.members[id].reloaded(File::OwnLine)));

        // The member returns with a log of an earlier incarnation. Such a log cannot have the only
        // copy of the newest writes.
        let has_old_copies = state.members.iter().any(|other| other.is_behind);
        if stopped.log == Log::Full && stopped.trust == Trust::Intact && !has_old_copies {
            let mut outdated = stopped;
            outdated.incarnations[id] = 0;
            successors.push(state.set(id, outdated));
        }
    }
    successors
}

/// Checks safety, and also liveness if all members run with all server lines. Returns the states
/// after one round of each member.
fn check_state(
    state: ModelState,
    rules: Rules,
    proven_live: &mut HashMap<ModelState, bool>,
) -> Result<Vec<ModelState>, String> {
    let successors = check_safety(state, rules)?;

    let are_all_running = state.ids().all(|id| state.members[id].file == Some(File::AllLines));
    if are_all_running {
        check_liveness(state, rules, proven_live)?;
    }
    Ok(successors)
}

/// Checks one round of each running member, and returns the resulting states.
fn check_safety(state: ModelState, rules: Rules) -> Result<Vec<ModelState>, String> {
    let mut successors = Vec::new();
    let mut served_trees = BTreeSet::new();

    for id in state.running() {
        let member = state.members[id];
        let (next, (step, not_ready_reason)) = state.round(id, rules);
        let has_all_lines = member.file == Some(File::AllLines);

        // A serving member learns of a newcomer only in its next round, so its tree counts only if
        // it still serves after that round.
        if has_all_lines && state.serves(id) && next.serves(id) {
            served_trees.insert(member.cluster);
        }

        // Neither the step nor the advice to the operator may destroy data.
        let drops_data = match step {
            Step::Bootstrap => has_all_lines && state.members.iter().any(|other| other.is_written),
            Step::BeginEmpty => member.is_written,
            Step::Refill => state.has_last_copy(id),
            _ => match &not_ready_reason {
                Some(NotReadyReason::Replaced(replaced)) => state.has_last_copy(index_of(*replaced)),
                _ => false,
            },
        };
        let is_rival = |other: Member| other.has_data() && other.cluster != member.cluster;
        let has_rival = has_all_lines && state.ids().any(|other| is_rival(state.members[other]));
        let displaces_data = has_rival && next.members[id].log == Log::Single && !next.members[id].refuses;
        if drops_data || displaces_data {
            return Err(format!("member {id} drops data by {step:?} or its advice for {not_ready_reason:?}"));
        }

        // A member must not be electable while a running member has newer writes.
        let is_newer =
            |other: Member| other.cluster == member.cluster && other.last_write() > member.last_write();
        let lacks_writes = member.has_data() && state.running().any(|other| is_newer(state.members[other]));
        if lacks_writes && state.electors(id).is_some() {
            return Err(format!("the newest data is outvoted by member {id}"));
        }

        successors.push(next);
    }

    if served_trees.len() > 1 {
        return Err("two trees are served".to_owned());
    }
    Ok(successors)
}

/// Checks that every path ends in full service, if the operator follows the advice whenever the
/// members make no progress by themselves.
///
/// `proven_live` is `true` for the states that have passed, and `false` for those on the current
/// path, so meeting one of the latter again is a livelock.
fn check_liveness(
    state: ModelState,
    rules: Rules,
    proven_live: &mut HashMap<ModelState, bool>,
) -> Result<(), String> {
    match proven_live.get(&state) {
        Some(true) => return Ok(()),
        Some(false) => return Err(format!("the members go round in a circle:\n{}", lines(state))),
        None => proven_live.insert(state, false),
    };

    let mut successors = state.steps(rules);
    let is_stuck = successors.is_empty() && !state.is_in_full_service();
    if is_stuck {
        for id in state.ids() {
            let (_, (_, not_ready_reason)) = state.round(id, rules);
            if let Some(not_ready_reason) = not_ready_reason {
                successors.extend(remedies(state, &not_ready_reason));
            }
        }
        if successors.is_empty() {
            return Err(format!("neither service nor a command:\n{}", lines(state)));
        }
    }

    for successor in successors {
        check_liveness(successor.after_calls().normalized(), rules, proven_live)
            .map_err(|violation| format!("{violation}after\n{}", lines(state)))?;
    }

    proven_live.insert(state, true);
    Ok(())
}

/// The states after each way in which the operator can follow the remedy for this reason.
fn remedies(state: ModelState, not_ready_reason: &NotReadyReason) -> Vec<ModelState> {
    let empty_unless = |keeps: &dyn Fn(Member) -> bool| {
        state
            .ids()
            .filter(|id| !keeps(state.members[*id]))
            .fold(state, |result, id| result.set(id, result.members[id].emptied()))
    };

    match *not_ready_reason {
        // The operator keeps any one ensemble, and empties the disks of the others.
        NotReadyReason::OtherEnsemble(_) => {
            let choices = state.members.iter().filter(|member| member.cluster != 0);
            choices.map(|kept| empty_unless(&|member| [0, kept.cluster].contains(&member.cluster))).collect()
        }
        // The operator forces a new ensemble on a survivor, if any, and empties all other disks.
        NotReadyReason::MajorityLost => {
            let emptied = empty_unless(&|_| false);
            let survivor = state.ids().find(|id| state.members[*id].has_data());
            let forced = |id| state.mount(id, Volume::Forced, state.new_cluster()).with(Some(File::AllLines));
            vec![survivor.map_or(emptied, |id| emptied.set(id, forced(id)))]
        }
        // The operator runs `corral recover` on the member with the outdated log.
        NotReadyReason::Replaced(id) => {
            vec![state.set(index_of(id), state.members[index_of(id)].recovered())]
        }
        _ => Vec::new(),
    }
}

impl ModelState {
    /// Whether every member serves and votes.
    pub(super) fn is_in_full_service(&self) -> bool {
        let votes = |member: Member| (member.log, member.trust) == (Log::Full, Trust::Intact);
        self.ids().all(|id| self.serves(id) && votes(self.members[id]))
    }

    /// Whether no other member has all the writes that this member has.
    fn has_last_copy(&self, id: usize) -> bool {
        let own = self.members[id];
        let has_all =
            |member: &&Member| member.cluster == own.cluster && member.last_write() >= own.last_write();
        own.is_written && self.members.iter().filter(has_all).count() == 1
    }
}

/// Appends the path to a violation, from the last state back to the first. States are normalized,
/// so the order of the members may differ between them.
fn describe(violation: String, last: ModelState, origins: &Origins) -> String {
    std::iter::successors(Some(last), |state| origins[state])
        .fold(violation, |text, state| format!("{text}\n{}", lines(state)))
}

/// Prints a state, with one line for each member.
fn lines(state: ModelState) -> String {
    let mut text = String::new();
    state.ids().for_each(|id| writeln!(text, "{id}: {:?}", state.members[id]).unwrap());
    text
}
