//! Authenticates as a DIGEST-MD5 client, by the formulas of RFC 2831, section 2.1.2.1.
//!
//! The client sends an empty token, and receives a challenge with a nonce. It sends a [`Response`]
//! with a hash of its password and that nonce, and the server answers with a hash of its own.

use bytes::Bytes;
use harness::connection::Reply;
use harness::{Connection, Op};
use md5::{Digest, Md5};
use proto::jute::read::Reader;

/// The response of a client to a challenge. Tests may change any part of it.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) user: String,
    pub(crate) password: String,
    pub(crate) realm: String,
    pub(crate) nonce: String,
    pub(crate) uri: String,
    /// How often the client has used this nonce (`nc`).
    pub(crate) count: String,
    /// The quality of protection.
    pub(crate) qop: String,
    /// The authorization id: the user as whom the client wants to act.
    pub(crate) authzid: Option<String>,
    /// Directives to leave out.
    pub(crate) omitted: Vec<&'static str>,
    /// Text to append.
    pub(crate) suffix: String,
}

/// The client's nonce.
const CNONCE: &str = "0123456789abcdef";

impl Response {
    /// Creates the correct response, if the password is correct.
    pub(crate) fn new(user: &str, password: &str, challenge: &str) -> Self {
        let nonce = challenge.split("nonce=\"").nth(1).and_then(|rest| rest.split('"').next());
        Self {
            user: user.into(),
            password: password.into(),
            realm: "zk-sasl-md5".into(),
            nonce: nonce.unwrap_or_else(|| panic!("no nonce in {challenge}")).into(),
            uri: "zookeeper/zk-sasl-md5".into(),
            count: "00000001".into(),
            qop: "auth".into(),
            authzid: None,
            omitted: Vec::new(),
            suffix: String::new(),
        }
    }

    /// Returns the token to send.
    pub(crate) fn token(&self) -> String {
        let Self { user, realm, nonce, uri, count, qop, .. } = self;
        let mut directives = vec![
            ("charset", "utf-8".to_owned()),
            ("username", format!("\"{user}\"")),
            ("realm", format!("\"{realm}\"")),
            ("nonce", format!("\"{nonce}\"")),
            ("nc", count.clone()),
            ("cnonce", format!("\"{CNONCE}\"")),
            ("digest-uri", format!("\"{uri}\"")),
            ("maxbuf", "65536".to_owned()),
            ("response", self.value("AUTHENTICATE:")),
            ("qop", qop.clone()),
        ];
        directives.extend(self.authzid.as_ref().map(|authzid| ("authzid", format!("\"{authzid}\""))));
        directives.retain(|(name, _)| !self.omitted.contains(name));

        let directives: Vec<_> =
            directives.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        directives.join(",") + &self.suffix
    }

    /// Returns the final token of the server, which proves that it knows the password too.
    pub(crate) fn server_proof(&self) -> String {
        format!("rspauth={}", self.value(":"))
    }

    /// Computes the hash of the password. Client and server differ only in the prefix of A2.
    fn value(&self, a2_prefix: &str) -> String {
        let Self { user, password, realm, nonce, uri, count, qop, .. } = self;
        let mut a1 = Md5::digest(format!("{user}:{realm}:{password}")).to_vec();
        a1.extend(format!(":{nonce}:{CNONCE}").bytes());
        if let Some(authzid) = &self.authzid {
            a1.extend(format!(":{authzid}").bytes());
        }

        let a1 = md5_hex(&a1);
        let a2 = md5_hex(format!("{a2_prefix}{uri}").as_bytes());
        md5_hex(format!("{a1}:{nonce}:{count}:{CNONCE}:{qop}:{a2}").as_bytes())
    }
}

fn md5_hex(bytes: &[u8]) -> String {
    Md5::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the token of a SASL reply. Error replies have a token record too.
#[track_caller]
pub(crate) fn token(reply: &Reply) -> Option<Bytes> {
    Reader::new(reply.body.clone()).buffer().unwrap_or_else(|_| panic!("no token: {reply:?}"))
}

/// Starts the exchange and returns the server's challenge.
#[track_caller]
pub(crate) fn challenge(connection: &mut Connection) -> String {
    let reply = connection.call(&Op::sasl(b""));
    assert_eq!((reply.zxid, reply.err), (0, 0));
    String::from_utf8(token(&reply).unwrap().to_vec()).unwrap()
}

/// Runs the whole exchange. Returns the last reply, and the token that it must carry if the
/// password is correct.
#[track_caller]
pub(crate) fn log_in(connection: &mut Connection, user: &str, password: &str) -> (Reply, String) {
    let response = Response::new(user, password, &challenge(connection));
    (connection.call(&Op::sasl(response.token().as_bytes())), response.server_proof())
}

/// Runs the whole exchange, which must succeed.
#[track_caller]
pub(crate) fn authenticate(connection: &mut Connection, user: &str, password: &str) {
    let (reply, proof) = log_in(connection, user, password);
    assert_eq!((reply.zxid, reply.err), (0, 0), "{user}");
    assert_eq!(token(&reply).unwrap(), proof.as_bytes(), "{user}");
}
