//! Merges the lines of `zoo.cfg` with the Java flags.
//!
//! A setting that ZooKeeper would ignore as written, for example because its prefix is misplaced,
//! gets a warning. It still takes effect, unless it would weaken access control.

use super::error::ConfigError;
use super::java_flags::JavaFlags;
use super::properties::Property;
use super::settings::{Note, NoteKind, Settings};
use super::spelling::{LenientSetting, why_flag_is_ignored, why_line_is_ignored};
use super::{Secret, keys};

/// Returns the settings. Lines take precedence over flags.
///
/// # Errors
/// A rejected key is set.
pub(super) fn merge(
    lines: Vec<Property>,
    flags: &mut JavaFlags,
    notes: &mut Vec<Note>,
) -> Result<Settings, ConfigError> {
    let has_prefix = |property: &Property| keys::unprefixed(&property.key) != property.key;
    let mut misspelt = Vec::new();

    for flag in &mut flags.properties {
        let bare =
            ['"', '\''].into_iter().find_map(|quote| flag.value.strip_prefix(quote)?.strip_suffix(quote));
        if let Some(bare) = bare {
            flag.value = bare.to_owned();
            accept(flag, "Java gets the quotes as a part of the value", notes, &mut misspelt);
        }
    }

    let mut is_honored = |property: &Property, why_ignored: Option<&'static str>| {
        if keys::resembles_server_line(&property.key) {
            return false;
        }
        let Some(reason) = why_ignored else { return true };

        if keys::opens_access(keys::unprefixed(&property.key)) {
            let text = format!("{}ignored, as by ZooKeeper: {reason}", property.location);
            notes.push(Note::new(NoteKind::Warning, &property.key, text));
            return false;
        }
        accept(property, reason, notes, &mut misspelt);
        true
    };

    let (prefixed, lines): (Vec<_>, Vec<_>) = lines.into_iter().partition(has_prefix);
    let mut settings = Settings::from_properties(lines)?;
    let prefixed = prefixed.into_iter().filter(|line| is_honored(line, why_line_is_ignored(&line.key)));
    settings.add_defaults(Settings::from_properties(prefixed)?);

    let known = flags.properties.iter().filter(|flag| has_prefix(flag) || keys::look_up(&flag.key).is_some());
    settings.add_defaults(Settings::from_properties(
        known.filter(|flag| is_honored(flag, why_flag_is_ignored(&flag.key))).cloned(),
    )?);

    misspelt.retain(|setting| settings.text(&setting.key) == Some(&setting.value.0));
    *settings.lenient.get_mut() = misspelt;
    Ok(settings)
}

/// Accepts a setting that ZooKeeper would ignore, with a warning. Ignoring it here too could turn
/// off a security feature that an operator of Corral has configured this way.
fn accept(
    Property { key, value, location }: &Property,
    reason: &str,
    notes: &mut Vec<Note>,
    misspelt: &mut Vec<LenientSetting>,
) {
    if keys::has_effect(key) {
        notes.push(Note::new(
            NoteKind::Warning,
            key,
            format!("{location}accepted, although ZooKeeper ignores it: {reason}"),
        ));
        let key = keys::unprefixed(key).to_owned();
        let value = Secret(value.clone());
        misspelt.push(LenientSetting { key, value, reason: format!("{location}{reason}") });
    }
}
