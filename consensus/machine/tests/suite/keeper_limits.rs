//! Tests the limits on the work of the operations that ClickHouse Keeper adds to ZooKeeper's.

use machine::{Action, FeatureLevel, Identities, Machine, Outcome};
use proto::limits::{KEEPER_REPLY_BYTES_MAX, LISTED_CHILD_BYTES, REMOVED_ZNODES_MAX};
use proto::request::{Create, Details, KeeperWrite, List, Read, Write};
use proto::{Code, Reply};

use crate::client::{Client, apply, command, create};

/// A machine at the newest feature level, with these znodes.
fn machine_with(paths: impl IntoIterator<Item = String>) -> (Machine, Client) {
    let mut machine = Machine::new();
    for to in (1..).map_while(FeatureLevel::from_number) {
        machine.apply(&command(Action::RaiseFeatureLevel { to }));
    }

    let mut client = Client::open(&mut machine, 1);
    for path in paths {
        apply(&mut machine, &client.write(Write::Create(create(&path))));
    }
    (machine, client)
}

fn subtree(root: &str, znodes: usize) -> impl Iterator<Item = String> {
    [root.to_owned()].into_iter().chain((1..znodes).map(move |number| format!("{root}/{number}")))
}

fn remove(path: &str) -> Write {
    Write::Keeper(KeeperWrite::RemoveRecursive { path: path.into(), znodes_max: u32::MAX })
}

/// The error of a write, and the number of its changes.
fn perform((machine, client): &mut (Machine, Client), write: Write) -> (Option<Code>, usize) {
    let applied = machine.apply(&client.write(write));
    machine.assert_invariants();
    match applied.outcome {
        Outcome::Answered { result: Err(code) | Ok(Reply::MultiFailed { code, .. }), .. } => {
            (Some(code), applied.changes.len())
        }
        _ => (None, applied.changes.len()),
    }
}

#[test]
fn removals_of_one_transaction_share_a_limit_above_which_nothing_changes() {
    let mut state = machine_with(subtree("/a", REMOVED_ZNODES_MAX + 1).chain(subtree("/b", 1)));
    let refused = (Some(Code::NotEmpty), 0);

    assert_eq!(perform(&mut state, remove("/a")), refused);
    assert_eq!(perform(&mut state, remove("/a/1")), (None, 1));
    assert_eq!(perform(&mut state, Write::Multi(vec![remove("/a"), remove("/b")])), refused);

    let removal = state.1.write(remove("/a"));
    assert!(state.0.is_bulk(std::slice::from_ref(&removal)));
    assert_eq!(state.0.apply(&removal).changes.len(), REMOVED_ZNODES_MAX);
}

#[test]
fn deep_paths_count_for_more() {
    let mut state = machine_with((1..=1_000).map(|levels| "/a".repeat(levels)));
    assert_eq!(perform(&mut state, remove("/a")), (Some(Code::NotEmpty), 0));
    assert_eq!(perform(&mut state, remove(&"/a".repeat(951))), (None, 50));
}

#[test]
fn reads_are_limited_by_their_bytes_and_by_the_children_that_they_examine() {
    const CHILDREN: usize = 1_024;
    let (mut machine, mut client) = machine_with(subtree("/a", CHILDREN + 1));
    let large = Create { data: Some(vec![0; 1 << 20].into()), ..create("/a/1/large") };
    apply(&mut machine, &client.write(Write::Create(large)));

    let list = |path: &str, ephemeral, details| {
        Read::List(List { path: path.into(), watch: false, ephemeral, details })
    };

    // Each read, and how many of it fit into one multiRead. The data may be 1,536 MiB in all.
    for (read, count_max) in [
        (list("/a", Some(true), None), KEEPER_REPLY_BYTES_MAX / LISTED_CHILD_BYTES / CHILDREN),
        (list("/a/1", None, Some(Details { stats: false, data: true })), 1_536),
        (Read::GetData { path: "/a/1/large".into(), watch: false }, 1_536),
    ] {
        let errors = [count_max, count_max + 1].map(|count| {
            let identities = Identities { address: &"10.0.0.1".into(), authenticated: &[] };
            machine.read(&Read::KeeperMultiRead(vec![read.clone(); count]), client.session, identities).err()
        });
        assert_eq!(errors, [None, Some(Code::BadArguments)], "{read:?}");
    }
}
