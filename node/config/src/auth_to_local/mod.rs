//! Parses and applies the rules of `security.auth_to_local`, which shorten Kerberos principals.
//!
//! ```text
//! RULE:[2:$1@$0](hbase@.*)s/@.*// DEFAULT
//! ```
//!
//! The first rule formats `hbase/node7@CORP` as `hbase@CORP`, checks that the regular expression
//! matches, and removes the realm. `DEFAULT` maps a principal of the default realm to its first
//! component.
mod java_regex;

use std::fmt;
use std::str::FromStr;

use java_regex::{Substitution, whole_match};
use regex_lite::Regex;

/// A principal with one or two components: `service@realm` or `service/host@realm`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Principal<'a> {
    /// The first component, which names a user or a service.
    pub service: &'a str,
    /// The second component.
    pub host: Option<&'a str>,
    /// The part after the `@`.
    pub realm: &'a str,
}

impl<'a> Principal<'a> {
    /// Returns `None` for any other form, including names with escaped characters. No rule applies
    /// to those.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (name, realm) = text.split_once('@')?;
        let (service, host) =
            name.split_once('/').map_or((name, None), |(service, host)| (service, Some(host)));
        let is_plain = !name.contains('\\') && is_simple(realm) && host.is_none_or(is_simple);
        is_plain.then_some(Self { service, host, realm })
    }
}

fn is_simple(name: &str) -> bool {
    !name.contains(['/', '@'])
}

/// A list of rules.
#[derive(Clone)]
pub struct AuthToLocal {
    text: String,
    rules: Vec<Rule>,
}

#[derive(Clone)]
enum Rule {
    /// `DEFAULT`.
    Default,
    /// `RULE:[components:format](condition)s/from/to/`.
    Custom {
        /// The rule applies only to principals with this number of components.
        components: usize,
        /// Builds a name from the realm (`$0`) and the components (`$1`, `$2`).
        format: Vec<Piece>,
        /// The rule applies only if this matches that name.
        condition: Option<Regex>,
        /// Turns that name into the result.
        substitution: Option<Substitution>,
    },
}

/// A part of a format or of a replacement.
#[derive(Clone)]
enum Piece {
    Text(String),
    /// `$` and a number.
    Parameter(usize),
}

impl AuthToLocal {
    /// Returns the result of the first rule that applies. Returns `None` if no rule applies, or if
    /// the result contains `/` or `@`.
    pub fn short_name(&self, principal: Principal, default_realm: Option<&str>) -> Option<String> {
        let Principal { service, host, realm } = principal;
        let parameters: Vec<&str> = [realm, service].into_iter().chain(host).collect();

        let name = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => (default_realm == Some(realm)).then(|| service.to_owned()),
            Rule::Custom { components, .. } if *components != parameters.len() - 1 => None,
            Rule::Custom { format, condition, substitution, .. } => {
                let name = fill(format, |number| parameters.get(number).copied());
                let applies = condition.as_ref().is_none_or(|condition| condition.is_match(&name));
                applies.then(|| match substitution {
                    Some(substitution) => substitution.apply(&name),
                    None => name,
                })
            }
        });
        name.filter(|name| is_simple(name))
    }

    /// Whether a rule needs the default realm.
    pub fn has_default_rule(&self) -> bool {
        self.rules.iter().any(|rule| matches!(rule, Rule::Default))
    }
}

/// Joins the pieces, with the value of `parameter` for each `$N`.
fn fill<'a>(pieces: &'a [Piece], parameter: impl Fn(usize) -> Option<&'a str>) -> String {
    let text = |piece: &'a Piece| match piece {
        Piece::Text(text) => Some(text.as_str()),
        Piece::Parameter(number) => parameter(*number),
    };
    pieces.iter().filter_map(text).collect()
}

impl FromStr for AuthToLocal {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut rest = text.trim_start();
        let mut rules = Vec::new();
        while !rest.is_empty() {
            let start = rest.split_whitespace().next().unwrap_or_default();
            rules.push(
                take_rule(&mut rest)
                    .map_err(|reason| format!("has an invalid rule at `{start}`: {reason}"))?,
            );
            rest = rest.trim_start();
        }
        Ok(Self { text: text.to_owned(), rules })
    }
}

/// Parses and consumes the rule at the start of `rest`. As in ZooKeeper, rules need no separator,
/// and delimiters cannot be escaped.
fn take_rule(rest: &mut &str) -> Result<Rule, String> {
    if take_prefix(rest, "DEFAULT") {
        return Ok(Rule::Default);
    }
    if !take_prefix(rest, "RULE:[") {
        return Err("expected DEFAULT or RULE:[n:format](regex)s/from/to/g".to_owned());
    }

    let components = take_until(rest, ':')?.parse().map_err(|_| "expected the number of components")?;
    let format = parse_format(take_until(rest, ']')?, components)?;
    let condition = take_prefix(rest, "(").then(|| whole_match(take_until(rest, ')')?)).transpose()?;

    let substitution = take_prefix(rest, "s/").then(|| {
        let from = take_until(rest, '/')?;
        let to = take_until(rest, '/')?;
        Substitution::new(from, to, take_prefix(rest, "g"))
    });
    Ok(Rule::Custom { components, format, condition, substitution: substitution.transpose()? })
}

fn take_prefix(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).map(|after| *rest = after).is_some()
}

fn take_until<'a>(rest: &mut &'a str, end: char) -> Result<&'a str, String> {
    let (taken, after) = rest.split_once(end).ok_or_else(|| format!("`{end}` is missing"))?;
    *rest = after;
    Ok(taken)
}

fn parse_format(format: &str, components: usize) -> Result<Vec<Piece>, String> {
    let mut parts = format.split('$');
    let mut pieces = vec![Piece::Text(parts.next().unwrap_or_default().to_owned())];
    for part in parts {
        let text = part.trim_start_matches(|character: char| character.is_ascii_digit());
        let number = part.strip_suffix(text).and_then(|digits| digits.parse().ok());
        let number = number.filter(|number| *number <= components);
        let number = number.ok_or_else(|| format!("the format may use only $0 to ${components}"))?;
        pieces.extend([Piece::Parameter(number), Piece::Text(text.to_owned())]);
    }
    Ok(pieces)
}

impl Default for AuthToLocal {
    fn default() -> Self {
        Self { text: "DEFAULT".to_owned(), rules: vec![Rule::Default] }
    }
}

impl fmt::Debug for AuthToLocal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

/// Equality ignores whitespace.
impl PartialEq for AuthToLocal {
    fn eq(&self, other: &Self) -> bool {
        self.text
            .split_whitespace()
            .flat_map(str::chars)
            .eq(other.text.split_whitespace().flat_map(str::chars))
    }
}

impl Eq for AuthToLocal {}

#[cfg(test)]
mod tests;
