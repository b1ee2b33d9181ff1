//! Visits every world that accidents can lead to, and checks safety and liveness in each.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::fmt::Write;

use super::state::index_of;
use super::state::{File, Log, Member, ModelState, Trust, Volume};
use super::steps::Rules;
use crate::NotReadyReason;
use crate::recovery::decision::Step;

/// Searches from these worlds. Stopped members may start at any time.
/// Returns the number of worlds, or the broken promise with the way there.
pub(super) fn search(first: &[ModelState], accidents: Option<u8>, rules: Rules) -> Result<usize, String> {
    let mut origins: HashMap<ModelState, Option<ModelState>> =
        first.iter().map(|it| (it.normalized(), None)).collect();
    let mut queue: VecDeque<ModelState> = first.iter().map(|it| it.normalized()).collect();
    let mut cured = HashMap::new();
    for round in 0..=accidents.unwrap_or(u8::MAX) {
        let mut visited = Vec::new();
        while let Some(world) = queue.pop_front() {
            let all_run = world.ids().all(|id| world.members[id].file == Some(File::AllLines));
            let mut next = check_safety(world, rules)
                .and_then(|next| {
                    if all_run { check_liveness(world, rules, &mut cured).map(|()| next) } else { Ok(next) }
                })
                .map_err(|fault| describe(fault, world, &origins))?;
            for (id, it) in world.ids().zip(world.members) {
                next.extend(it.file.is_none().then(|| world.set(id, it.with(Some(File::AllLines)))));
                next.extend(world.lead(id));
            }
            discover(world, next, &mut origins, &mut queue);
            visited.push(world);
        }
        if visited.is_empty() {
            break;
        }
        println!("{} states with up to {round} accidents", origins.len());
        for world in visited.into_iter().filter(|_| Some(round) != accidents) {
            discover(world, accidents_of(world), &mut origins, &mut queue);
        }
    }
    assert!(queue.is_empty(), "the search has not ended");
    Ok(origins.len())
}

fn discover(
    from: ModelState,
    next: Vec<ModelState>,
    origins: &mut HashMap<ModelState, Option<ModelState>>,
    queue: &mut VecDeque<ModelState>,
) {
    for world in next.into_iter().filter(|it| *it != from).map(|it| it.after_calls().normalized()) {
        origins.entry(world).or_insert_with(|| {
            queue.push_back(world);
            Some(from)
        });
    }
}

/// A member stops. With that, it may get another disk, or a file without the others.
fn accidents_of(world: ModelState) -> Vec<ModelState> {
    let mut worlds = Vec::new();
    for (id, it) in world.ids().zip(world.members.map(|it| it.with(None))) {
        worlds.push(world.set(id, it));
        let volumes = [Volume::Empty, Volume::Foreign, Volume::Unused, Volume::Single, Volume::Forced];
        worlds.extend(volumes.map(|volume| world.set(id, world.mount(id, volume, world.new_cluster()))));
        worlds.push(world.set(id, it.with(Some(File::OwnLine))));
        // An older log of a member cannot have the only copy of the newest writes.
        let has_old_copies = world.members.iter().any(|other| other.is_behind);
        if it.log == Log::Full && it.trust == Trust::Intact && !has_old_copies {
            let mut outdated = it;
            outdated.incarnations[id] = 0;
            worlds.push(world.set(id, outdated));
        }
    }
    worlds
}

/// Returns the worlds after a round of each member.
fn check_safety(world: ModelState, rules: Rules) -> Result<Vec<ModelState>, String> {
    let mut worlds = Vec::new();
    let mut trees = BTreeSet::new();
    for id in world.running() {
        let (it, (next, (step, not_ready_reason))) = (world.members[id], world.round(id, rules));
        let is_named = it.file == Some(File::AllLines);
        // A member that serves learns of a newcomer in its next round.
        trees.extend((is_named && world.serves(id) && next.serves(id)).then_some(it.cluster));
        let is_last_copy = |id: usize| {
            let own = world.members[id];
            let has_all = |it: &&Member| it.cluster == own.cluster && it.last_write() >= own.last_write();
            own.is_written && world.members.iter().filter(has_all).count() == 1
        };
        let drops_data = match step {
            Step::Bootstrap => is_named && world.members.iter().any(|other| other.is_written),
            Step::BeginEmpty => it.is_written,
            Step::Refill => is_last_copy(id),
            _ => matches!(not_ready_reason, Some(NotReadyReason::Replaced(id)) if is_last_copy(index_of(id))),
        };
        let is_other = |other: Member| other.has_data() && other.cluster != it.cluster;
        let has_rival = is_named && world.ids().any(|other| is_other(world.members[other]));
        let displaces_data = has_rival && next.members[id].log == Log::Single && !next.members[id].refuses;
        if drops_data || displaces_data {
            return Err(format!("member {id} drops data by {step:?} or its advice for {not_ready_reason:?}"));
        }

        let is_newer = |other: Member| other.cluster == it.cluster && other.last_write() > it.last_write();
        let lacks_writes = it.has_data() && world.running().any(|other| is_newer(world.members[other]));
        if lacks_writes && world.electors(id).is_some() {
            return Err(format!("the newest data is outvoted by member {id}"));
        }
        worlds.push(next);
    }
    if trees.len() > 1 { Err("two trees are served".to_owned()) } else { Ok(worlds) }
}

/// Checks that every way ends in full service, if the operator follows the advice whenever nothing
/// else moves. `cured` is `false` for the worlds on the present way.
fn check_liveness(
    world: ModelState,
    rules: Rules,
    cured: &mut HashMap<ModelState, bool>,
) -> Result<(), String> {
    match cured.get(&world) {
        Some(true) => return Ok(()),
        Some(false) => return Err(format!("the members go round in a circle:\n{}", lines(world))),
        None => cured.insert(world, false),
    };
    let mut next = world.steps(rules);
    if next.is_empty() && !world.is_in_full_service() {
        next.extend(
            world.ids().filter_map(|id| world.round(id, rules).1.1).flat_map(|it| remedies(world, &it)),
        );
        if next.is_empty() {
            return Err(format!("neither service nor a command:\n{}", lines(world)));
        }
    }
    for next in next {
        check_liveness(next.after_calls().normalized(), rules, cured)
            .map_err(|fault| format!("{fault}after\n{}", lines(world)))?;
    }
    cured.insert(world, true);
    Ok(())
}

/// The worlds after each way of following an advice.
fn remedies(world: ModelState, not_ready_reason: &NotReadyReason) -> Vec<ModelState> {
    let empty_unless = |keeps: &dyn Fn(Member) -> bool| {
        world
            .ids()
            .filter(|id| !keeps(world.members[*id]))
            .fold(world, |it, id| it.set(id, it.members[id].emptied()))
    };
    match *not_ready_reason {
        NotReadyReason::OtherEnsemble(_) => {
            let choices = world.members.iter().filter(|it| it.cluster != 0);
            choices.map(|kept| empty_unless(&|it| [0, kept.cluster].contains(&it.cluster))).collect()
        }
        NotReadyReason::MajorityLost => {
            let (emptied, survivor) =
                (empty_unless(&|_| false), world.ids().find(|id| world.members[*id].has_data()));
            let forced = |id| world.mount(id, Volume::Forced, world.new_cluster()).with(Some(File::AllLines));
            vec![survivor.map_or(emptied, |id| emptied.set(id, forced(id)))]
        }
        NotReadyReason::Replaced(id) => {
            vec![world.set(index_of(id), world.members[index_of(id)].recovered())]
        }
        _ => Vec::new(),
    }
}

impl ModelState {
    pub(super) fn is_in_full_service(&self) -> bool {
        let votes = |it: Member| (it.log, it.trust) == (Log::Full, Trust::Intact);
        self.ids().all(|id| self.serves(id) && votes(self.members[id]))
    }
}

/// Lists the way to a fault, backwards. Each world has its members in an order of its own.
fn describe(fault: String, last: ModelState, origins: &HashMap<ModelState, Option<ModelState>>) -> String {
    std::iter::successors(Some(last), |it| origins[it])
        .fold(fault, |text, it| format!("{text}\n{}", lines(it)))
}

fn lines(world: ModelState) -> String {
    let mut text = String::new();
    world.ids().for_each(|id| writeln!(text, "{id}: {:?}", world.members[id]).unwrap());
    text
}
