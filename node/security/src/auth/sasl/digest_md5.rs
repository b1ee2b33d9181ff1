//! Implements DIGEST-MD5: the challenge, the response, and the check of a response.
//!
//! 1. The server sends a [`challenge`] with a random nonce.
//! 2. The client answers with a hash of its password, that nonce and a nonce of its own
//!    ([`respond`]).
//! 3. The server computes the same hash ([`verify`]). It then sends a second hash, `rspauth`, which
//!    proves that it knows the password too.
//!
//! Each message is a list of *directives* of the form `name=value`. The names `A1` and `A2` for the
//! hashed strings come from RFC 2831, sections 2.1.1 to 2.1.3. The set of accepted responses was
//! checked against ZooKeeper 3.9.5 on Java 17.
use std::collections::BTreeMap;

use md5::{Digest, Md5};
use node_config::Secret;
use subtle::ConstantTimeEq;

use super::directives;

/// The only realm, which is also the server name.
const REALM: &str = "zk-sasl-md5";

/// Service and server name in a response, compared case-insensitively.
const DIGEST_URI: &str = "zookeeper/zk-sasl-md5";

/// The nonce count: each nonce is used once.
const NONCE_COUNT: &str = "00000001";

/// The start of `A2` in the client's response, and in the server's `rspauth`.
const CLIENT_A2_PREFIX: &str = "AUTHENTICATE:";
const SERVER_A2_PREFIX: &str = ":";

/// The known directives. Each may occur once. Others are ignored.
const KNOWN_DIRECTIVES: &[&str] = &[
    "username",
    "realm",
    "nonce",
    "cnonce",
    "nc",
    "qop",
    "digest-uri",
    "response",
    "maxbuf",
    "charset",
    "cipher",
    "authzid",
];

/// The challenge for the client.
pub(super) fn challenge(nonce: &str) -> String {
    format!("realm=\"{REALM}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess")
}

/// Checks the response to the challenge with this nonce. Returns the user, and the token that
/// proves to the client that the server knows the password. `None` if the response is invalid.
/// The client does not learn the reason.
pub(super) fn verify(
    token: &[u8],
    nonce: &str,
    users: &BTreeMap<String, Secret>,
) -> Option<(String, String)> {
    let response = Response::parse(token, nonce)?;
    let user = String::from_utf8(response.username.clone()).ok()?;

    // An unknown user takes the same time as a wrong password, so that timing does not reveal
    // user names.
    let no_password = Secret::default();
    let known = users.get(&user);
    let key = response.shared_secret(&user, REALM, &known.unwrap_or(&no_password).0, nonce);
    let expected = response.response_value(&key, CLIENT_A2_PREFIX, nonce);

    let equal: bool = expected.as_bytes().ct_eq(&response.response).into();
    if !equal || known.is_none() {
        return None;
    }
    Some((user, format!("rspauth={}", response.response_value(&key, SERVER_A2_PREFIX, nonce))))
}

/// Answers a challenge as a client of `service`. Returns the response, and the token that the
/// server must send next. `None` if the challenge is invalid.
pub fn respond(challenge: &[u8], service: &str, user: &str, password: &Secret) -> Option<(String, String)> {
    let given: BTreeMap<_, _> = directives::parse(challenge)?.into_iter().collect();
    let text = |name| str::from_utf8(given.get(name)?).ok();
    let realm = text("realm")?;
    let nonce = text("nonce")?;

    let cnonce = hex(&rand::random::<[u8; 16]>());
    let uri = format!("{service}/{realm}");
    let own =
        Response { cnonce: cnonce.clone().into(), digest_uri: uri.clone().into(), ..Response::default() };
    let key = own.shared_secret(user, realm, &password.0, nonce);

    let quoted =
        [("username", user), ("realm", realm), ("nonce", nonce), ("cnonce", &cnonce), ("digest-uri", &uri)]
            .map(|(name, value)| format!("{name}=\"{}\"", value.replace('\\', r"\\").replace('"', "\\\"")));
    let value = own.response_value(&key, CLIENT_A2_PREFIX, nonce);
    let proof = own.response_value(&key, SERVER_A2_PREFIX, nonce);
    let response = format!("charset=utf-8,{},nc={NONCE_COUNT},qop=auth,response={value}", quoted.join(","));
    Some((response, format!("rspauth={proof}")))
}

/// A client's response to a challenge.
#[derive(Default)]
struct Response {
    username: Vec<u8>,
    /// The client's nonce.
    cnonce: Vec<u8>,
    /// The service and the server that the client means to reach.
    digest_uri: Vec<u8>,
    /// The hash that proves knowledge of the password.
    response: Vec<u8>,
    /// The authorization id: the user that the client asks to act as.
    authzid: Option<Vec<u8>>,
}

impl Response {
    /// Parses a response; `None` if it is invalid or belongs to another challenge.
    fn parse(token: &[u8], nonce: &str) -> Option<Self> {
        let mut given: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for (name, value) in directives::parse(token)? {
            if KNOWN_DIRECTIVES.contains(&name.as_str()) && given.insert(name, value).is_some() {
                return None;
            }
        }

        let is_absent_or =
            |name: &str, expected: &str| given.get(name).is_none_or(|value| value == expected.as_bytes());
        let has_supported_options = is_absent_or("charset", "utf-8")
            && is_absent_or("qop", "auth")
            && is_absent_or("nc", NONCE_COUNT);
        let matches_challenge =
            given.get("realm")? == REALM.as_bytes() && given.get("nonce")? == nonce.as_bytes();
        if !has_supported_options || !matches_challenge {
            return None;
        }

        let digest_uri = given.remove("digest-uri")?;
        Some(Self {
            username: given.remove("username")?,
            cnonce: given.remove("cnonce")?,
            digest_uri: digest_uri.eq_ignore_ascii_case(DIGEST_URI.as_bytes()).then_some(digest_uri)?,
            response: given.remove("response")?,
            authzid: given.remove("authzid"),
        })
    }

    /// The shared secret `HEX(H(A1))`. As in ZooKeeper, the authorization id is part of the hash
    /// and has no other effect.
    fn shared_secret(&self, user: &str, realm: &str, password: &str, nonce: &str) -> String {
        let secret = hash(&[&latin1_or_utf8(user), b":", realm.as_bytes(), b":", &latin1_or_utf8(password)]);
        let mut a1: Vec<&[u8]> = vec![&secret, b":", nonce.as_bytes(), b":", &self.cnonce];
        if let Some(authzid) = &self.authzid {
            a1.extend([b":".as_slice(), authzid]);
        }
        hex(&hash(&a1))
    }

    /// The response value that proves knowledge of the key. `prefix` is the first part of A2.
    fn response_value(&self, key: &str, prefix: &str, nonce: &str) -> String {
        let a2 = hex(&hash(&[prefix.as_bytes(), &self.digest_uri]));
        let parts: [&[u8]; 6] =
            [key.as_bytes(), nonce.as_bytes(), NONCE_COUNT.as_bytes(), &self.cnonce, b"auth", a2.as_bytes()];
        hex(&hash(&[&parts.join(b":".as_slice())]))
    }
}

/// Text as ISO 8859-1 if possible, otherwise as UTF-8, as the RFC requires for the hash.
fn latin1_or_utf8(text: &str) -> Vec<u8> {
    text.chars()
        .map(|c| u8::try_from(u32::from(c)))
        .collect::<Result<_, _>>()
        .unwrap_or_else(|_| text.as_bytes().to_vec())
}

fn hash(parts: &[&[u8]]) -> [u8; 16] {
    let mut hash = Md5::new();
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "OA6MG9tEQGm2hh";

    fn users() -> BTreeMap<String, Secret> {
        [("bob", "bobsecret"), ("jürgen", "größe"), ("Ωmega", "Ω"), ("empty", "")]
            .map(|(user, password)| (user.to_owned(), Secret(password.to_owned())))
            .into()
    }

    /// A client's response. Each of `changes` replaces the directive of the same name.
    fn respond(user: &str, password: &str, changes: &[(&str, &str)], more: &str) -> String {
        let change = |name: &str, value: &str| {
            let changed = changes.iter().find(|(changed, _)| *changed == name);
            changed.map_or(value, |(_, value)| value).to_owned()
        };

        let response = Response {
            username: Vec::new(),
            cnonce: b"c".to_vec(),
            digest_uri: change("digest-uri", DIGEST_URI).into_bytes(),
            response: Vec::new(),
            authzid: changes
                .iter()
                .find(|(name, _)| *name == "authzid")
                .map(|(_, value)| value.as_bytes().to_vec()),
        };
        let nonce = change("nonce", NONCE);
        let value = response.response_value(
            &response.shared_secret(user, REALM, password, &nonce),
            "AUTHENTICATE:",
            &nonce,
        );

        let mut token = String::new();
        for (name, usual) in [
            ("charset", "utf-8"),
            ("username", user),
            ("realm", REALM),
            ("nonce", NONCE),
            ("nc", NONCE_COUNT),
            ("cnonce", "c"),
            ("digest-uri", DIGEST_URI),
            ("maxbuf", "65536"),
            ("response", value.as_str()),
            ("qop", "auth"),
            ("authzid", ""),
        ] {
            let value = change(name, usual);
            if !value.is_empty() {
                token += &format!("{name}=\"{value}\",");
            }
        }
        token + more
    }

    #[track_caller]
    fn check(token: &str, expected: Option<&str>) {
        let verified = verify(token.as_bytes(), NONCE, &users());
        assert_eq!(verified.as_ref().map(|(user, _)| user.as_str()), expected, "{token}");
    }

    /// The expected values come from Python's `hashlib`, with the formulas of the RFC.
    #[test]
    fn hashes_match_python() {
        let token = respond("bob", "bobsecret", &[], "");
        assert!(token.contains("response=\"c52340f10cf8afe7ec6cbef8603cc0ef\""), "{token}");
        let (_, proof) = verify(token.as_bytes(), NONCE, &users()).unwrap();
        assert_eq!(proof, "rspauth=b07bedf8cf7258644713dc9884851dde");
        assert_eq!(challenge("n"), "realm=\"zk-sasl-md5\",nonce=\"n\",charset=utf-8,algorithm=md5-sess");
    }

    #[test]
    fn correct_password_authenticates() {
        check(&respond("bob", "bobsecret", &[], ""), Some("bob"));
        check(&respond("jürgen", "größe", &[], ""), Some("jürgen"));
        check(&respond("Ωmega", "Ω", &[], ""), Some("Ωmega"));
        check(&respond("empty", "", &[], ""), Some("empty"));
        check(&respond("bob", "bobsecret", &[("authzid", "somebody-else")], ""), Some("bob"));
    }

    #[test]
    fn wrong_password_is_rejected() {
        check(&respond("bob", "wrong", &[], ""), None);
        check(&respond("nobody", "", &[], ""), None);
        check(&respond("nobody", "bobsecret", &[], ""), None);
        check("", None);
        check("garbage", None);
    }

    /// ZooKeeper 3.9.5 accepts and rejects the same responses.
    #[test]
    fn checks_directives_as_zookeeper_does() {
        let bob = |name: &str, value: &str| respond("bob", "bobsecret", &[(name, value)], "");
        for name in ["charset", "qop", "nc", "maxbuf"] {
            check(&bob(name, ""), Some("bob"));
        }
        check(&bob("digest-uri", "ZooKeeper/ZK-SASL-MD5"), Some("bob"));
        check(&respond("bob", "bobsecret", &[], "foo=\"bar\" , ,"), Some("bob"));
        for name in ["username", "realm", "nonce", "cnonce", "digest-uri", "response"] {
            check(&bob(name, ""), None);
        }
        for (name, value) in [
            ("realm", "other"),
            ("nonce", "other"),
            ("nc", "00000002"),
            ("qop", "auth-int"),
            ("charset", "latin-1"),
            ("digest-uri", "zookeeper"),
            ("digest-uri", "zookeeper/other"),
            ("digest-uri", "other/zk-sasl-md5"),
            ("digest-uri", "zookeeper/zk-sasl-md5/x"),
        ] {
            check(&bob(name, value), None);
        }
        check(&respond("bob", "bobsecret", &[], "username=\"bob\""), None);
    }
}
