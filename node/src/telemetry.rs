//! Configures the log output.
use std::io::IsTerminal as _;

use tracing_subscriber::EnvFilter;

/// The filter if `CORRAL_LOG` is not set.
const DEFAULT_FILTER: &str = "info";

/// Sends log lines to standard error. `CORRAL_LOG` selects them. `CORRAL_LOG_FORMAT` selects text,
/// or with `json` one JSON object per line.
///
/// # Errors
/// If one of the two variables is invalid.
pub(crate) fn start() -> Result<(), String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let filter = variable("CORRAL_LOG");
    let filter = EnvFilter::try_new(without_openraft(filter.as_deref().unwrap_or(DEFAULT_FILTER)))
        .map_err(|error| format!("CORRAL_LOG: {error}"))?;
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    match variable("CORRAL_LOG_FORMAT").as_deref() {
        None | Some("text") => lines.with_ansi(std::io::stderr().is_terminal()).init(),
        Some("json") => lines.json().init(),
        Some(other) => return Err(format!("CORRAL_LOG_FORMAT: `{other}` is neither `text` nor `json`")),
    }
    Ok(())
}

/// Turns openraft's lines off unless the filter names it. Its levels do not have Corral's meaning:
/// it logs an error for each cancelled request, and a warning for each failed call. `consensus`
/// logs the failures that stop Raft.
fn without_openraft(filter: &str) -> String {
    if filter.contains("openraft") { filter.to_owned() } else { format!("{filter},openraft=off") }
}
