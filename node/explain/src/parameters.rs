//! Parses and validates the query parameters of a request.
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use proto::limits::{PAGE_ROWS, PAGE_ROWS_MAX};
use proto::{SessionId, ZnodePath, Zxid};

/// The decoded query of a URL.
#[derive(Clone, Debug, Default)]
pub struct Parameters(Vec<(String, String)>);

/// Why a request gets no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The HTTP status code.
    pub status: u16,
    /// A sentence that says what to change.
    pub text: String,
    /// Whether logging in as another user would help.
    pub needs_login: bool,
}

impl Rejection {
    /// A rejection with this status code.
    pub fn new(status: u16, text: impl Into<String>) -> Self {
        Self { status, text: text.into(), needs_login: false }
    }

    /// The caller must log in as another user.
    pub fn login_needed(status: u16, text: impl Into<String>) -> Self {
        Self { needs_login: true, ..Self::new(status, text) }
    }

    /// The request itself is wrong.
    pub fn invalid(text: impl Into<String>) -> Self {
        Self::new(400, text)
    }

    /// What the request names does not exist.
    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::new(404, text)
    }
}

impl Parameters {
    /// Decodes a query.
    pub fn parse(query: &str) -> Self {
        Self(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    pub(super) fn of(pairs: &[(&str, &str)]) -> Self {
        Self(pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    /// Looks up a parameter. An empty value counts as missing, because forms submit empty fields
    /// too.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| value.as_str())
    }

    /// A parameter that must be present.
    pub fn required(&self, name: &str) -> Result<&str, Rejection> {
        self.get(name).ok_or_else(|| Rejection::invalid(format!("`{name}` is missing.")))
    }

    /// The parameter `path`. A trailing slash is ignored, as a shell user would expect.
    pub fn path(&self) -> Result<ZnodePath, Rejection> {
        let text = self.required("path")?;
        ZnodePath::parse(text.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(text)).map_err(
            |_| {
                Rejection::invalid(format!(
                    "`{text}` is not the path of a znode: a path looks like `/app/config`."
                ))
            },
        )
    }

    /// The child `name` of the parameter `parent`, or else the parameter `path`.
    pub fn path_or_child(&self) -> Result<ZnodePath, Rejection> {
        let Some(parent) = self.get("parent") else { return self.path() };
        let name = self.get("name").filter(|name| !name.contains('/'));
        let child =
            name.and_then(|name| ZnodePath::parse(&format!("{}/{name}", parent.trim_end_matches('/'))).ok());
        child.ok_or_else(|| {
            Rejection::invalid(
                "A name must not be empty, `.` or `..`, nor contain `/` or a control character.",
            )
        })
    }

    /// A whole number within a range.
    pub fn number(&self, name: &str, range: RangeInclusive<i64>) -> Result<Option<i64>, Rejection> {
        let min = *range.start();
        let max = *range.end();
        let parse = |text: &str| text.parse().ok().filter(|number| range.contains(number));
        let invalid = || Rejection::invalid(format!("`{name}` must be a whole number from {min} to {max}."));
        self.get(name).map(|text| parse(text).ok_or_else(invalid)).transpose()
    }

    /// One of several words. The first is the default.
    pub(super) fn choice(&self, name: &str, words: &[&'static str]) -> Result<&'static str, Rejection> {
        let found = words.iter().find(|word| self.get(name).is_none_or(|value| value == **word));
        found
            .copied()
            .ok_or_else(|| Rejection::invalid(format!("`{name}` must be one of: {}.", words.join(", "))))
    }

    /// A boolean parameter that defaults to false.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Rejection> {
        Ok(self.choice(name, &["false", "true"])? == "true")
    }

    /// The page size.
    pub(super) fn limit(&self) -> Result<usize, Rejection> {
        Ok(self.number("limit", 1..=PAGE_ROWS_MAX as i64)?.map_or(PAGE_ROWS, |rows| rows as usize))
    }

    /// A zxid, in hexadecimal with `0x` or in decimal.
    pub fn zxid(&self, name: &str) -> Result<Option<Zxid>, Rejection> {
        let parse = |text| parse_id(text).filter(|number| *number >= 0).map(Zxid::from_wire);
        let invalid = || Rejection::invalid(format!("`{name}` must be a zxid such as 0x1a2b."));
        self.get(name).map(|text| parse(text).ok_or_else(invalid)).transpose()
    }
}

/// Reads a session id as clients print it: in hexadecimal with `0x`, or in decimal.
pub fn session_id(text: &str) -> Result<SessionId, Rejection> {
    let invalid =
        || Rejection::invalid(format!("`{text}` is not a session id: one looks like 0x100000000000001."));

    // An id copied from a log may end in a comma, and some tools omit the `0x`.
    let text = text.trim_end_matches("%2C").trim_end_matches(',');
    let bare = || u64::from_str_radix(text, 16).ok().filter(|_| text.len() >= 15).map(u64::cast_signed);
    parse_id(text).or_else(bare).map(SessionId::from_wire).ok_or_else(invalid)
}

/// Parses a client address, with or without a port, into the form in which sessions store it.
pub(super) fn client_address(text: &str) -> Result<String, Rejection> {
    let address = text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|socket| socket.ip()));
    let invalid = |_| {
        Rejection::invalid(format!(
            "`{text}` is neither an IP address nor a session id such as 0x100000000000001."
        ))
    };
    Ok(address.map_err(invalid)?.to_canonical().to_string())
}

fn parse_id(text: &str) -> Option<i64> {
    match text.trim().strip_prefix("0x").or(text.trim().strip_prefix("0X")) {
        Some(digits) => u64::from_str_radix(digits, 16).ok().map(u64::cast_signed),
        None => text.trim().parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_and_checked() {
        let parameters = Parameters::parse("path=%2Fa+b%26c%2F&empty=&limit=1001&zxid=0x1f&by=bytes");

        assert_eq!(parameters.path().map(|path| path.to_string()), Ok("/a b&c".to_owned()));
        assert_eq!((parameters.get("empty"), parameters.zxid("zxid")), (None, Ok(Some(Zxid::new(31)))));
        assert!(parameters.limit().is_err() && parameters.choice("by", &["requests"]).is_err());
        assert_eq!(parameters.choice("other", &["first", "second"]), Ok("first"));
        assert!(
            ["path=a", "path=//a", "path=/%00", ""]
                .iter()
                .all(|query| Parameters::parse(query).path().is_err())
        );
    }

    #[test]
    fn session_ids_of_all_clients_are_read() {
        for (text, id) in [
            ("0x10", 16),
            ("0X10", 16),
            ("16", 16),
            ("0x10,", 16),
            ("20000000000000d", 0x0200_0000_0000_000d),
            ("0xffffffffffffffff", -1),
            (" -1", -1),
        ] {
            assert_eq!(session_id(text), Ok(SessionId::from_wire(id)), "{text}");
        }
        assert!(session_id("10.0.0.1").is_err() && session_id("0x").is_err());
    }
}
