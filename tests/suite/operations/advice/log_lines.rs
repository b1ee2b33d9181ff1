//! Follows advice that only the log gives.

use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, run_corral, wait};

use super::{assert_repaired, options, start};
use crate::copies::{create, tree};
use crate::starts::start_with;

#[test]
fn reload_takes_effect_once_a_copied_server_line_has_its_own_id() {
    let mut ensemble = Ensemble::prepare(&options(3));
    [1, 2].into_iter().for_each(|id| start_with(&mut ensemble, id, &[1, 2]));
    create(&ensemble, 1, "/kept");
    ensemble.start_member(3);
    for id in [1, 2] {
        ensemble.edit_config(id, "#server.3=", "server.2= ");
        let zoo_cfg = ensemble.directory(id).join("zoo.cfg");
        let checked = run_corral(&["serve", "--check", zoo_cfg.to_str().unwrap()]);
        assert!(!checked.status.success(), "{}", harness::output_text(&checked));

        ensemble.reload(id);
        ensemble.wait_for_line(id, &["`server.2` is set twice", "its own id"]);
    }

    for id in [1, 2] {
        ensemble.edit_config(id, "server.2= ", "server.3=");
        ensemble.reload(id);
    }

    assert_repaired(&ensemble, &[3, 1, 2], &["kept"]);
}

#[test]
fn reload_takes_effect_once_a_misspelled_key_is_corrected() {
    let mut ensemble = Ensemble::prepare(&options(3));
    [1, 2].into_iter().for_each(|id| start_with(&mut ensemble, id, &[1, 2]));
    create(&ensemble, 1, "/kept");
    ensemble.start_member(3);
    for id in [1, 2] {
        ensemble.edit_config(id, "#server.3=", "sever.3=");
        ensemble.reload(id);
        ensemble.wait_for_line(id, &["unknown key `sever.3`", "correct it"]);
    }

    for id in [1, 2] {
        ensemble.edit_config(id, "sever.3=", "server.3=");
        ensemble.reload(id);
    }

    assert_repaired(&ensemble, &[3, 1, 2], &["kept"]);
}

#[test]
fn feature_level_is_raised_by_the_suggested_command() {
    let mut server = start(&options(1).with_config_line("corral.featureLevelMax=2"));
    server.wait_for_metric(1, "corral_feature_level", 3);
    server.restart_with(1, "corral.featureLevelMax=4");
    server.wait_for_line(1, &["all members support the next feature level", "corral level raise"]);

    wait::until("the command succeeded", || {
        run_corral(&["level", "raise", "--server", &server.connect_string()]).status.success().then_some(())
    });

    server.wait_for_metric(1, "corral_feature_level", 4);
    assert_repaired(&server, &[1], &["kept"]);
}

#[test]
fn large_request_at_the_keeper_port_is_accepted_once_its_limit_is_raised() {
    let mut server = start(&EnsembleOptions { has_keeper_port: true, ..options(1) });
    let large = Op::create("/kept/large", &vec![7; 1_500_000], PERSISTENT);
    let create_large =
        |server: &Ensemble| Connection::open(server.keeper_address(1), 30_000).0.call(&large).err;
    assert_ne!(create_large(&server), 0);
    server.wait_for_line(1, &["exceeds `jute.maxbuffer`", "raise that key"]);

    server.restart_with(1, "jute.maxbuffer=2000000");
    server.wait_until_serving();

    assert_eq!(create_large(&server), 0);
}

#[test]
fn client_with_a_zxid_of_another_ensemble_is_served_after_its_restart() {
    let server = start(&options(1));
    let ahead = ConnectRequest { last_zxid: i64::MAX >> 1, ..ConnectRequest::new(30_000) };
    Connection::dial(server.address(1)).unwrap().handshake(&ahead).unwrap();
    server.wait_for_line(1, &["which this ensemble never had", "restart that client"]);

    // A restarted client has seen no zxid.
    assert_eq!(tree(&server, 1), ["kept"]);
}
