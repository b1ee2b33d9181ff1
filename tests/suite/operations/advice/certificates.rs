//! Follows the advice for certificates that expire or cannot be read.

use std::fs;
use std::path::PathBuf;

use harness::Ensemble;
use harness::certificates::Certificates;

use super::{assert_repaired, options, start, wait_for_status};

fn issue(certificates: &Certificates, days: i32) -> PathBuf {
    certificates.issue_for("server", "/CN=server", "IP:127.0.0.1", days)
}

fn start_with_tls(certificates: &Certificates, days: i32) -> Ensemble {
    let lines = certificates.config_lines(&issue(certificates, days)).join("\n");
    start(&options(1).with_config_line("client.portUnification=true").with_config_line(&lines))
}

#[test]
fn renewed_certificate_ends_the_warning_without_a_restart() {
    let certificates = Certificates::new();
    let server = start_with_tls(&certificates, 6);
    wait_for_status(&server, 1, &["has a certificate that expires", "Renew the certificate"]);

    issue(&certificates, 90);

    assert_repaired(&server, &[1], &["kept"]);
}

#[test]
fn member_restarts_after_its_certificate_files_are_corrected() {
    let certificates = Certificates::new();
    let mut server = start_with_tls(&certificates, 90);
    let key_store = fs::read_to_string(certificates.file("server.pem")).unwrap();
    certificates.write("server.pem", "no certificate");
    wait_for_status(&server, 1, &["has faulty certificate files", "Correct the files"]);

    certificates.write("server.pem", &key_store);

    wait_for_status(&server, 1, &[r#""verdict": "healthy""#]);
    server.stop(1);
    server.start_all();
    assert_repaired(&server, &[1], &["kept"]);
}
