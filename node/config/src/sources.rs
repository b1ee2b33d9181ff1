//! Merges the lines of `zoo.cfg` with the Java flags.
//!
//! ZooKeeper reads most keys either as a line, `skipACL=yes`, or as a flag with the *prefix*
//! `zookeeper.`, as in `-Dzookeeper.skipACL=yes`. Corral reads three forms, and the first that sets
//! a key wins:
//!
//! 1. a line without the prefix: `snapCount=500`;
//! 2. a line with the prefix: `zookeeper.snapCount=500`;
//! 3. a flag: `-Dzookeeper.snapCount=500`.
//!
//! ZooKeeper ignores the second form, and a flag whose prefix is wrong. Such a setting gets a
//! warning. Unless it would weaken access control, it still takes effect, as a *lenient* setting.
//! The check before a migration reports those, because they would change what clients see.

use super::error::ConfigError;
use super::java_flags::JavaFlags;
use super::properties::Property;
use super::settings::{Note, NoteKind, Settings};
use super::spelling::{LenientSetting, why_flag_is_ignored, why_line_is_ignored};
use super::{Secret, keys};

/// Returns the merged settings, and adds the warnings to `notes`. Removes the quotes around the
/// values of `flags`.
///
/// # Errors
/// A rejected key is set.
pub(super) fn merge(
    lines: Vec<Property>,
    flags: &mut JavaFlags,
    notes: &mut Vec<Note>,
) -> Result<Settings, ConfigError> {
    let mut check = SpellingCheck { notes, lenient: Vec::new() };
    for flag in &mut flags.properties {
        check.remove_quotes(flag);
    }

    let (prefixed_lines, plain_lines): (Vec<_>, Vec<_>) = lines.into_iter().partition(has_prefix);
    let mut settings = Settings::from_properties(plain_lines)?;

    let honored_lines = check.select_honored(&prefixed_lines, why_line_is_ignored);
    settings.add_defaults(Settings::from_properties(honored_lines)?);

    // Other flags are meant for Java or its libraries.
    let is_for_zookeeper = |flag: &&Property| has_prefix(flag) || keys::look_up(&flag.key).is_some();
    let honored_flags =
        check.select_honored(flags.properties.iter().filter(is_for_zookeeper), why_flag_is_ignored);
    settings.add_defaults(Settings::from_properties(honored_flags)?);

    // Forget the lenient settings whose value is not in effect, because another form has overridden
    // it.
    let mut lenient = check.lenient;
    lenient.retain(|setting| settings.text(&setting.key) == Some(setting.value.0.as_str()));
    *settings.lenient.get_mut() = lenient;
    Ok(settings)
}

fn has_prefix(property: &Property) -> bool {
    keys::unprefixed(&property.key) != property.key
}

/// Collects the settings that ZooKeeper would ignore as written, and the warnings about them.
struct SpellingCheck<'a> {
    notes: &'a mut Vec<Note>,
    /// Those of the settings that Corral accepts.
    lenient: Vec<LenientSetting>,
}

impl SpellingCheck<'_> {
    /// Reads a flag such as `-Djute.maxbuffer="77"` as if it had no quotes.
    fn remove_quotes(&mut self, flag: &mut Property) {
        let bare =
            ['"', '\''].into_iter().find_map(|quote| flag.value.strip_prefix(quote)?.strip_suffix(quote));
        if let Some(bare) = bare {
            flag.value = bare.to_owned();
            self.accept(flag, "Java gets the quotes as a part of the value");
        }
    }

    /// Returns the properties that Corral honors. `why_ignored` tells why ZooKeeper would ignore a
    /// key.
    fn select_honored<'p>(
        &mut self,
        properties: impl IntoIterator<Item = &'p Property>,
        why_ignored: fn(&str) -> Option<&'static str>,
    ) -> Vec<Property> {
        let mut honored = Vec::new();
        for property in properties {
            // Without its prefix, a key such as `zookeeper.server.principal` would be taken for a
            // line `server.N`, and rejected for its invalid id.
            if keys::resembles_server_line(&property.key) {
                continue;
            }

            match why_ignored(&property.key) {
                None => honored.push(property.clone()),
                Some(reason) if keys::opens_access(keys::unprefixed(&property.key)) => {
                    self.ignore(property, reason);
                }
                Some(reason) => {
                    self.accept(property, reason);
                    honored.push(property.clone());
                }
            }
        }
        honored
    }

    /// Warns that a setting is ignored, as it is by ZooKeeper.
    fn ignore(&mut self, property: &Property, reason: &str) {
        let text = format!("{}ignored, as by ZooKeeper: {reason}", property.location);
        self.notes.push(Note::new(NoteKind::Warning, &property.key, text));
    }

    /// Records a lenient setting, with a warning. Ignoring it here too could turn off a security
    /// feature that an operator of Corral has configured this way.
    fn accept(&mut self, property: &Property, reason: &str) {
        let Property { key, value, location } = property;
        if !keys::has_effect(key) {
            return;
        }

        let text = format!("{location}accepted, although ZooKeeper ignores it: {reason}");
        self.notes.push(Note::new(NoteKind::Warning, key, text));
        self.lenient.push(LenientSetting {
            key: keys::unprefixed(key).to_owned(),
            value: Secret(value.clone()),
            reason: format!("{location}{reason}"),
        });
    }
}
