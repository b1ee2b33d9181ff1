//! Tests persistent watchers that miss more changes than the history holds.
//!
//! The history keeps the recent changes, from which a member replays missed events. Older events
//! must be inferred from the znodes, and some may be lost. So an idle watcher must not fall behind:
//! its member records the watcher's progress in a log entry from time to time.

use std::time::{Duration, Instant};

use harness::watches::Watch;
use harness::{Op, wait};

use super::{Client, churn, create, start, watch_list};

const TIMEOUT_MS: i32 = 600_000;
const LINES: &str = "maxSessionTimeout=600000\nmaxClientCnxns=0";

/// The metric that counts the catch-ups which may have lost events.
const LOSSES: &str = "corral_catch_ups_not_whole";
/// The metric that counts log entries.
const ENTRIES: &str = "proposal_count";

const NO_EVENTS: [&str; 0] = [];

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn watchers_see_only_true_deletions_and_idle_ones_stay_within_the_history() {
    let mut ensemble = start(LINES);
    create(&ensemble, &["/busy", "/gone", "/quiet"]);
    let watches = ["/quiet", "/never", "/gone"].map(|path| [(Watch::Persistent, path)]);
    // Only `idle` pings. The other two fall behind the history, and `concerned` misses a deletion.
    let [mut idle, mut unconcerned, mut concerned] =
        watches.map(|watch| Client::watching(&ensemble, TIMEOUT_MS, &watch));

    assert_eq!(ensemble.open(1).call(&Op::delete("/gone")).err, 0);
    for _ in 0..11 {
        churn(&ensemble, "/busy", 100);

        // An optimized member could fill the whole history before it replicates the first ping.
        let entries = ensemble.metric(1, ENTRIES);
        assert_eq!(idle.ping(), NO_EVENTS);
        wait::until("the progress was replicated", || (ensemble.metric(1, ENTRIES) > entries).then_some(()));
    }

    // After this create, the znode's stat cannot prove that it had no earlier change.
    create(&ensemble, &["/quiet/child"]);
    ensemble.kill(1);
    ensemble.start_all();

    let check = |client: &mut Client, watch, expected: &[&str], losses| {
        client.reconnect(&ensemble);
        assert_eq!(client.call(&watch_list(client, watch)), expected);
        ensemble.wait_for_metric(1, LOSSES, losses);
    };
    check(&mut idle, &watches[0], &["/quiet"], 0);
    check(&mut unconcerned, &watches[1], &[], 0);
    check(&mut concerned, &watches[2], &["/gone"], 1);
}

#[test]
fn idle_watchers_share_their_entries_and_cost_none_without_changes() {
    let ensemble = start(LINES);
    create(&ensemble, &["/busy"]);
    let watch = [(Watch::Recursive, "/quiet")];
    let mut clients: Vec<_> = (0..200).map(|_| Client::watching(&ensemble, TIMEOUT_MS, &watch)).collect();
    let mut ping_all = || clients.iter_mut().for_each(|client| assert_eq!(client.ping(), NO_EVENTS));
    churn(&ensemble, "/busy", 70);

    let before = ensemble.metric(1, ENTRIES);
    let start = Instant::now();
    wait::until("the watchers caused an entry, and then none", || {
        let entries = ensemble.metric(1, ENTRIES);
        ping_all();
        std::thread::sleep(Duration::from_secs(2));
        (entries > before && ensemble.metric(1, ENTRIES) == entries).then_some(())
    });

    let entries = ensemble.metric(1, ENTRIES) - before;
    assert!(entries.unsigned_abs() <= start.elapsed().as_secs(), "{entries} entries");
}
