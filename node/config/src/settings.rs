//! Collects the configured keys and gives typed access to their values.
//!
//! What happens to an invalid value depends on its key. For a *strict* key, such as `tickTime` or
//! one of Corral's own, it is an error. The other keys are Java system properties, for which
//! ZooKeeper tolerates an invalid value. So Corral starts too, with a usable value and a [`Note`]
//! for the log.
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use super::Secret;
use super::error::{ConfigError, SettingLocation};
use super::keys::{self, KeySupport};
use super::properties::Property;
use super::spelling::{LenientSetting, is_true_for_zookeeper};

/// A hint for the operator that is not an error.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Note {
    /// The key as written.
    pub key: String,
    /// The hint.
    pub text: String,
    /// How the key was treated.
    pub kind: NoteKind,
}

/// Why a key has a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NoteKind {
    /// The key is known, and has no effect.
    Ignored,
    /// The key is set more than once.
    Repeated,
    /// Two different server lines have the same id, as after a copy that was only half edited.
    RepeatedId,
    /// The key is unknown, and so possibly misspelled.
    Unknown,
    /// The effect may not be the one that the operator expects.
    Warning,
}

impl Note {
    /// Creates a note about a key.
    pub(super) fn new(kind: NoteKind, key: &str, text: impl Into<String>) -> Self {
        Self { key: key.to_owned(), text: text.into(), kind }
    }
}

fn repeated_key(key: &str, earlier: &Property, later: &Property) -> Note {
    if key.starts_with("server.") && earlier.value != later.value {
        let text =
            format!("`{}` and `{}` have this id, and only the last applies", earlier.value, later.value);
        return Note::new(NoteKind::RepeatedId, &later.key, text);
    }
    Note::new(NoteKind::Repeated, &later.key, "set more than once; the last value applies")
}

/// The supported keys that are set, without the prefix `zookeeper.`.
#[derive(Debug, Default)]
pub(super) struct Settings {
    values: BTreeMap<String, Property>,
    /// In a `RefCell`, because reading a value may add a note.
    notes: RefCell<Vec<Note>>,
    /// The settings that Corral honors, but that ZooKeeper would ignore or read differently.
    /// Reading a boolean may add one.
    pub(super) lenient: RefCell<Vec<LenientSetting>>,
}

impl Settings {
    /// Separates supported keys from those without effect. If a key is set twice, the last value
    /// applies, as in Java.
    ///
    /// # Errors
    /// A rejected key is set.
    pub(super) fn from_properties(
        properties: impl IntoIterator<Item = Property>,
    ) -> Result<Self, ConfigError> {
        let mut settings = Self::default();
        for property in properties {
            let key = keys::unprefixed(&property.key).to_owned();
            match keys::look_up(&key) {
                // ZooKeeper turns unknown keys into system properties. A file that ZooKeeper
                // accepts must be accepted here too.
                None => settings.add_note(unknown_key(&property.key)),
                Some(KeySupport::Rejected(reason)) => {
                    return Err(ConfigError::at(
                        &property.location,
                        format!("`{}` is not supported: {reason}", property.key),
                    ));
                }
                Some(KeySupport::TrueRejected(reason)) => {
                    // For a key that protects the peer port, a value that is no boolean is rejected
                    // too.
                    let value = property.value.to_ascii_lowercase();
                    let is_unclear =
                        keys::protects_peers(&key) && !value.is_empty() && leading_bool(&value).is_none();
                    if is_unclear || leading_bool(&value) == Some(true) {
                        return Err(ConfigError::at(
                            &property.location,
                            format!("`{}=true` is not supported: {reason}", property.key),
                        ));
                    }
                }
                Some(KeySupport::Ignored(_)) if keys::is_misspelled(&key) => {
                    settings.add_note(unknown_key(&property.key));
                }
                Some(KeySupport::Ignored(reason)) => settings.add_hint(&property.key, reason),
                Some(KeySupport::Supported | KeySupport::Converted(_)) => {
                    if let Some(earlier) = settings.values.get(&key) {
                        settings.add_note(repeated_key(&key, earlier, &property));
                    }
                    settings.values.insert(key, property);
                }
            }
        }
        Ok(settings)
    }

    /// Adds the keys of `other` that are not set here.
    pub(super) fn add_defaults(&mut self, other: Self) {
        for (key, property) in other.values {
            self.values.entry(key).or_insert(property);
        }
        self.notes.get_mut().extend(other.notes.into_inner());
    }

    /// Adds the hint that a key has no effect.
    pub(super) fn add_hint(&self, key: &str, text: &str) {
        self.add_note(Note::new(NoteKind::Ignored, key, text));
    }

    /// Adds a warning about the value of a key, with the place where it was set.
    pub(super) fn warn(&self, key: &str, text: &str) {
        self.add_note(Note::new(NoteKind::Warning, key, format!("{}{text}", self.location(key))));
    }

    fn add_note(&self, note: Note) {
        self.notes.borrow_mut().push(note);
    }

    /// All hints without duplicates.
    pub(super) fn into_notes(self) -> Vec<Note> {
        let mut seen = HashSet::new();
        self.notes.into_inner().into_iter().filter(|note| seen.insert(note.clone())).collect()
    }

    /// The place where a key was set.
    pub(super) fn location(&self, key: &str) -> &SettingLocation {
        self.values.get(key).map_or(&SettingLocation::Unspecified, |property| &property.location)
    }

    /// The value of a key as text; `None` if it is not set or empty.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|property| property.value.as_str()).filter(|value| !value.is_empty())
    }

    /// The value of a key as a host name or address. IPv6 may be written in brackets.
    pub(super) fn host(&self, key: &str) -> Option<&str> {
        self.text(key)
            .map(|host| host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host))
    }

    /// The value of a key as a number within `range`. For a key that is not strict, an invalid
    /// value gives a warning: a number is clamped to the range, and anything else yields `None`.
    ///
    /// # Errors
    /// The value of a [strict](keys::is_strict) key is not a number, or out of bounds.
    pub(super) fn number<T>(&self, key: &str, range: RangeInclusive<T>) -> Result<Option<T>, ConfigError>
    where
        T: FromStr + PartialOrd + Copy + std::fmt::Display,
    {
        let Some(text) = self.text(key) else { return Ok(None) };
        if let Some(number) = parse_number(text).filter(|number| range.contains(number)) {
            return Ok(Some(number));
        }

        let (min, max) = range.into_inner();
        if keys::is_strict(key) {
            return Err(self.invalid(key, &format!("must be a number from {min} to {max}")));
        }

        let before_comment = text.split('#').next().unwrap_or(text).trim_end();
        let nearest = parse_number(before_comment).map(|number: T| {
            if number > max {
                max
            } else if number >= min {
                number
            } else {
                min
            }
        });

        let used = nearest.map_or_else(|| "the default".to_owned(), |number| number.to_string());
        self.warn(key, &format!("`{text}` is not a number from {min} to {max}: {used} is used"));
        Ok(nearest)
    }

    /// The value of a key in milliseconds, with up to three decimals and at most `max`.
    ///
    /// # Errors
    /// The value is not such a number, or larger.
    pub(super) fn millis(&self, key: &str, max: u64) -> Result<Option<Duration>, ConfigError> {
        let Some(text) = self.text(key) else { return Ok(None) };
        match parse_millis(text) {
            Some(micros) if micros <= max * 1_000 => Ok(Some(Duration::from_micros(micros))),
            _ => {
                Err(self
                    .invalid(key, &format!("must be a number of milliseconds from 0 to {max}, such as 0.5")))
            }
        }
    }

    /// The value of a boolean key: `true` or `yes`, `false` or `no`. For a system property, any
    /// other value gives a warning and is interpreted as in ZooKeeper. As an exception, a comment
    /// after `true` does not disable a security feature.
    ///
    /// # Errors
    /// A [strict](keys::is_strict) key, or one that protects the peer port, has another value.
    pub(super) fn flag(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        let is_on = self.read_flag(key)?;

        // Warn if ZooKeeper reads the value differently, as it does `yes`. `skipACL` has its own
        // hint.
        if let Some((is_on, text)) = is_on.zip(self.text(key))
            && !key.starts_with("corral.")
            && key != "skipACL"
            && is_on != is_true_for_zookeeper(key, text)
        {
            let reason = format!("ZooKeeper takes `{text}` for `{}`", !is_on);
            self.warn(key, &format!("it counts as `{is_on}`, although {reason}"));
            let value = Secret(is_on.to_string());
            let reason = format!("{}{reason}", self.location(key));
            self.lenient.borrow_mut().push(LenientSetting { key: key.to_owned(), value, reason });
        }

        Ok(is_on)
    }

    /// Like [`Self::flag`], without the comparison with ZooKeeper.
    fn read_flag(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        match self.text(key).map(str::to_ascii_lowercase).as_deref() {
            None if self.values.contains_key(key) => {
                self.warn(key, "the value is empty, and neither `true` nor `false`: the default is used");
                Ok(None)
            }
            None => Ok(None),
            Some("true" | "yes") => Ok(Some(true)),
            Some("false" | "no") => Ok(Some(false)),
            Some(text)
                if keys::is_strict(key) || (keys::protects_peers(key) && leading_bool(text).is_none()) =>
            {
                Err(self.invalid(key, "must be `true` or `false`"))
            }
            Some(text) => {
                // ZooKeeper compares `admin.enableServer` with `false`, and all other keys with
                // `true`.
                let is_protection_meant = keys::is_protection(key) && leading_bool(text) == Some(true);
                let is_on = key == "admin.enableServer" || is_protection_meant;
                self.warn(key, &format!("`{text}` is neither `true` nor `false`: it counts as `{is_on}`"));
                Ok(Some(is_on))
            }
        }
    }

    /// All keys with this prefix. The first element is the rest of the key.
    pub(super) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Property)> {
        self.values.iter().filter_map(move |(key, property)| Some((key.strip_prefix(prefix)?, property)))
    }

    /// An error about the value of a key.
    pub(super) fn invalid(&self, key: &str, requirement: &str) -> ConfigError {
        let value = self.text(key).unwrap_or_default();
        ConfigError::at(self.location(key), format!("`{key}={value}`: the value {requirement}"))
    }
}

/// Parses the boolean at the start of a lowercase text, ignoring whatever follows it.
fn leading_bool(text: &str) -> Option<bool> {
    let words = [("true", true), ("yes", true), ("false", false), ("no", false)];
    words.into_iter().find_map(|(word, is_on)| text.starts_with(word).then_some(is_on))
}

/// Parses a decimal number, or a hexadecimal one such as `0x9fffff`, as Java does.
fn parse_number<T: FromStr>(text: &str) -> Option<T> {
    match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(hex) => u64::from_str_radix(hex, 16).ok()?.to_string().parse().ok(),
        None => text.parse().ok(),
    }
}

/// Converts a decimal number of milliseconds to microseconds.
fn parse_millis(millis: &str) -> Option<u64> {
    let (whole, part) = millis.split_once('.').unwrap_or((millis, "0"));
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(part) || part.len() > 3 {
        return None;
    }
    whole.parse::<u64>().ok()?.checked_mul(1_000)?.checked_add(format!("{part:0<3}").parse().ok()?)
}

fn unknown_key(key: &str) -> Note {
    let text = match keys::nearest(keys::unprefixed(key)).or_else(|| keys::with_own_prefix(key)) {
        Some(nearest) => format!("did you mean `{nearest}`?"),
        None => "no known key has a similar name".to_owned(),
    };
    Note::new(NoteKind::Unknown, key, text)
}
