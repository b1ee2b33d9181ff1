//! Configures the log output.
//!
//! `CORRAL_LOG` is a *filter*: a comma-separated list of *directives* such as `info` or
//! `node::tls=debug`. It is rewritten in several steps before [`EnvFilter`] parses it, so that a
//! typo cannot turn the log off and libraries do not flood it.
use std::io::IsTerminal as _;

use node_telemetry::log_output::{self, LogOutput};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The level if `CORRAL_LOG` is not set.
const DEFAULT_LEVEL: &str = "info";

/// The crates that write log lines. `node` stands for all whose names begin with `node_`.
const LOGGING_CRATES: [&str; 16] = [
    "consensus",
    "corral",
    "node",
    "node_config",
    "node_core",
    "node_explain",
    "node_migration",
    "node_remote",
    "node_security",
    "node_server",
    "node_telemetry",
    "h2",
    "hyper_util",
    "openraft",
    "tonic",
    "tower",
];

/// Sends log lines to standard error. `CORRAL_LOG` filters them. `CORRAL_LOG_FORMAT` selects
/// `text`, or `json` for one JSON object per line.
///
/// # Errors
/// If one of the two variables is invalid.
pub(crate) fn start() -> Result<(), String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let requested = variable("CORRAL_LOG");
    let (filter, unknown_words) = without_unknown_words(requested.as_deref().unwrap_or(DEFAULT_LEVEL));
    let filter = without_openraft(&with_crate_names(&filter));
    // A misspelt filter must not hide the warnings about itself.
    let filter = format!("{filter},{}=warn", module_path!());
    let filter = without_frames(without_trace(&filter));
    let filter = EnvFilter::try_new(filter).map_err(|error| format!("CORRAL_LOG: {error}"))?;

    log_output::start().map_err(|error| format!("cannot start the thread of the log output: {error}"))?;
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogOutput);
    // Internal errors would be reported with `eprintln!`, which may block or panic.
    let subscriber = subscriber.log_internal_errors(false);
    match variable("CORRAL_LOG_FORMAT").as_deref() {
        None | Some("text") => subscriber.with_ansi(std::io::stderr().is_terminal()).init(),
        Some("json") => subscriber.json().init(),
        Some(other) => return Err(format!("CORRAL_LOG_FORMAT: `{other}` is neither `text` nor `json`")),
    }

    for word in unknown_words {
        tracing::warn!(
            word,
            "CORRAL_LOG has a part that names no level, or no crate that logs: it is ignored. \
             The levels are off, error, warn, info, debug and trace"
        );
    }
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_misspelt_variable)) {
        tracing::warn!(
            variable = %name.display(),
            "this variable is ignored: CORRAL_LOG sets the level of the log, and CORRAL_LOG_FORMAT its format"
        );
    }
    Ok(())
}

fn is_misspelt_variable(name: &str) -> bool {
    name.to_ascii_uppercase().starts_with("CORRAL_LOG")
        && !["CORRAL_LOG", "CORRAL_LOG_FORMAT"].contains(&name)
}

/// Splits off the directives that name no level, or no crate that logs.
///
/// [`EnvFilter`] logs only the modules that it names, so `inf` or `nod=debug` would turn the
/// log off. A filter without a global level therefore gets one.
fn without_unknown_words(filter: &str) -> (String, Vec<&str>) {
    let is_level = |directive: &str| directive.parse::<LevelFilter>().is_ok();
    let is_known = |directive: &&str| {
        let (module, level) = directive.split_once('=').unwrap_or((directive, DEFAULT_LEVEL));
        directive.contains('[') || is_level(directive) || (is_level(level) && is_in_logging_crate(module))
    };

    let directives = filter.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let (mut known, unknown): (Vec<_>, Vec<_>) = directives.partition(is_known);

    if !known.iter().copied().any(is_level) {
        known.push(if unknown.is_empty() { "warn" } else { DEFAULT_LEVEL });
    }
    (known.join(","), unknown)
}

/// Lowers `trace` to `debug`, the most verbose level that is compiled in. [`EnvFilter`] would
/// otherwise print advice for developers, bypassing the log's format.
fn without_trace(filter: &str) -> String {
    let lower = |directive: &str| {
        let (selector, level) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
        match level.parse() {
            Ok(LevelFilter::TRACE) => format!("{selector}debug"),
            Ok(_) => directive.to_owned(),
            // A module without a level enables all levels.
            Err(_) => format!("{directive}=debug"),
        }
    };
    filter.split(',').map(lower).collect::<Vec<_>>().join(",")
}

/// Keeps h2 from logging each frame between members, unless the filter names it.
fn without_frames(filter: String) -> String {
    let debugs_all = filter.split(',').any(|directive| directive.eq_ignore_ascii_case("debug"));
    if debugs_all && !filter.contains("h2") { format!("{filter},h2=info") } else { filter }
}

fn is_in_logging_crate(module: &str) -> bool {
    module.split("::").next().is_some_and(|name| LOGGING_CRATES.contains(&name))
}

/// Replaces `node::` by the crate that has the module, so that operators need not know the crates.
/// `node_core::` is translated too, because released builds have more modules in that crate.
fn with_crate_names(filter: &str) -> String {
    let translate = |directive: &str| {
        let Some(path) = directive.strip_prefix("node::").or(directive.strip_prefix("node_core::")) else {
            return directive.to_owned();
        };
        match path.split([':', '=', '[']).next().unwrap_or_default() {
            "" => format!("node{path}"),
            "config" | "explain" | "migration" | "remote" => format!("node_{path}"),
            "admin" | "maintenance" | "server" => format!("node_server::{path}"),
            "audit" | "auth" | "tls" => format!("node_security::{path}"),
            "log_output" | "metrics" | "recorder" | "stats" => format!("node_telemetry::{path}"),
            "budget" | "throttle" => format!("node_core::overload::{path}"),
            _ => format!("node_core::{path}"),
        }
    };
    Vec::from_iter(filter.split(',').map(translate)).join(",")
}

/// Disables openraft's logging unless the filter names it. Its levels mean something different from
/// Corral's: it logs an error for each cancelled request, and a warning for each failed call.
/// `consensus` logs the failures that stop Raft.
fn without_openraft(filter: &str) -> String {
    if filter.contains("openraft") { filter.to_owned() } else { format!("{filter},openraft=off") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_logged_only_on_request() {
        assert_eq!(without_frames("debug".to_owned()), "debug,h2=info");
        for unchanged in ["off", "warn,node=debug", "debug,h2=debug"] {
            assert_eq!(without_frames(unchanged.to_owned()), unchanged);
        }
    }

    #[test]
    fn trace_logs_as_much_as_debug() {
        assert_eq!(without_trace("TRACE,node=trace,h2,tonic=warn"), "debug,node=debug,h2=debug,tonic=warn");
    }

    #[test]
    fn module_of_node_is_found_in_its_crate() {
        for (requested, filter) in [
            ("node=debug,consensus::log", "node=debug,consensus::log"),
            ("warn,node::client::listener=debug", "warn,node_core::client::listener=debug"),
            ("node::server=off,node::admin", "node_server::server=off,node_server::admin"),
            ("node::tls=debug,node_core::recorder", "node_security::tls=debug,node_telemetry::recorder"),
            ("node::migration::follow=trace", "node_migration::follow=trace"),
        ] {
            assert_eq!(with_crate_names(requested), filter);
        }
    }

    #[test]
    fn misspelt_level_leaves_the_default_level_on() {
        for (requested, filter, unknown_words) in [
            ("inf", "info", vec!["inf"]),
            ("inf,node=debug", "node=debug,info", vec!["inf"]),
            ("debug,nod", "debug", vec!["nod"]),
            ("nod=debug", "info", vec!["nod=debug"]),
            ("warn,node::client=debug,raft=info", "warn,node::client=debug", vec!["raft=info"]),
            ("node:debug,node=degub", "info", vec!["node:debug", "node=degub"]),
            ("node_core=debug,node_cor=debug", "node_core=debug,info", vec!["node_cor=debug"]),
            ("nod::session=debug,concensus::log", "info", vec!["nod::session=debug", "concensus::log"]),
            ("node::migration=debug,h2::codec", "node::migration=debug,h2::codec,warn", vec![]),
            ("WARN", "WARN", vec![]),
            ("off", "off", vec![]),
            ("consensus,node::client", "consensus,node::client,warn", vec![]),
            ("node=debug,[request]", "node=debug,[request],warn", vec![]),
        ] {
            assert_eq!(without_unknown_words(requested), (filter.to_owned(), unknown_words), "{requested}");
        }
    }
}
