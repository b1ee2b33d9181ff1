//! Lets a caller prove that it can read the member's private directory.
//!
//! At each start, the member writes a random *token* into its state directory. Whoever can read
//! that file can read all data anyway, so a request that carries the token comes from an
//! administrator.
//!
//! A command learns the file's path from the AdminServer, which may be an impostor that names the
//! file of a real member. So the token ends with the addresses on which its member listens, and a
//! command sends it nowhere else. While the member runs, no other program can listen there. Once it
//! has stopped, the token is worthless.
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use axum::http::HeaderMap;
use subtle::ConstantTimeEq as _;

/// The most bytes that are read from a file that an AdminServer has named.
const FILE_BYTES_MAX: u64 = 256;

/// The secret of one run of a member, such as `5f0c…e1@127.0.0.1:8080`.
pub struct AdminToken {
    text: String,
    file: PathBuf,
}

impl AdminToken {
    /// The request header that carries the token.
    pub const HEADER: &str = "corral-token";

    /// The response header with the path of the token's file.
    pub const FILE_HEADER: &str = "corral-token-file";

    /// The name of that file in the state directory.
    pub const FILE_NAME: &str = "admin-token";

    /// Writes a new token for the AdminServer that listens on `addresses`.
    pub(super) fn create(directory: &Path, addresses: &[SocketAddr]) -> io::Result<Self> {
        let secret = u128::from_be_bytes(runtime::random::secret());
        let addresses = Vec::from_iter(addresses.iter().map(SocketAddr::to_string));
        let text = format!("{secret:032x}@{}", addresses.join(","));
        let file = std::path::absolute(directory.join(Self::FILE_NAME))?;

        // Overwriting in place needs no free space, so a member with a full disk can be backed up.
        let mut out = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&file)?;
        out.write_all(format!("{text}\n").as_bytes())?;
        out.set_len(text.len() as u64 + 1)?;
        Ok(Self { text, file })
    }

    /// Reads the token in `file`, if it belongs to the AdminServer at this address of this host.
    pub fn read(file: &Path, server: SocketAddr) -> Option<Self> {
        let mut text = String::new();
        // Opening a pipe would block.
        let opened = file.is_file().then(|| File::open(file))?;
        opened.ok()?.take(FILE_BYTES_MAX).read_to_string(&mut text).ok()?;

        let text = text.trim_end();
        let mut addresses = text.split_once('@')?.1.split(',').filter_map(|address| address.parse().ok());
        let belongs_to_server = addresses.any(|bound| receives(bound, server));
        belongs_to_server.then(|| Self { text: text.to_owned(), file: file.to_owned() })
    }

    /// The value for [`Self::HEADER`].
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn file(&self) -> &Path {
        &self.file
    }

    /// Whether a request carries this token.
    pub(super) fn is_in(&self, headers: &HeaderMap) -> bool {
        headers.get(Self::HEADER).is_some_and(|sent| sent.as_bytes().ct_eq(self.text.as_bytes()).into())
    }
}

/// Whether the socket that is `bound` to an address gets the connections to a local `target`.
fn receives(bound: SocketAddr, target: SocketAddr) -> bool {
    let target_ip = target.ip().to_canonical();
    let covers_ip = match bound.ip() {
        // The IPv6 wildcard is opened for both families.
        IpAddr::V6(ip) if ip.is_unspecified() => true,
        ip if ip.is_unspecified() => target_ip.is_ipv4(),
        ip => ip == target_ip,
    };
    covers_ip && bound.port() == target.port()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_only_for_the_addresses_of_its_member() {
        let directory = tempfile::tempdir().unwrap();
        for (bound, server, is_sent) in [
            ("[::]:8080", "127.0.0.2:8080", true),
            ("[::]:8080", "127.0.0.1:8081", false),
            ("127.0.0.1:8080 [::1]:8080", "[::1]:8080", true),
            ("127.0.0.1:8080", "127.0.0.2:8080", false),
            ("0.0.0.0:8080", "127.0.0.2:8080", true),
            ("0.0.0.0:8080", "[::1]:8080", false),
        ] {
            let addresses = Vec::from_iter(bound.split(' ').map(|address| address.parse().unwrap()));
            let token = AdminToken::create(directory.path(), &addresses).unwrap();

            let read = AdminToken::read(token.file(), server.parse().unwrap());
            assert_eq!(read.map(|read| read.text), is_sent.then_some(token.text), "{bound} {server}");
        }
    }
}
