//! Finds where the members' configurations differ from each other, or from what is in effect.
use std::collections::BTreeSet;

use super::roster::Roster;

/// One kind of difference. It exists only if it has facts.
pub(super) struct Drift<'a> {
    /// A clause for the verdict.
    pub(super) clause: &'static str,
    /// One sentence for each instance.
    pub(super) facts: Vec<String>,
    pub(super) advice: &'a str,
}

/// Checks each kind of difference. The values of keys are only for operators.
pub(super) fn find(roster: &Roster, shows_values: bool) -> [Drift<'_>; 5] {
    let states = || roster.states.iter();
    let obstacle = roster.leader().and_then(|leader| roster.states.get(&leader)?.change_obstacle.as_ref());
    let kept = states().flat_map(|(id, state)| {
        state.kept_addresses.iter().map(move |(peer, address)| {
            format!("Member {id} still uses {address} for member {peer}, which has not taken over its new address.")
        })
    });
    let unloaded = states().filter(|(_, state)| state.needs_reload);
    let edited = states().filter(|(_, state)| !state.edited_keys.is_empty());

    [
        Drift {
            clause: "a change of the members is pending",
            facts: Vec::from_iter(
                obstacle.map(|(cause, _)| format!("The members stay as they are, because {cause}.")),
            ),
            advice: obstacle.map_or("", |(_, remedy)| remedy),
        },
        Drift {
            clause: "a new address is not in use",
            facts: kept.collect(),
            advice: "If the address is mistyped, correct the server line and reload. If the member is moving to \
                     a new host, start it there, and stop the old one once all other voters are in sync.",
        },
        Drift {
            clause: "edited server lines wait for a reload",
            facts: unloaded
                .map(|(id, _)| format!("Member {id} has not reloaded its server lines."))
                .collect(),
            advice: "Reload these members with SIGHUP. If one rejects its file, its log says why. A member that \
                     you remove keeps its old file.",
        },
        Drift {
            clause: "edited keys wait for a restart",
            facts: edited
                .map(|(id, state)| {
                    format!("Member {id} runs with earlier values of {}.", state.edited_keys.join(", "))
                })
                .collect(),
            advice: "Do a rolling restart: see docs/operate/restart.md.",
        },
        Drift {
            clause: "keys differ between the members",
            facts: differing_keys(roster, shows_values),
            advice: "Give these keys the same value in every `zoo.cfg`, and do a rolling restart.",
        },
    ]
}

fn differing_keys(roster: &Roster, shows_values: bool) -> Vec<String> {
    let members = Vec::from_iter(roster.states.iter().map(|(id, state)| (id, &state.shared_keys)));
    let keys: BTreeSet<&String> = members.iter().flat_map(|(_, keys)| keys.keys()).collect();
    let differs = |key: &&String| members.iter().any(|(_, keys)| keys.get(*key) != members[0].1.get(*key));

    let describe = |key: &String| {
        let values = members.iter().map(|(id, keys)| match keys.get(key) {
            Some(value) if shows_values => format!("member {id} has `{value}`"),
            Some(_) => format!("member {id} sets it"),
            None => format!("member {id} does not set it"),
        });
        format!("`{key}` differs: {}.", Vec::from_iter(values).join(", "))
    };
    keys.into_iter().filter(differs).map(describe).collect()
}
