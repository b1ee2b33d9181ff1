//! Implements `corral health`, which checks that a member is serving clients.
//!
//! It is meant for the health checks of containers, and uses only four-letter words. ZooKeeper's
//! words, such as `srvr`, show whether a member serves. Corral's own words answer `in sync`, or
//! name a problem:
//!
//! | word | checks |
//! |---|---|
//! | `iown` | this member |
//! | `isyn` | this member, and every other one that is running |
//! | `iall` | the same, and that all voters are running |
//! | `idif` | only that no member is known to have diverged data |
use std::io::ErrorKind;
use std::net::TcpStream;
use std::process::ExitCode;
use std::time::Duration;

use super::async_runtime::small_runtime;
use super::four_letter::WordPort;
use super::output::{EXIT_FAILURE, EXIT_USAGE, print, print_error};
use super::own_address::{OwnAddress, own_config_error};
use super::servers::{ConnectString, is_tls_default, one_member};

/// How long to wait for one answer. Health checks have short timeouts.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// How long to wait for the answer to `isyn`, which makes the member query its peers.
const SYNC_ANSWER_WAIT: Duration = Duration::from_secs(4);

/// Printed if a member answers without saying whether it serves clients.
const RUNNING: &str =
    "running, but it does not say whether it serves clients: add `srvr` to 4lw.commands.whitelist";

/// Printed for a port that accepts only TLS.
const RUNNING_WITH_TLS: &str = "running, but only TLS clients can ask whether it serves them";

/// The health of a member, with the text to print.
#[derive(Debug, PartialEq, Eq)]
enum Health {
    Serves(&'static str),
    DoesNotServe(&'static str),
    /// The answer is inconclusive.
    Unknown,
}

/// The members that `--in-sync` checks.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Members {
    /// Only this member
    Own,
    /// Also every other running member
    Running,
    /// Every voter must also be running and reachable from this member
    All,
}

/// Prints whether each member is serving clients, or is in sync, and returns the matching exit
/// code.
pub(super) fn run(servers: Option<&str>, in_sync: Option<Members>, uses_tls: bool) -> ExitCode {
    let uses_tls = uses_tls || (servers.is_some() && is_tls_default());
    let member = match one_member(servers.map(str::to_owned)) {
        Ok(member) => member,
        Err(error) => {
            print_error(error);
            return ExitCode::from(EXIT_FAILURE);
        }
    };

    let (addresses, uses_tls) = match member {
        OwnAddress::Plain(text) => (ConnectString::parse(&text).addresses, uses_tls),
        OwnAddress::Secure(address)
            if uses_tls || in_sync.is_some() || !refuses_own_certificate(&address) =>
        {
            (vec![address], true)
        }
        OwnAddress::Secure(address) => return check_secure_port(&address),
    };
    if addresses.is_empty() {
        print_error("the address is empty");
        return ExitCode::from(EXIT_USAGE);
    }

    let runtime = small_runtime();

    let mut code = ExitCode::SUCCESS;
    for address in &addresses {
        let port = WordPort { address, uses_tls };
        let checked = match in_sync {
            Some(members) => runtime.block_on(check_in_sync(port, members)),
            None => runtime.block_on(check_serving(port)),
        };
        match checked {
            Ok(text) if addresses.len() == 1 => print(text),
            Ok(text) => print(format_args!("{address}: {text}")),
            Err(text) => {
                print_error(format_args!("{address}: {text}"));
                code = ExitCode::from(EXIT_FAILURE);
            }
        }
    }

    if code != ExitCode::SUCCESS
        && servers.is_none()
        && let Some(error) = own_config_error()
    {
        print_error(format_args!(
            "that is the default address, because the configuration is unusable: {error}"
        ));
    }
    code
}

/// Returns a status message if the member is serving clients, and otherwise the reason why not.
async fn check_serving(port: WordPort<'_>) -> Result<String, String> {
    // The whitelist of a member may exclude some of these words. The most informative come first.
    for word in ["srvr", "isro", "mntr", "stat", "ruok"] {
        let answer = port.send(word, ANSWER_WAIT).await;
        let is_standalone = answer.as_ref().is_ok_and(|answer| answer.contains("\nMode: standalone"));
        let health = match answer {
            Ok(answer) => health_of(word, &answer),
            Err(error) if error.kind() == ErrorKind::Unsupported => Health::Serves(RUNNING_WITH_TLS),
            Err(error) => return Err(error.to_string()),
        };

        match health {
            Health::Serves(text) => {
                let cause = find_warning(port, is_standalone).await;
                return Ok(cause.map_or_else(|| text.to_owned(), |cause| format!("{text}, but {cause}")));
            }
            Health::DoesNotServe(why) => {
                // The answers to ZooKeeper's words cannot carry a cause, so ask for it separately.
                let cause = find_cause(port, "iown").await;
                return Err(cause.map_or_else(|| why.to_owned(), |cause| format!("{why}: {cause}")));
            }
            Health::Unknown => {}
        }
    }

    // The member responds, although it refused every word. Reporting it as unhealthy would restart
    // a working member.
    Ok(RUNNING.to_owned())
}

/// Asks a serving member for a problem that does not fail the check. A standalone server keeps
/// serving even while its disk hangs, and members with diverged data keep serving because a restart
/// would not fix them.
async fn find_warning(port: WordPort<'_>, is_standalone: bool) -> Option<String> {
    if is_standalone
        && let Some(cause) = find_cause(port, "iown").await
        && cause.contains("been blocked")
    {
        return Some(cause);
    }
    find_cause(port, "idif").await
}

/// Asks why the member is not in sync: because of its own state (`iown`), or because logs or data
/// have diverged (`idif`). ZooKeeper gives no answer.
async fn find_cause(port: WordPort<'_>, word: &str) -> Option<String> {
    let answer = port.send(word, ANSWER_WAIT).await.ok()?;
    answer.trim().strip_prefix("not in sync: ").map(str::to_owned)
}

/// Returns a status message if the members are in sync, and otherwise the reason why not.
async fn check_in_sync(port: WordPort<'_>, members: Members) -> Result<String, String> {
    let word = match members {
        Members::Own => "iown",
        Members::Running => "isyn",
        Members::All => "iall",
    };
    match port.send(word, SYNC_ANSWER_WAIT).await.as_deref().map(str::trim) {
        Ok(answer @ "in sync") => Ok(answer.to_owned()),
        Ok("") => Err("this server does not support --in-sync".to_owned()),
        Ok(answer) => Err(answer.to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Whether this host's member refuses a TLS request, for example because its certificate is valid
/// only for servers. A timeout is not a refusal, or a frozen member would be reported as running.
fn refuses_own_certificate(address: &str) -> bool {
    let answer = WordPort { address, uses_tls: true }.send("ruok", ANSWER_WAIT);
    match small_runtime().block_on(answer) {
        Ok(answer) => answer.is_empty(),
        Err(error) => error.kind() != ErrorKind::TimedOut,
    }
}

/// Checks a member that has only a TLS port, without a client certificate.
fn check_secure_port(address: &str) -> ExitCode {
    if let Err(error) = TcpStream::connect(address) {
        print_error(format_args!("{address}: {error}"));
        return ExitCode::from(EXIT_FAILURE);
    }
    print(RUNNING_WITH_TLS);
    ExitCode::SUCCESS
}

fn health_of(word: &str, answer: &str) -> Health {
    if answer.contains("not in the whitelist") {
        return Health::Unknown;
    }

    match (word, answer.trim()) {
        (_, text) if text.contains("not currently serving") => Health::DoesNotServe("does not serve clients"),
        ("isro", "null") => Health::DoesNotServe("does not serve clients"),
        ("isro", "rw") => Health::Serves("serves clients"),
        ("isro", "ro") => Health::Serves("serves reads only"),
        ("srvr" | "stat", text) if text.contains("\nMode: read-only") => Health::Serves("serves reads only"),
        ("srvr" | "stat", text) if text.contains("\nMode: ") => Health::Serves("serves clients"),
        ("mntr", text) if text.contains("zk_server_state\t") => Health::Serves("serves clients"),
        ("ruok", "imok") => Health::Serves(RUNNING),
        ("ruok", _) => Health::DoesNotServe("no valid answer to `ruok`"),
        _ => Health::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_show_health() {
        let serves = Health::Serves("serves clients");
        let refused = Health::DoesNotServe("does not serve clients");

        assert_eq!(health_of("srvr", "Zookeeper version: 3.9.5\nMode: follower\n"), serves);
        assert_eq!(health_of("srvr", "This ZooKeeper instance is not currently serving requests\n"), refused);
        assert_eq!(
            health_of("srvr", "srvr is not executed because it is not in the whitelist.\n"),
            Health::Unknown
        );
        let reads = Health::Serves("serves reads only");
        assert_eq!(health_of("srvr", "Zookeeper version: 3.9.5\nMode: read-only\n"), reads);
        assert_eq!(health_of("isro", "null"), refused);
        assert_eq!(health_of("isro", "rw"), serves);
        assert_eq!(health_of("mntr", "zk_version\t3\nzk_server_state\tleader\n"), serves);
        assert_eq!(health_of("ruok", ""), Health::DoesNotServe("no valid answer to `ruok`"));
    }
}
