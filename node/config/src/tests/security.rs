//! Tests the keys that protect members and the AdminServer, and those of the audit log.
use super::*;

const STORES: &str = "ssl.quorum.keyStore.location=/key\nssl.quorum.trustStore.location=/trust\n";

#[track_caller]
fn check_member(lines: &str, secret: &str, expected: &str) {
    let member = "dataDir=/data\nclientPort=1\nserver.1=a:2:3\nserver.2=b:2:3\n";
    let text = read(&format!("{member}{lines}"), &[("/data/myid", "1"), ("/secret", secret)]);
    assert!(text.contains(expected), "`{expected}` is not in\n{text}");
}

#[test]
fn keys_of_zookeeper_select_the_protection() {
    for (lines, expected) in [
        ("portUnification=true", "tls_stage: Accept"),
        ("portUnification=true\nsslQuorum=true", "tls_stage: Send"),
        ("sslQuorum=true # for the review", "tls_stage: Require"),
        ("sslQuorum=\"true\"", "must be `true` or `false`"),
        ("quorum.auth.enableSasl=on", "is not supported"),
        ("sslQuorum=true", "checks_callees: true, checks_callers: true"),
        ("sslQuorum=true\nssl.quorum.hostnameVerification=false", "names are not checked"),
        ("sslQuorum=true\ncorral.crlFiles=/a, /b", r#"revocation_lists: ["/a", "/b"]"#),
        ("admin.needClientAuth=true", "needs HTTPS"),
        ("audit.enable=true", "/data/zookeeper_audit.log"),
        ("audit.enable=true\naudit.impl.class=my.Logger", "loads no Java classes"),
    ] {
        check_member(&format!("{STORES}{lines}"), "", expected);
    }
}

#[test]
fn only_required_tls_needs_a_key_store() {
    check_member("portUnification=true", "", "TLS stays off");
    check_member("admin.portUnification=true", "", "HTTPS stays off");
    check_member("sslQuorum=true", "", "TLS needs `ssl.quorum.keyStore.location`");
}

#[test]
fn secret_file_has_only_lines_that_cannot_be_guessed() {
    let key = "corral.peerSecretFile=/secret";
    check_member(
        key,
        "# The secret of the ensemble\r\n0123456789abcdef \r\n\r\n",
        "Require, secrets: [(secret)]",
    );
    for weak in ["", "password", "0123456789abcdef\nab==", "-----BEGIN PRIVATE KEY-----"] {
        check_member(key, weak, "at least 16 characters");
    }
}
