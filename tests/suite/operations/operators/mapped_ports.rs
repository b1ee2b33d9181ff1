//! Tests commands against a member whose ports are published under other numbers, as in Docker.

use harness::relay::Relay;
use harness::{Ensemble, EnsembleOptions, output_text, run_corral};

#[test]
fn command_by_a_mapped_port_does_not_reach_another_ensemble() {
    let mut other = Ensemble::prepare(&EnsembleOptions::members(1).with_admin());
    other.append_config_line(1, "admin.serverAddress=127.0.0.1");
    // The AdminServer of the container has the same port at another address.
    let mut container = Ensemble::prepare(&EnsembleOptions::members(1).with_admin());
    let port = other.admin_address(1).unwrap().port();
    container.append_config_line(1, &format!("admin.serverAddress=127.0.0.2\nadmin.serverPort={port}"));
    other.start_all();
    container.start_all();

    let mapped = Relay::to(container.address(1)).unwrap();
    let backup = other.directory(1).join("backup").display().to_string();
    for command in [&["backup", &backup][..], &["status"], &["digest"], &["level"]] {
        let output = run_corral(&[command, &["--server", &mapped.address().to_string()]].concat());
        assert!(
            !output.status.success() && output_text(&output).contains("belongs to a different server"),
            "{output:?}"
        );
    }

    let mapped = Relay::to(other.address(1)).unwrap();
    assert!(run_corral(&["status", "--server", &mapped.address().to_string()]).status.success());
}

#[test]
fn command_finds_the_admin_server_at_its_published_port_and_at_its_own() {
    for own_address in ["127.0.0.2", "127.0.0.1"] {
        let mut container = Ensemble::prepare(&EnsembleOptions::members(1).with_admin());
        let port = container.admin_address(1).unwrap().port();
        // Only one of the two ports leads to the AdminServer: the member's own, or the published
        // one.
        let published = Relay::to(([127, 0, 0, 2], port).into()).unwrap();
        container.append_config_line(1, &format!("admin.serverAddress={own_address}"));
        container.append_config_line(1, &format!("corral.adminPublishedPort={}", published.address().port()));
        container.start_all();

        let output = run_corral(&["level", "--server", &container.address(1).to_string()]);
        assert!(output.status.success(), "{own_address}: {output:?}");
    }
}

#[test]
fn error_names_a_published_port_that_leads_nowhere() {
    let mut container = Ensemble::prepare(&EnsembleOptions::members(1).with_admin());
    let mut ports = harness::ports::PortRange::reserve().unwrap();
    let unused = ports.take().unwrap();
    container.append_config_line(1, "admin.serverAddress=127.0.0.2");
    container.append_config_line(1, &format!("corral.adminPublishedPort={unused}"));
    container.start_all();

    let text = output_text(&run_corral(&["level", "--server", &container.address(1).to_string()]));
    assert!(text.contains("corral.adminPublishedPort") && text.contains(&format!(":{unused}")), "{text}");
}
