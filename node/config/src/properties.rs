//! Parses `zoo.cfg`, which is a Java properties file, and the `-D` properties among Java flags.
//!
//! It also redacts the passwords in the text of such a file, so that the text can be shown.

use std::path::Path;

use java_properties::{LineContent, PropertiesIter};

use super::error::{ConfigError, SettingLocation};

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Property {
    /// The key as written, with the prefix `zookeeper.` if there is one.
    pub key: String,
    /// The value, without surrounding blanks.
    pub value: String,
    /// Where the key was set.
    pub location: SettingLocation,
}

/// Parses a properties file. `file` is the name used in errors.
///
/// # Errors
/// Names the line with invalid syntax.
pub(super) fn parse(text: &str, file: &Path) -> Result<Vec<Property>, ConfigError> {
    let lines: Vec<&str> = text.lines().collect();
    // Without the final line break the parser drops a last line that ends in a backslash.
    let whole = format!("{text}\n");

    let mut properties = Vec::new();
    for line in PropertiesIter::new_with_encoding(whole.as_bytes(), encoding_rs::UTF_8) {
        match line {
            Ok(line) => {
                let location = SettingLocation::Line(file.to_owned(), line.line_number());
                if let LineContent::KVPair(key, value) = line.consume_content() {
                    properties.push(Property {
                        key: key.trim().to_owned(),
                        value: value.trim().to_owned(),
                        location,
                    });
                }
            }
            Err(error) => {
                // The parser reports invalid escapes in comments too. For Java `# C:\users` is
                // valid.
                let number = error.line_number().unwrap_or(0);
                let line =
                    number.checked_sub(1).and_then(|at| lines.get(at)).map_or("", |line| line.trim_start());
                if !line.starts_with(['#', '!']) {
                    return Err(ConfigError::at(
                        &SettingLocation::Line(file.to_owned(), number),
                        "`\\u` must be followed by four hexadecimal digits",
                    ));
                }
            }
        }
    }

    Ok(properties)
}

/// The environment variables that Java reads itself. Flags in any other variable, such as
/// `JVMFLAGS`, reach Java through a start script, which splits them by different rules.
pub(super) const JAVA_VARIABLES: [&str; 3] = ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"];

/// The properties among the flags in a variable: `-Xmx1g -Dzookeeper.skipACL=yes` contains one.
pub(super) fn parse_java_flags(flags: &str, variable: &'static str) -> Vec<Property> {
    let words =
        if JAVA_VARIABLES.contains(&variable) { split_as_java(flags) } else { split_as_script(flags) };
    words.iter().filter_map(|word| parse_java_flag(word, SettingLocation::Variable(variable))).collect()
}

/// The property that one Java argument defines, if any.
pub(super) fn parse_java_flag(word: &str, location: SettingLocation) -> Option<Property> {
    let definition = word.strip_prefix("-D")?;
    let (key, value) = definition.split_once('=').unwrap_or((definition, ""));
    Some(Property { key: key.to_owned(), value: value.to_owned(), location })
}

/// Splits flags as a start script would: at whitespace, leaving quotes and backslashes in the
/// words.
///
/// Shell quoting is honored only if a quoted flag would otherwise be split. Java would then take
/// the fragment for its main class and fail to start, so no working setup changes its meaning.
fn split_as_script(flags: &str) -> Vec<String> {
    let words: Vec<String> = flags.split_ascii_whitespace().map(str::to_owned).collect();
    let is_fragment = |(index, word): (usize, &String)| {
        let has_quote = word.contains(['"', '\'']);
        let follows_backslash = index > 0 && words[index - 1].ends_with('\\');
        !word.starts_with('-') && (has_quote || follows_backslash)
    };

    let has_split_flag = words.iter().enumerate().any(is_fragment);
    if has_split_flag { shlex::split(flags).unwrap_or(words) } else { words }
}

/// Splits flags as Java does: it supports both kinds of quotes, but no backslash escapes.
fn split_as_java(flags: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for c in flags.chars() {
        match quote {
            Some(open) if c == open => quote = None,
            None if c == '"' || c == '\'' => quote = Some(c),
            None if c.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(c),
        }
    }
    words.push(word);
    words
}

/// Replaces passwords, password digests and comments that may contain one with `***`.
pub(super) fn redact_passwords(text: &str) -> String {
    let mut redacted = String::new();
    let mut is_secret = false;
    let mut is_continued = false;

    // For the parser, a carriage return alone ends a line too.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    for line in text.split_inclusive('\n') {
        let content = line.trim_end_matches('\n');
        let is_comment = !is_continued && content.trim_start().starts_with(['#', '!']);
        if !is_continued {
            let key =
                content.trim_start().split(|c: char| c.is_whitespace() || matches!(c, '=' | ':')).next();
            let key = key.unwrap_or_default();
            let whole_line = content.to_lowercase();
            let searched = if is_comment { whole_line } else { key.to_lowercase() };
            is_secret = ["password", "superdigest", "adminuser."].iter().any(|name| {
                if is_comment || name.ends_with('.') {
                    searched.contains(name)
                } else {
                    searched.ends_with(name)
                }
            });
            if is_secret {
                redacted += &if is_comment { "#***\n".to_owned() } else { format!("{key}=***\n") };
            }
        }

        if !is_secret {
            redacted += line;
        }

        let trailing_backslashes = content.bytes().rev().take_while(|byte| *byte == b'\\').count();
        is_continued = !is_comment && trailing_backslashes % 2 == 1;
    }
    redacted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[(&str, &str, &str)]) {
        let parsed = parse(text, Path::new("zoo.cfg")).expect("must parse");
        let parsed: Vec<_> =
            parsed.iter().map(|p| (p.location.to_string(), p.key.as_str(), p.value.as_str())).collect();
        let expected: Vec<_> =
            expected.iter().map(|(at, key, value)| (format!("{at}: "), *key, *value)).collect();
        assert_eq!(parsed, expected);
    }

    #[test]
    fn properties_have_line_numbers() {
        check(
            "# a comment\n\ntickTime = 2000 \n dataDir:/data\n",
            &[("zoo.cfg:3", "tickTime", "2000"), ("zoo.cfg:4", "dataDir", "/data")],
        );
    }

    #[test]
    fn backslash_continues_a_value_on_the_next_line() {
        check("a=1,\\\n  2\nb=3", &[("zoo.cfg:1", "a", "1,2"), ("zoo.cfg:3", "b", "3")]);
        check("a=1\\", &[("zoo.cfg:1", "a", "1")]);
    }

    #[test]
    fn values_may_contain_equals_signs_and_unicode() {
        check(
            "super=a:b=\ndataDir=/größe\r\n",
            &[("zoo.cfg:1", "super", "a:b="), ("zoo.cfg:2", "dataDir", "/größe")],
        );
    }

    #[test]
    fn backslash_in_a_comment_is_no_escape() {
        check("# C:\\users\na=1", &[("zoo.cfg:2", "a", "1")]);
    }

    #[test]
    fn invalid_escape_is_reported_with_its_line() {
        let error = parse("a=1\nb=\\u12", Path::new("zoo.cfg")).expect_err("must fail");
        assert_eq!(error.to_string(), "zoo.cfg:2: `\\u` must be followed by four hexadecimal digits");
    }

    #[test]
    fn passwords_are_redacted() {
        let text = "a=1\n ssl.keyStore.password : secret\n# was x.superPassword=old\\\nb=2,\\\n  password=3\n\
                    zookeeper.DigestAuthenticationProvider.superDigest=super:\\\n  rest\n\
                    ssl.keyStore.passwordPath=/file";
        let redacted = "a=1\nssl.keyStore.password=***\n#***\nb=2,\\\n  password=3\n\
                    zookeeper.DigestAuthenticationProvider.superDigest=***\nssl.keyStore.passwordPath=/file";
        for line_end in ["\n", "\r\n", "\r"] {
            assert_eq!(redact_passwords(&text.replace('\n', line_end)), redacted, "{line_end:?}");
        }
    }

    #[test]
    fn other_java_flags_are_ignored() {
        let flags = parse_java_flags("-Xmx512m -Dzookeeper.skipACL=yes -Djute.maxbuffer=4194304", "JVMFLAGS");
        let flags: Vec<_> = flags.iter().map(|p| (p.key.as_str(), p.value.as_str())).collect();
        assert_eq!(flags, [("zookeeper.skipACL", "yes"), ("jute.maxbuffer", "4194304")]);
    }

    #[test]
    fn java_flags_may_have_shell_quotes() {
        let check = |flags: &str, expected: &[(&str, &str)]| {
            let flags = parse_java_flags(flags, "JVMFLAGS");
            let flags: Vec<_> = flags.iter().map(|p| (p.key.as_str(), p.value.as_str())).collect();
            assert_eq!(flags, expected);
        };
        check(
            r#""-Da=b c" -Dd='e f'  -D"g h"=i -Dj=k\ l"#,
            &[("a", "b c"), ("d", "e f"), ("g h", "i"), ("j", "k l")],
        );
        check("-Da=\"b -Dc=d", &[("a", "\"b"), ("c", "d")]);
        check("-Da -D= '' -D", &[("a", ""), ("", ""), ("", "")]);
        check(" \t\n", &[]);
    }
}
