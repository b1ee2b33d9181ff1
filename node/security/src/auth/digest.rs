//! Computes the identity of the scheme `digest`.
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use node_config::DigestAlgorithm;
use sha1::{Digest, Sha1};
use sha2::{Sha256, Sha384, Sha512};
use sha3::{Sha3_256, Sha3_512};

/// Returns `name:hash` for credentials of the form `name:password`. The hash covers the entire
/// credentials. Without a colon, they are all taken as the name. Invalid UTF-8 is replaced as in
/// Java.
pub fn identity(credentials: &[u8], algorithm: DigestAlgorithm) -> String {
    let credentials = String::from_utf8_lossy(credentials);
    let name = credentials.split(':').next().unwrap_or_default();
    let bytes = credentials.as_bytes();

    let hash = match algorithm {
        DigestAlgorithm::Sha1 => STANDARD.encode(Sha1::digest(bytes)),
        DigestAlgorithm::Sha256 => STANDARD.encode(Sha256::digest(bytes)),
        DigestAlgorithm::Sha384 => STANDARD.encode(Sha384::digest(bytes)),
        DigestAlgorithm::Sha512 => STANDARD.encode(Sha512::digest(bytes)),
        DigestAlgorithm::Sha3_256 => STANDARD.encode(Sha3_256::digest(bytes)),
        DigestAlgorithm::Sha3_512 => STANDARD.encode(Sha3_512::digest(bytes)),
    };
    format!("{name}:{hash}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from `openssl dgst -binary | base64` of `super:test`.
    #[test]
    fn hashes_match_openssl() {
        for (algorithm, hash) in [
            (DigestAlgorithm::Sha1, "D/InIHSb7yEEbrWz8b9l71RjZJU="),
            (DigestAlgorithm::Sha256, "wjySwxg860UATFtciuZ1lpzrCHrPeov6SPu/ZD56uig="),
            (
                DigestAlgorithm::Sha512,
                "cMAGk13FCMtJkaVQImGEKhjqoGELCiVjYdIhiD8stB1FnIpdGeFvKwAHh5mf4tUYmBR2ZY9181dZTXEHMlkVhg==",
            ),
            (DigestAlgorithm::Sha3_256, "cRy/KPYuDpW/dtsepniTMpuiuupnWgdU9txltIfv3hA="),
        ] {
            assert_eq!(identity(b"super:test", algorithm), format!("super:{hash}"), "{algorithm:?}");
        }
    }
}
