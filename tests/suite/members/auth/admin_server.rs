//! Tests HTTPS and required logins at the AdminServer, with `curl` and with Corral's commands.

use std::io::Write as _;
use std::net::TcpStream;
use std::process::Command;

use harness::certificates::Certificates;
use harness::containers::run_successfully;
use harness::{Ensemble, EnsembleOptions, Op, corral_binary};

use super::ALL;

/// The super users: `super` with the password `secret`, and the certificate of `operator`.
const SUPER_USERS: &str = "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=\n\
                           X509AuthenticationProvider.superUser=CN=operator";

/// The routes for health checks and monitoring, which need no login.
const PROBES: [&str; 3] = ["/commands/ruok", "/commands/monitor", "/metrics"];

struct AdminServer {
    ensemble: Ensemble,
    certificates: Certificates,
}

impl AdminServer {
    fn start(lines: &str) -> Self {
        let certificates = Certificates::new();
        certificates.issue("operator", "/CN=operator");
        // The certificate does not name `localhost`.
        certificates.issue_for("server", "/CN=server", "IP:127.0.0.1", 2);
        let lines =
            format!("{}{SUPER_USERS}\n{lines}", certificates.quorum_lines(&certificates.file("server.pem")));
        Self {
            ensemble: Ensemble::start(&EnsembleOptions::members(1).with_admin().with_config_line(&lines)),
            certificates,
        }
    }

    /// Returns the HTTP status of a request with these `curl` options, or 0 if there is no answer.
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
    // The hash is that of `backup:two words`.
    let server = AdminServer::start(
        "corral.adminLoginRequired=true\ncorral.adminUser.backup=digest:backup:bcmERSWfjtNd5sGqPmPayJ1OqYQ=\n\
         corral.adminUser.monitor=ip:127.0.0.9",
    );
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

    let mut alice = server.ensemble.open(1);
    alice.call(&Op::auth("digest", b"alice:secret"));
    alice.succeed(&Op::set_acl("/", ALL, "auth", ""));
    assert_eq!(logins.map(dump), [200, 403, 403, 403, 401], "a client has invented this user");

    let status = |options: &[&str]| server.status("http", "/commands/dump", options);
    assert_eq!(
        ["backup:two words", "backup:guess", "super:secret"].map(|user| status(&["--user", user])),
        [200, 403, 200]
    );
    assert_eq!(status(&["--anyauth", "--user", "super:secret"]), 200, "the challenge names `Basic`");
    assert_eq!(status(&["--interface", "127.0.0.9", "--header", "Authorization: ip"]), 403);
}

#[test]
fn certificate_opens_the_console_only_for_its_own_pages() {
    let server = AdminServer::start(
        "admin.forceHttps=true\nadmin.needClientAuth=true\ncorral.adminLoginRequired=true\n\
         corral.console=write",
    );
    let login = "Authorization: ip x509";
    for (certificate, options, status) in [
        ("operator.pem", &["-H", login][..], 200),
        ("operator.pem", &["-H", login, "-X", "POST"], 200),
        ("operator.pem", &["-H", "Authorization: ip"], 403),
        ("server.pem", &["-H", login], 403),
        // A browser also presents the certificate for requests that other sites trigger.
        ("operator.pem", &[], 401),
        ("operator.pem", &["-X", "POST"], 401),
        ("operator.pem", &["-H", login, "-H", "Origin: https://other.example"], 403),
        ("operator.pem", &["-H", login, "-X", "POST", "-H", "Sec-Fetch-Site: same-site"], 403),
    ] {
        let options = [&["--cert", certificate], options].concat();
        assert_eq!(server.status("https", "/api/v1/znode?path=/new", &options), status, "{options:?}");
    }
}

#[test]
fn idle_and_slow_connections_block_no_request() {
    let server = AdminServer::start("admin.portUnification=true");
    let address = server.ensemble.admin_address(1).unwrap();
    // The connections send nothing, the start of a request, or the start of a TLS handshake.
    for start in [&b""[..], b"GET /commands/ruok HTTP/1.1\r\nHost: loc", &[0x16, 3, 1]] {
        let open = |_| {
            let mut connection = TcpStream::connect(address).unwrap();
            connection.write_all(start).unwrap();
            connection
        };
        let _held: Vec<_> = (0..200).map(open).collect();
        // The timeout is below the server's limit for a request, which would close the held
        // connections anyway.
        assert_eq!(server.status("http", "/commands/ruok", &["--max-time", "30"]), 200, "{start:?}");
    }
}

#[test]
fn requests_for_another_host_receive_only_what_probes_need() {
    let server =
        AdminServer::start("admin.portUnification=true\ncorral.adminHosts=zk.example, admin.example");
    let status = |scheme, path, host: &str| {
        server.status(scheme, path, &["--header", &format!("Host: {host}"), "--header", "Authorization: ip"])
    };

    for host in ["localhost", "LocalHost.:8080", "10.1.2.3:80", "[::1]:8080", "zk.example:1", "Admin.Example"]
    {
        assert_eq!(status("http", "/commands/dump", host), 200, "{host}");
    }

    for host in ["page.example:8080", "localhost.page.example", "127.0.0.1.page.example", "a.zk.example"] {
        let statuses =
            ["/commands/snapshot", "/commands/dump", "/commands"].map(|path| status("http", path, host));
        assert_eq!(statuses, [421; 3], "{host}");
        assert_eq!(PROBES.map(|path| status("http", path, host)), [200; 3], "{host}");
        assert_eq!(status("https", "/commands/dump", host), 200, "{host}");
    }
}

#[test]
fn pages_of_other_sites_can_run_no_command() {
    let server = AdminServer::start("");
    let own_origin = format!("Origin: http://{}", server.ensemble.admin_address(1).unwrap());
    for (header, expected) in [
        ("Sec-Fetch-Site: cross-site", 403),
        ("Sec-Fetch-Site: same-site", 403),
        ("Origin: https://page.example", 403),
        ("Origin: null", 403),
        ("Sec-Fetch-Site: none", 200),
        ("Sec-Fetch-Site: same-origin", 200),
        (&own_origin, 200),
    ] {
        let status = |path| server.status("http", path, &["--header", header]);
        assert_eq!(["/commands/stat_reset", "/commands/digest"].map(status), [expected; 2], "{header}");
        assert_eq!(["/commands", "/commands/monitor"].map(status), [200; 2], "{header}");
    }

    let headers = server.certificates.file("headers");
    server.status("http", "/commands/dump", &["--dump-header", headers.to_str().unwrap()]);
    let headers = std::fs::read_to_string(headers).unwrap();
    assert!(
        ["nosniff", "no-store", "frame-ancestors 'none'"].iter().all(|header| headers.contains(header)),
        "{headers}"
    );
}

#[test]
fn log_names_who_takes_a_backup_and_whose_login_is_rejected() {
    let server = AdminServer::start("corral.adminLoginRequired=true");
    let backup = |from, login| {
        let options = ["--interface", from, "--header", &format!("Authorization: {login}")];
        server.status("http", "/commands/snapshot", &options)
    };

    assert_eq!([0; 3].map(|_| backup("127.0.0.66", "digest super:guessed")), [403; 3]);
    assert_eq!(backup("127.0.0.67", "guessed"), 401);
    assert_eq!(backup("127.0.0.77", "digest super:secret"), 200);

    server.ensemble.wait_for_line(1, &["sending a backup", "from=127.0.0.77", "user=\"digest:super\""]);
    server.ensemble.wait_for_line(1, &["login rejected", "from=127.0.0.66", "user=\"digest:super\""]);
    let log = server.ensemble.log(1);
    assert_eq!(log.matches("login rejected").count(), 2, "{log}");
    assert!(!log.contains("guessed") && !log.contains("super:secret"), "{log}");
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
    let directory = server.ensemble.directory(1);
    let local = [("ZOOCFGDIR", directory.to_str().unwrap()), ("CORRAL_AUTH", "digest:super:secret")];
    assert!(corral("backup file", &local).contains("verified"));
    assert!(corral("level", &local).contains("feature level"));
    let with_own_key = [local[0], remote[1], remote[2]];
    assert!(corral("level", &with_own_key).contains("feature level"));
}
