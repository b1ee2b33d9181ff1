//! Checks that applications on real client libraries miss no change, with one round of most faults.
//!
//! A round injects one fault while writers change the znodes, and then compares each application's
//! cache and events with those changes. `checkers::client_audit` describes the applications.

use checkers::client_audit::{Audit, Fault};
use harness::{Ensemble, test_seed};

#[test]
fn real_clients_lose_no_event_and_keep_their_caches_current() {
    let mut ensemble = Ensemble::start_three();
    let mut audit = Audit::start(&mut ensemble, test_seed()).unwrap();

    for fault in [Fault::StallEvents, Fault::Kill, Fault::StallAndStop, Fault::FreezeClients] {
        assert_eq!(audit.run_round(fault).unwrap(), [""; 0], "after {fault:?}");
    }

    let report = audit.report();
    assert!(report.keeps_promise(), "{report}");
    assert!(report.libraries.values().all(|counts| counts.due > 0), "{report}");
}
