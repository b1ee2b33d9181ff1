//! Gives access to the files, environment variables and addresses of the host.
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, TcpListener, ToSocketAddrs};
use std::path::Path;

use encoding_rs::Encoding;
use encoding_rs::mem::decode_latin1;
use rustix::fs::{Access, access};

/// The parts of the host that the configuration depends on. Tests replace them.
pub trait HostEnvironment {
    /// Reads a text file.
    ///
    /// # Errors
    /// The file cannot be read.
    fn read(&self, file: &Path) -> io::Result<String>;

    /// The environment variables. By default there are none.
    fn variables(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Whether this machine can listen on the given host name or address, and be reached there by
    /// peers on other machines.
    fn is_local_address(&self, host: &str) -> bool;

    /// The addresses of a host name. By default only IP literals resolve.
    fn resolve(&self, host: &str) -> Vec<IpAddr> {
        host.parse().into_iter().collect()
    }

    /// Whether a directory exists. By default none does.
    fn has_directory(&self, _path: &Path) -> bool {
        false
    }

    /// Whether this process may create files in a directory.
    fn may_write_in(&self, directory: &Path) -> bool {
        self.has_directory(directory)
    }
}

/// The host that the process runs on.
#[derive(Clone, Copy, Debug)]
pub struct LocalHost;

impl HostEnvironment for LocalHost {
    fn read(&self, file: &Path) -> io::Result<String> {
        // Callers skip optional files that are missing. A dangling symlink shows that the operator
        // expects the file, so it is reported as a different kind of error.
        let explain = |error: io::Error| dangling_link(file).unwrap_or(error);
        std::fs::read(file).map(|bytes| decode_text(&bytes)).map_err(explain)
    }

    fn variables(&self) -> BTreeMap<String, String> {
        let text = |bytes: OsString| bytes.to_string_lossy().into_owned();
        std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
    }

    fn is_local_address(&self, host: &str) -> bool {
        let Ok(addresses) = (host, 0).to_socket_addrs() else { return false };
        let is_explicit = host == "localhost" || host.parse::<IpAddr>().is_ok();

        let mut is_resolved = false;
        for address in addresses {
            // Debian's installer resolves the machine's own name to 127.0.1.1. Peers could not
            // reach a member that listens there.
            if address.ip().is_loopback() && !is_explicit {
                return false;
            }
            is_resolved = true;
            if TcpListener::bind(address).is_err() {
                return false;
            }
        }
        is_resolved
    }

    fn resolve(&self, host: &str) -> Vec<IpAddr> {
        (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()).collect()
    }

    fn has_directory(&self, path: &Path) -> bool {
        path.is_dir()
    }

    fn may_write_in(&self, directory: &Path) -> bool {
        directory.is_dir() && access(directory, Access::WRITE_OK | Access::EXEC_OK).is_ok()
    }
}

/// Returns an error if the path leads through a dangling symlink.
fn dangling_link(file: &Path) -> Option<io::Error> {
    let link =
        file.ancestors().find(|path| path.is_symlink() && path.try_exists().is_ok_and(|exists| !exists))?;
    let target = link.read_link().ok()?;
    Some(io::Error::other(format!(
        "{} is a link to {}, which does not exist",
        link.display(),
        target.display()
    )))
}

/// Decodes a text file by its byte order mark, or as UTF-8. A line that is not UTF-8 is read as
/// ISO-8859-1, as Java does, so that comments may have any encoding.
pub fn decode_text(bytes: &[u8]) -> String {
    if let Some((encoding, _)) = Encoding::for_bom(bytes) {
        return encoding.decode_with_bom_removal(bytes).0.into_owned();
    }
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    lines.map(|line| str::from_utf8(line).map_or_else(|_| decode_latin1(line), Cow::Borrowed)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_may_have_any_encoding() {
        assert_eq!(decode_text(b"# Gr\xf6\xdfe\ndataDir=/gr\xc3\xb6\n"), "# Größe\ndataDir=/grö\n");
        assert!(decode_text(b"# \xd0\xc4\xcc\xf8\na=1").ends_with("\na=1"));
        assert_eq!(decode_text(b"\xef\xbb\xbfa=1"), "a=1");
        assert_eq!(decode_text(b"\xff\xfea\0=\x001\0"), "a=1");
    }

    #[test]
    fn file_behind_a_dangling_link_is_not_absent() {
        let dir = tempfile::tempdir().unwrap();
        let kind = |name| LocalHost.read(&dir.path().join(name)).unwrap_err().kind();
        std::os::unix::fs::symlink("removed", dir.path().join("link")).unwrap();

        assert_eq!([kind("link"), kind("link/zoo.cfg")], [io::ErrorKind::Other; 2]);
        assert_eq!(kind("other/zoo.cfg"), io::ErrorKind::NotFound);
    }

    #[test]
    fn loopback_is_a_local_address() {
        assert!(LocalHost.is_local_address("127.0.0.1"));
        assert!(!LocalHost.is_local_address("192.0.2.1"));
        assert!(!LocalHost.is_local_address("no-such-host.invalid"));
    }
}
