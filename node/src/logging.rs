//! Configures the log output.
use std::io::IsTerminal as _;

use node_telemetry::log_output::{self, LogOutput};
use tracing_subscriber::EnvFilter;

/// The filter that `CORRAL_LOG` amends. Two libraries stay quiet unless it names them: h2 logs each
/// frame between members, and openraft an error for each cancelled request. `consensus` logs the
/// failures that stop Raft.
const DEFAULT_FILTER: &str = "info,h2=warn,openraft=off";

/// What `node::` in a filter stands for, so that operators need not know which crate has a module.
const NODE_PREFIXES: [&str; 5] =
    ["node_", "node_core::", "node_security::", "node_server::", "node_telemetry::"];

/// Sends log lines to standard error. `CORRAL_LOG` filters them. `CORRAL_LOG_FORMAT` selects
/// `text`, or `json` for one JSON object per line.
///
/// # Errors
/// If one of the two variables is invalid.
pub(crate) fn start() -> Result<(), String> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let filter = filter(&variable("CORRAL_LOG"))?;

    log_output::start().map_err(|error| format!("cannot start the thread of the log output: {error}"))?;
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogOutput);
    // Internal errors would be reported with `eprintln!`, which may block or panic.
    let subscriber = subscriber.log_internal_errors(false);
    match variable("CORRAL_LOG_FORMAT").as_str() {
        "" | "text" => subscriber.with_ansi(std::io::stderr().is_terminal()).init(),
        "json" => subscriber.json().init(),
        other => return Err(format!("CORRAL_LOG_FORMAT: `{other}` is neither `text` nor `json`")),
    }
    Ok(())
}

/// Parses `CORRAL_LOG`. A later directive replaces an earlier one for the same module.
fn filter(requested: &str) -> Result<EnvFilter, String> {
    let mut directives = vec![DEFAULT_FILTER.to_owned()];
    for directive in requested.split(',').map(str::trim) {
        match directive.strip_prefix("node::") {
            Some(module) => directives.extend(NODE_PREFIXES.map(|prefix| format!("{prefix}{module}"))),
            None => directives.push(directive.to_owned()),
        }
    }
    EnvFilter::try_new(directives.join(",")).map_err(|error| format!("CORRAL_LOG={requested}: {error}"))
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    /// Whether a filter enables debug lines of the client port and of consensus, the information of
    /// consensus, warnings of openraft, and debug lines of h2.
    fn enabled(requested: &str) -> [bool; 5] {
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter(requested).unwrap()).finish();
        tracing::subscriber::with_default(subscriber, || {
            [
                tracing::enabled!(target: "node_core::client", Level::DEBUG),
                tracing::enabled!(target: "consensus", Level::DEBUG),
                tracing::enabled!(target: "consensus", Level::INFO),
                tracing::enabled!(target: "openraft", Level::WARN),
                tracing::enabled!(target: "h2", Level::DEBUG),
            ]
        })
    }

    #[test]
    fn filter_amends_the_default() {
        for (requested, expected) in [
            ("", [false, false, true, false, false]),
            ("WARN", [false, false, false, false, false]),
            ("debug", [true, true, true, false, false]),
            ("info,node=debug", [true, false, true, false, false]),
            ("warn, node::client=debug,", [true, false, false, false, false]),
            ("info,openraft=warn,h2=debug", [false, false, true, true, true]),
            // A misspelt level is the name of a module, and does not turn the log off.
            ("inf", [false, false, true, false, false]),
        ] {
            assert_eq!(enabled(requested), expected, "{requested}");
        }
    }

    #[test]
    fn invalid_level_of_a_module_is_an_error() {
        assert!(filter("node=degub").unwrap_err().starts_with("CORRAL_LOG=node=degub: "));
    }
}
