//! Tests what large values cost on disk, and that they survive there.

use std::fs;

use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};
use proto::limits::DISK_CHECK_INTERVAL;

use super::{TIMEOUT_MS, check_recovery, flip_bit, start_with_znodes};

const VALUE_BYTES: usize = 100_000;

/// Returns data that is unique to the number and does not compress.
pub(super) fn large_value(number: usize, bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    fastrand::Rng::with_seed(number as u64).fill(&mut value);
    value
}

/// Starts one member with a small disk reserve, so that its state uses small files.
fn start() -> (Ensemble, Connection) {
    let (ensemble, _) =
        start_with_znodes(EnsembleOptions::members(1).with_config_line("corral.diskReserveMiB=64"), 0);
    let (client, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    (ensemble, client)
}

/// Creates a znode with a random name, and thus at a random position in the key order.
fn create(client: &mut Connection, number: usize) -> String {
    let path = format!("/{}", fastrand::Rng::with_seed(number as u64).u64(..));
    client.succeed(&Op::create(&path, &large_value(number, VALUE_BYTES), PERSISTENT));
    path
}

fn state_bytes(ensemble: &Ensemble) -> usize {
    let files = fs::read_dir(ensemble.directory(1).join("data/state/state-1")).unwrap();
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len() as usize)).sum()
}

#[test]
fn large_value_is_written_once_to_the_log_and_once_to_the_state() {
    let (ensemble, mut client) = start();
    let written = || ensemble.process_figure(1, "io", "wchar") as usize;
    let before = written();

    let count = 500;
    (0..count).for_each(|number| drop(create(&mut client, number)));
    wait::until("the state had the values", || {
        (state_bytes(&ensemble) > count * VALUE_BYTES * 9 / 10).then_some(())
    });

    let percent = (written() - before) * 100 / (count * VALUE_BYTES);
    assert!(percent <= 230, "{percent} % of the values were written");
}

/// Every tenth value survives, so hardly any blob file contains only garbage.
#[test]
#[ignore = "a load test: run `make test-integration`"]
fn space_of_overwritten_values_returns_and_the_others_survive() {
    let (mut ensemble, mut client) = start();

    let mut paths = Vec::new();
    for number in 0..1_000 {
        if number % 10 == 0 || paths.len() < 20 {
            paths.push((create(&mut client, number), number));
        } else {
            let (path, last) = &mut paths[number % 20];
            client.succeed(&Op::set_data(path, &large_value(number, VALUE_BYTES), -1));
            *last = number;
        }
    }

    let live = paths.len() * VALUE_BYTES;
    wait::until("the state had shrunk", || (state_bytes(&ensemble) < 4 * live).then_some(()));

    ensemble.kill(1);
    ensemble.start_and_wait(1);
    let mut client = ensemble.open(1);
    for (path, number) in paths {
        let data = client.call(&Op::get_data(&path, false)).data().0;
        assert!(data.as_deref() == Some(&*large_value(number, VALUE_BYTES)), "{path} has other data");
    }
}

#[test]
fn space_of_deleted_values_returns_without_further_writes() {
    let (ensemble, mut client) = start();
    let paths: Vec<_> = (0..500).map(|number| create(&mut client, number)).collect();
    for (_, path) in paths.iter().enumerate().filter(|(number, _)| number % 50 != 0) {
        client.succeed(&Op::delete(path));
    }
    wait::until("the state had shrunk", || (state_bytes(&ensemble) < 250 * VALUE_BYTES).then_some(()));
}

/// The history of long paths is stored like large values, and outlives their znodes.
#[test]
fn history_in_blob_files_is_not_taken_for_garbage() {
    let (ensemble, mut client) = start();
    for number in 0..300 {
        let mut random = fastrand::Rng::with_seed(number);
        let path =
            String::from_iter(['/'].into_iter().chain((0..VALUE_BYTES).map(|_| random.alphanumeric())));
        client.succeed_all([Op::create(&path, b"", PERSISTENT), Op::delete(&path)]);
    }

    wait::until("the state had the history", || (state_bytes(&ensemble) > 400 * VALUE_BYTES).then_some(()));
    let compacted = || ensemble.log(1).contains("state compacted").then_some(());
    assert_eq!(wait::within(4 * DISK_CHECK_INTERVAL, compacted), None);
}

#[test]
fn damaged_large_value_prevents_the_start_until_recovery() {
    let (mut ensemble, _) = start_with_znodes(EnsembleOptions::members(3), 5);
    let damaged = ensemble.follower();
    let (mut client, _) = Connection::open(ensemble.address(damaged), TIMEOUT_MS);
    create(&mut client, 7);
    super::close_session(client);

    ensemble.stop(damaged);
    flip_bit(
        &ensemble.directory(damaged).join("data/state"),
        ".blob",
        &large_value(7, VALUE_BYTES)[500..564],
    );

    assert_eq!(ensemble.assert_start_fails(damaged, &["the state", "run `corral recover`"]), Some(1));
    check_recovery(&mut ensemble, damaged, 0..5);
}
