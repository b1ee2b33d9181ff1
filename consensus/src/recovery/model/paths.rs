//! Draws paths through the model, with all their possible outcomes, for a replay on real members.
//!
//! A *path* is a random scenario for three members: their initial disks, and a series of starts,
//! reloads, stops and lost disks. The members run concurrently with these events, so a path can
//! have several outcomes. The paths are stored in `tests/suite/operations/starts/paths.txt`.

use std::collections::BTreeSet;

use runtime::rng::SimRng;

use super::state::{File, ModelState, Volume};
use crate::NotReadyReason;
use crate::recovery::decision::decide;

/// Returns one line: the initial disks, the operator's actions, and the possible outcomes.
pub(super) fn draw(seed: u64) -> String {
    let rng = SimRng::new(seed);
    let usual = rng.choose(&[Volume::Current, Volume::Current, Volume::Empty, Volume::Unused]);
    let volumes = [(); 3].map(|()| if rng.chance(500) { usual } else { rng.choose(&Volume::ALL) });
    let mut states = BTreeSet::from([ModelState::new(&volumes)]);

    let mut events = Vec::new();
    let mut files = [None; 3];
    let length = rng.choose(&[3, 5, 7]);

    // After `length` events, only start and reload until all members run with all lines.
    while events.len() < length || files != [Some(File::AllLines); 3] {
        let id = rng.choose(&[0, 1, 2]);
        let choices: &[&str] = match (files[id], events.len() < length) {
            (None, true) => &["start", "start", "start", "alone"],
            (None, false) => &["start"],
            (Some(File::OwnLine), _) => &["reload"],
            (Some(File::AllLines), true) => &["stop", "stop", "lose"],
            (Some(File::AllLines), false) => continue,
        };

        let event = rng.choose(choices);
        files[id] = match event {
            "start" | "reload" => Some(File::AllLines),
            "alone" => Some(File::OwnLine),
            _ => None,
        };
        events.push(format!("{event}-{}", id + 1));

        states = reachable(states.iter().map(|state| {
            let member = state.members[id];
            let member =
                if event == "reload" { member.reloaded(File::AllLines) } else { member.with(files[id]) };
            state.set(id, if event == "lose" { member.emptied() } else { member })
        }));
    }

    let ends: BTreeSet<String> = states
        .into_iter()
        .filter(|state| state.steps(decide).is_empty())
        .flat_map(|state| ends(state, &volumes))
        .collect();
    let volumes = volumes.map(|volume| format!("{volume:?}").to_lowercase());
    format!("{} | {} | {}\n", volumes.join(" "), events.join(" "), Vec::from_iter(ends).join(" "))
}

/// The operator does not wait, so the members may have taken any number of steps.
fn reachable(first: impl Iterator<Item = ModelState>) -> BTreeSet<ModelState> {
    let mut queue = Vec::from_iter(first);
    let mut states = BTreeSet::new();
    while let Some(state) = queue.pop() {
        if states.insert(state) {
            queue.extend(state.steps(decide));
        }
    }
    states
}

/// The outcome of a state: the tree that all members serve, or the reasons that they report.
fn ends(state: ModelState, volumes: &[Volume]) -> Vec<String> {
    if state.is_in_full_service() {
        // The cluster ids are those of `ModelState::new`. A higher one belongs to a new ensemble.
        return vec![match usize::from(state.members[0].cluster) {
            1 => "/main".to_owned(),
            2 => "/foreign".to_owned(),
            cluster if cluster - 3 < volumes.len() => format!("/of-{}", cluster - 2),
            _ => "/".to_owned(),
        }];
    }

    let cause = |id| match state.round(id, decide).1.1? {
        NotReadyReason::OtherEnsemble(_) => Some("other-ensemble".to_owned()),
        NotReadyReason::MajorityLost => Some("majority-lost".to_owned()),
        NotReadyReason::Replaced(_) => Some("replaced".to_owned()),
        _ => None,
    };
    state.ids().filter_map(cause).collect()
}
