//! Tests that `corral status` shows edits without effect, and keys that differ between members.

use harness::{Ensemble, EnsembleOptions, wait};

use super::wait_for_status;

#[test]
fn edited_key_is_reported_until_all_members_run_with_it() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    ensemble.append_config_line(2, "enforceQuota=true");
    wait_for_status(&ensemble, 1, &["Member 2 runs with earlier values of enforceQuota", "rolling restart"]);

    ensemble.restart_with(2, "");
    let differs = "`enforceQuota` differs: member 1 does not set it, member 2 has `true`, member 3 does not";
    let status = wait_for_status(&ensemble, 1, &[differs, "the same value in every"]);
    assert!(!status.contains("earlier values"), "{status}");

    for id in [1, 3] {
        ensemble.wait_until_serving();
        ensemble.restart_with(id, "enforceQuota=true");
    }
    wait::until("the difference was gone", || {
        (!wait_for_status(&ensemble, 1, &["1 voter can fail"]).contains("enforceQuota")).then_some(())
    });
}
