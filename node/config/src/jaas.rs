//! Parses JAAS files, in which Java programs configure their login modules.
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!         user_bob="secret";
//! };
//! ```
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::error::{ConfigError, SettingLocation};
use super::java_flags::JavaFlags;

/// A login module of a section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LoginModule {
    /// Its class name.
    pub class: String,
    /// Its options in file order.
    pub options: Vec<(String, String)>,
}

impl LoginModule {
    /// Whether the module logs in with Kerberos.
    pub(super) fn is_kerberos(&self) -> bool {
        self.class.ends_with("Krb5LoginModule")
    }

    /// The value of an option. As in Java, the last occurrence wins.
    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// Extracts the path from a value of `java.security.auth.login.config`. The value may be a `file:`
/// URL, and may start with `=`, which tells Java to read no other file.
pub(super) fn path(value: &str) -> PathBuf {
    let value = value.strip_prefix('=').unwrap_or(value);
    let Some(url) = value.strip_prefix("file:") else { return value.into() };
    let path = url.strip_prefix("//localhost").or_else(|| url.strip_prefix("//")).unwrap_or(url);
    path.replace("%20", " ").into()
}

/// Replaces each `${name}` in a value with that system property. Returns `None` if one is unset.
pub(super) fn expand(mut value: &str, flags: &JavaFlags) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, rest)) = value.split_once("${")
        && let Some((name, after)) = rest.split_once('}')
    {
        expanded.extend([before, &flags.get(name)?]);
        value = after;
    }
    Some(expanded + value)
}

/// Parses the sections of a JAAS file, by name. `file` is the name used in errors.
///
/// # Errors
/// Names the line with invalid syntax. Errors never contain values, which may be passwords.
pub(super) fn parse(text: &str, file: &Path) -> Result<BTreeMap<String, Vec<LoginModule>>, ConfigError> {
    // Java ends a line at CR, LF or CRLF.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut tokens = Tokenizer { rest: &text, line: 1, file };

    let mut sections = BTreeMap::new();
    while let Some(word) = tokens.next()? {
        let Token::Word(name) = word else { return Err(tokens.error("expected the name of a section")) };
        tokens.expect('{')?;
        let mut modules = Vec::new();
        while let Some(module) = tokens.login_module()? {
            modules.push(module);
        }
        tokens.expect(';')?;

        if sections.insert(name, modules).is_some() {
            return Err(tokens.error("duplicate section name"));
        }
    }
    Ok(sections)
}

/// A token: a word, or one of `{ } ; =`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    Symbol(char),
}

struct Tokenizer<'a> {
    rest: &'a str,
    line: usize,
    file: &'a Path,
}

impl Tokenizer<'_> {
    /// Parses the next module of a section; `None` at the end of the section.
    fn login_module(&mut self) -> Result<Option<LoginModule>, ConfigError> {
        let class = match self.next()? {
            Some(Token::Symbol('}')) => return Ok(None),
            Some(Token::Word(class)) => class,
            _ => return Err(self.error("expected the class of a login module or `}`")),
        };

        match self.next()? {
            Some(Token::Word(flag)) if is_flag(&flag) => {}
            _ => {
                let message = "expected `required`, `requisite`, `sufficient` or `optional` after the class";
                return Err(self.error(message));
            }
        }

        let mut options = Vec::new();
        loop {
            match self.next()? {
                Some(Token::Symbol(';')) => return Ok(Some(LoginModule { class, options })),
                Some(Token::Word(name)) => {
                    self.expect('=')?;
                    let Some(Token::Word(value)) = self.next()? else {
                        return Err(self.error("expected a value after `=`"));
                    };
                    options.push((name, value));
                }
                _ => return Err(self.error("expected an option or `;`")),
            }
        }
    }

    fn expect(&mut self, symbol: char) -> Result<(), ConfigError> {
        match self.next()? {
            Some(Token::Symbol(found)) if found == symbol => Ok(()),
            _ => Err(self.error(&format!("expected `{symbol}`"))),
        }
    }

    fn next(&mut self) -> Result<Option<Token>, ConfigError> {
        self.skip_blanks()?;
        let Some(first) = self.rest.chars().next() else { return Ok(None) };

        if "{};=".contains(first) {
            self.advance(first.len_utf8());
            return Ok(Some(Token::Symbol(first)));
        }
        if first == '"' {
            return self.quoted().map(Some);
        }
        if first == '\'' {
            return Err(self.error("expected double quotes: Java does not accept single ones"));
        }

        let ends = |c: char| c.is_whitespace() || "{};=\"".contains(c);
        let end = self.rest.find(ends).unwrap_or(self.rest.len());
        let word = self.rest[..end].to_owned();
        self.advance(end);
        Ok(Some(Token::Word(word)))
    }

    fn skip_blanks(&mut self) -> Result<(), ConfigError> {
        loop {
            let blanks = self.rest.len() - self.rest.trim_start().len();
            self.advance(blanks);
            if self.rest.starts_with("//") {
                self.advance(self.rest.find('\n').unwrap_or(self.rest.len()));
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let Some(length) = comment.find("*/") else {
                    return Err(self.error("unterminated comment"));
                };
                self.advance("/*".len() + length + "*/".len());
            } else if blanks == 0 {
                return Ok(());
            }
        }
    }

    /// Parses a quoted word, with Java's escapes except numeric ones.
    fn quoted(&mut self) -> Result<Token, ConfigError> {
        let mut text = String::new();
        let mut chars = self.rest.char_indices().skip(1);
        while let Some((at, c)) = chars.next() {
            match c {
                '"' => {
                    self.advance(at + 1);
                    return Ok(Token::Word(text));
                }
                '\n' => break,
                '\\' => match chars.next() {
                    Some((_, 'n')) => text.push('\n'),
                    Some((_, 't')) => text.push('\t'),
                    Some((_, 'r')) => text.push('\r'),
                    Some((_, other)) => text.push(other),
                    None => break,
                },
                other => text.push(other),
            }
        }
        Err(self.error("unterminated quote"))
    }

    fn advance(&mut self, bytes: usize) {
        let (passed, rest) = self.rest.split_at(bytes);
        self.line += passed.matches('\n').count();
        self.rest = rest;
    }

    fn error(&self, message: &str) -> ConfigError {
        ConfigError::at(&SettingLocation::Line(self.file.to_owned(), self.line), message)
    }
}

fn is_flag(word: &str) -> bool {
    ["required", "requisite", "sufficient", "optional"].iter().any(|flag| flag.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        match parse(text, Path::new("jaas.conf")) {
            Ok(sections) => sections
                .iter()
                .map(|(name, modules)| {
                    let modules = modules.iter().map(|LoginModule { class, options }| {
                        let options: String =
                            options.iter().map(|(name, value)| format!(" {name}={value}")).collect();
                        format!(" [{class}{options}]")
                    });
                    format!("{name}{}\n", modules.collect::<String>())
                })
                .collect(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn parses_sections_with_modules_and_options() {
        let text = "/* of\n two lines */ Server {\n // bob\n  a.Digest required\n    user_bob=\"b;o}b\" \
                    user_x = plain;\n\
            \n  a.Digest OPTIONAL \"user_e v\"=\"a\\\"b\\\\\";\n};\nClient { b.Krb sufficient; };\nNone {};";
        let expected = "Client [b.Krb]\nNone\n\
                        Server [a.Digest user_bob=b;o}b user_x=plain] [a.Digest user_e v=a\"b\\]\n";
        assert_eq!(read(text), expected);
        assert_eq!(read(""), "");
    }

    #[test]
    fn all_line_ends_end_comments_and_quotes_and_count_as_one_line() {
        for end in ["\n", "\r\n", "\r"] {
            let read = |text: &str| read(&text.replace('\n', end));
            assert_eq!(read("// a\nServer { // b\n a.D required user_x=y;\n};"), "Server [a.D user_x=y]\n");
            assert_eq!(read("Server {\n\n a.D required x=\"y\n\";};"), "jaas.conf:3: unterminated quote");
        }
    }

    #[test]
    fn errors_have_line_numbers_and_contain_no_values() {
        for (text, expected) in [
            ("Server {\n a.D required\n user_bob=\"secret\"\n};", "jaas.conf:4: expected an option or `;`"),
            (
                "Server {\n a.D user_bob=\"secret\";\n};",
                "jaas.conf:2: expected `required`, `requisite`, `sufficient` or `optional` after the class",
            ),
            ("Server {\n a.D required user_bob=;\n};", "jaas.conf:2: expected a value after `=`"),
            ("Server {\n a.D required user_bob=\"secret;\n};", "jaas.conf:2: unterminated quote"),
            ("Server {\n}\nClient {};", "jaas.conf:3: expected `;`"),
            ("Server {};\nServer {};", "jaas.conf:2: duplicate section name"),
            (
                "Server {\n a.D required user_bob='secret';\n};",
                "jaas.conf:2: expected double quotes: Java does not accept single ones",
            ),
            ("/* no end", "jaas.conf:1: unterminated comment"),
            ("/*/ no end", "jaas.conf:1: unterminated comment"),
            ("Server", "jaas.conf:1: expected `{`"),
            ("Server {", "jaas.conf:1: expected the class of a login module or `}`"),
            ("{", "jaas.conf:1: expected the name of a section"),
        ] {
            assert_eq!(read(text), expected, "{text}");
        }
    }
}
