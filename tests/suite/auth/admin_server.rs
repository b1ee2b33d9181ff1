//! Tests HTTPS and required logins at the AdminServer, with `curl` and with Corral's commands.

use std::process::Command;

use harness::certificates::Certificates;
use harness::containers::run_successfully;
use harness::{Ensemble, EnsembleOptions, Op, corral_binary};

use crate::{ALL, open};

const SUPER_USERS: &str = "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=\n\
                           X509AuthenticationProvider.superUser=CN=operator";

const PROBES: [&str; 3] = ["/commands/ruok", "/commands/monitor", "/metrics"];

struct AdminServer {
    ensemble: Ensemble,
    certificates: Certificates,
}

impl AdminServer {
    fn start(lines: &str) -> Self {
        let certificates = Certificates::new();
        certificates.issue("operator", "/CN=operator");
        let lines =
            format!("{}{SUPER_USERS}\n{lines}", certificates.quorum_lines(&certificates.file("server.pem")));
        Self {
            ensemble: Ensemble::start(&EnsembleOptions::members(1).with_admin().with_config_line(&lines)),
            certificates,
        }
    }

    /// The status of a request with these options of `curl`; 0 if there is no answer.
    fn status(&self, scheme: &str, path: &str, options: &[&str]) -> u16 {
        let mut curl = Command::new("curl");
        curl.args([
            "--noproxy",
            "*",
            "--cacert",
            "authority.pem",
            "--output",
            "/dev/null",
            "--write-out",
            "%{http_code}",
        ]);
        curl.args(options).arg(format!("{scheme}://{}{path}", self.ensemble.admin_address(1).unwrap()));
        String::from_utf8(curl.current_dir(self.certificates.file("")).output().unwrap().stdout)
            .unwrap()
            .parse()
            .unwrap()
    }
}

#[test]
fn https_is_optional_or_required() {
    for (line, plain) in [("admin.portUnification=true", 200), ("admin.forceHttps=true", 400)] {
        let server = AdminServer::start(line);
        assert_eq!(
            ["http", "https"].map(|scheme| server.status(scheme, "/commands/dump", &[])),
            [plain, 200]
        );
    }
}

#[test]
fn only_probes_pass_without_a_required_certificate() {
    let server = AdminServer::start("admin.portUnification=true\nadmin.needClientAuth=true");
    for scheme in ["http", "https"] {
        assert_eq!(PROBES.map(|path| server.status(scheme, path, &[])), [200; 3]);
        assert_eq!(server.status(scheme, "/commands/dump", &[]), 401);
    }
    let others = Certificates::new();
    let dump = |file| server.status("https", "/commands/dump", &["--cert", file]);
    assert_eq!(["operator.pem", others.file("server.pem").to_str().unwrap()].map(dump), [200, 0]);
}

#[test]
fn required_login_admits_only_administrators() {
    let server = AdminServer::start("corral.adminLoginRequired=true");
    assert_eq!(PROBES.map(|path| server.status("http", path, &[])), [200; 3]);
    for command in ["dump", "%64ump", "ruok/../dump", "wchp", "stat_reset", "conf", "digest", "snapshot"] {
        assert_eq!(
            server.status("http", &format!("/commands/{command}"), &["--path-as-is"]),
            401,
            "{command}"
        );
    }
    let dump =
        |login| server.status("http", "/commands/dump", &["--header", &format!("Authorization: {login}")]);
    let logins = ["digest super:secret", "digest alice:secret", "digest super:guess", "ip", "x509"];
    assert_eq!(logins.map(dump), [200, 403, 403, 403, 401], "the root is open");

    let mut alice = open(&server.ensemble, 1);
    alice.call(&Op::auth("digest", b"alice:secret"));
    assert_eq!(alice.call(&Op::set_acl("/", ALL, "auth", "")).err, 0);
    assert_eq!(logins.map(dump), [200, 200, 403, 403, 401]);
}

#[test]
fn commands_reach_a_protected_server() {
    let server = AdminServer::start(
        "admin.forceHttps=true\nadmin.needClientAuth=true\ncorral.adminLoginRequired=true",
    );
    let corral = |arguments: &str, variables: &[(&str, &str)]| {
        let mut corral = Command::new(corral_binary().unwrap());
        corral.args(arguments.split(' ')).envs(variables.iter().copied());
        run_successfully(corral.current_dir(server.certificates.file("")))
    };
    let port = server.ensemble.admin_address(1).unwrap().port();
    let remote = [
        ("CORRAL_TRUST_STORE", "authority.pem"),
        ("CORRAL_KEY_STORE", "operator.pem"),
        ("CORRAL_AUTH", "x509"),
    ];
    for command in ["level", "digest"] {
        assert!(!corral(&format!("{command} --server https://localhost:{port}"), &remote).is_empty());
    }
    // On the member's host, as in the timer of the packages.
    let folder = server.ensemble.directory(1);
    let local = [("ZOOCFGDIR", folder.to_str().unwrap()), ("CORRAL_AUTH", "digest:super:secret")];
    assert!(corral("backup file", &local).contains("verified"));
}
