//! Draws paths through the model, with all their possible ends, for a replay on real members.

use std::collections::BTreeSet;

use super::state::{File, ModelState, Volume};
use crate::NotReadyReason;
use crate::recovery::decision::decide;
use crate::runtime::rng::SimRng;

/// One line: the first disks, what the operator does, and the ends.
pub(super) fn draw(seed: u64) -> String {
    let rng = SimRng::new(seed);
    let usual = rng.choose(&[Volume::Current, Volume::Current, Volume::Empty, Volume::Unused]);
    let volumes = [(); 3].map(|()| if rng.chance(500) { usual } else { rng.choose(&Volume::ALL) });
    let mut worlds = BTreeSet::from([ModelState::new(&volumes)]);
    let mut events = Vec::new();
    let mut running = [false; 3];
    let length = rng.choose(&[3, 5, 7]);
    while events.len() < length || running.contains(&false) {
        let id = rng.choose(&[0, 1, 2]);
        if running[id] && events.len() >= length {
            continue;
        }
        let event = if running[id] { rng.choose(&["stop", "stop", "lose"]) } else { "start" };
        running[id] = !running[id];
        events.push(format!("{event}-{}", id + 1));
        worlds = reachable(worlds.iter().map(|world| {
            let member = world.members[id].with(running[id].then_some(File::AllLines));
            world.set(id, if event == "lose" { member.emptied() } else { member })
        }));
    }
    let ends: BTreeSet<String> = worlds
        .into_iter()
        .filter(|it| it.steps(decide).is_empty())
        .flat_map(|it| ends(it, &volumes))
        .collect();
    let volumes = volumes.map(|it| format!("{it:?}").to_lowercase());
    format!("{} | {} | {}\n", volumes.join(" "), events.join(" "), Vec::from_iter(ends).join(" "))
}

/// The operator does not wait, so the members may have taken any number of steps.
fn reachable(first: impl Iterator<Item = ModelState>) -> BTreeSet<ModelState> {
    let mut queue = Vec::from_iter(first);
    let mut worlds = BTreeSet::new();
    while let Some(world) = queue.pop() {
        if worlds.insert(world) {
            queue.extend(world.steps(decide));
        }
    }
    worlds
}

/// The tree that all serve, or the causes that the members name.
fn ends(world: ModelState, volumes: &[Volume]) -> Vec<String> {
    if world.is_in_full_service() {
        return vec![match usize::from(world.members[0].cluster) {
            1 => "/main".to_owned(),
            2 => "/foreign".to_owned(),
            cluster if cluster - 3 < volumes.len() => format!("/of-{}", cluster - 2),
            _ => "/".to_owned(),
        }];
    }
    let cause = |id| match world.round(id, decide).1.1? {
        NotReadyReason::OtherEnsemble(_) => Some("other-ensemble".to_owned()),
        NotReadyReason::MajorityLost => Some("majority-lost".to_owned()),
        NotReadyReason::Replaced(_) => Some("replaced".to_owned()),
        _ => None,
    };
    world.ids().filter_map(cause).collect()
}
