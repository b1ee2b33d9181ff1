//! Tests a member whose data differs although its log agrees, as after a fault of its memory.

use harness::full_history::create;
use harness::{Ensemble, EnsembleOptions, output_text, run_corral};
use machine::RecordKey;
use proto::ZnodePath;
use storage::state::StateStore;

/// Deletes a znode from the state of a stopped member, behind the back of its log.
fn lose_znode(ensemble: &Ensemble, id: usize, path: &str) {
    let directory = ensemble.directory(id).join("data/state");
    let (store, _, position) = StateStore::open(&directory, Default::default(), None).unwrap();
    let deletion = (RecordKey::Znode(ZnodePath::parse(path).unwrap()), None);

    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(store.write(vec![deletion], position)).unwrap();
    assert!(store.close().is_some());
}

#[test]
fn different_data_shows_until_it_is_repaired() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    ensemble.wait_until_recovered();
    create(ensemble.address(3), "/lost");
    ensemble.stop(3);
    lose_znode(&ensemble, 3, "/lost");
    ensemble.start_all();

    // A comparison finds the difference, and the members still report it after a restart.
    let follower = ensemble.admin_address(ensemble.follower()).unwrap().to_string();
    assert!(output_text(&run_corral(&["digest", "--server", &follower])).contains("MISMATCH"));
    ensemble.stop_all();
    ensemble.start_all();
    for id in ensemble.ids() {
        ensemble.wait_for_metric(id, "corral_members_differ", 1);
        let health = |option| run_corral(&["health", option, &ensemble.address(id).to_string()]);
        assert!(output_text(&health("--")).contains("serves clients, but the data of member 3 differs"));
        assert!(!health("--in-sync=running").status.success());
        assert_eq!(health("--in-sync=own").status.success(), id != 3);
    }
    let status = ensemble.wait_for_verdict(1, &["status"], "degraded").to_string();
    assert!(status.contains("Member 3 has data that differs"), "{status}");

    ensemble.stop(3);
    let zoo_cfg = ensemble.directory(3).join("zoo.cfg");
    assert!(run_corral(&["recover", "--even-if-well", zoo_cfg.to_str().unwrap()]).status.success());
    ensemble.start_all();
    ensemble.wait_for_verdict(1, &["status"], "healthy");
}
