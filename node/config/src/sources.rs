//! Merges the lines of `zoo.cfg` and the Java flags, and notes what ZooKeeper would ignore of them.

use super::error::ConfigError;
use super::java_flags::JavaFlags;
use super::properties::Property;
use super::settings::{Note, NoteKind, Settings};
use super::spelling::{LenientSetting, fault_of_flag, fault_of_line};
use super::{Secret, keys};

/// Returns the settings. Lines take precedence over flags.
///
/// # Errors
/// A key that must not be set.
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
    let mut counts = |property: &Property, fault: Option<&'static str>| {
        !keys::resembles_server_line(&property.key)
            && fault.is_none_or(|fault| {
                if keys::opens_access(keys::unprefixed(&property.key)) {
                    let text = format!("{}ignored, as by ZooKeeper: {fault}", property.location);
                    notes.push(Note::new(NoteKind::Warning, &property.key, text));
                    return false;
                }
                accept(property, fault, notes, &mut misspelt);
                true
            })
    };
    let (prefixed, lines): (Vec<_>, Vec<_>) = lines.into_iter().partition(has_prefix);
    let mut settings = Settings::from_properties(lines)?;
    let prefixed = prefixed.into_iter().filter(|line| counts(line, fault_of_line(&line.key)));
    settings.add_defaults(Settings::from_properties(prefixed)?);
    let known = flags.properties.iter().filter(|flag| has_prefix(flag) || keys::look_up(&flag.key).is_some());
    settings.add_defaults(Settings::from_properties(
        known.filter(|flag| counts(flag, fault_of_flag(&flag.key))).cloned(),
    )?);
    misspelt.retain(|setting| settings.text(&setting.key) == Some(&setting.value.0));
    *settings.lenient.get_mut() = misspelt;
    Ok(settings)
}

/// Ignoring such a key too would turn off a protection that an operator of Corral has configured in
/// this way.
fn accept(
    Property { key, value, location }: &Property,
    fault: &str,
    notes: &mut Vec<Note>,
    misspelt: &mut Vec<LenientSetting>,
) {
    if keys::has_effect(key) {
        notes.push(Note::new(
            NoteKind::Warning,
            key,
            format!("{location}accepted, although ZooKeeper ignores it: {fault}"),
        ));
        let key = keys::unprefixed(key).to_owned();
        let value = Secret(value.clone());
        misspelt.push(LenientSetting { key, value, reason: format!("{location}{fault}") });
    }
}
