//! Converts the variables of Confluent's image to lines of a `zoo.cfg`.
use super::variables::ContainerVariables;
use crate::keys;

/// Variables that hold a list. The items become numbered keys: `server.1`, `server.2` and so on.
const LISTS: [(&str, &str); 3] =
    [("server", "ZOOKEEPER_SERVERS"), ("group", "ZOOKEEPER_GROUPS"), ("weight", "ZOOKEEPER_WEIGHTS")];

/// The lines for the variables that are set.
pub(super) fn lines(variables: &ContainerVariables) -> Vec<String> {
    let named = variables.with_prefix("ZOOKEEPER_");
    let mut lines: Vec<String> = named.filter_map(|(name, rest)| variables.line(&key(rest)?, name)).collect();
    for (stem, name) in LISTS {
        let items = variables.get(name).unwrap_or_default().split(';').flat_map(str::split_whitespace);
        lines.extend((1..).zip(items).map(|(number, item)| format!("{stem}.{number}={item}")));
    }
    lines
}

/// Maps a variable name, without its prefix, to a key. Most differ only in case and punctuation,
/// such as `TICK_TIME` and `tickTime`.
fn key(name: &str) -> Option<String> {
    if let Some(scheme) = name.strip_prefix("AUTH_PROVIDER_") {
        return Some(format!("authProvider.{}", scheme.to_ascii_lowercase()));
    }

    let letters = |text: &str| text.replace(['_', '.', '-'], "").to_ascii_lowercase();
    let wanted = match name {
        // The directories of the image are fixed.
        "DATA_DIR" | "DATA_LOG_DIR" => return None,
        "SSL_OCPS" => letters("ssl.ocsp"),
        _ => letters(name),
    };

    // If two spellings of a key have the same letters, take the first in sort order.
    keys::all().map(|(key, _)| key).filter(|key| letters(key) == wanted).min().map(str::to_owned)
}
