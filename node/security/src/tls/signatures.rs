//! Creates and verifies handshake signatures with OpenSSL, which has more key types than `ring`.
//!
//! In a TLS handshake, each side proves that it has the key of its certificate by signing a
//! message. The two sides agree on a *scheme* for that: a signature algorithm with a hash function.
//! [`verify`] checks the peer's signature, and [`PrivateKey`] makes this member's.
use std::sync::Arc;

use anyhow::ensure;
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasParams, HasPublic, Id, PKey, PKeyRef, Private};
use openssl::rsa::Padding;
use openssl::sign::{RsaPssSaltlen, Signer, Verifier};
use openssl::x509::X509;
use rustls::sign::SigningKey;
use rustls::{CertificateError, DigitallySignedStruct, SignatureAlgorithm, SignatureScheme};

const RSA_BITS_MIN: u32 = 2_048;

const SUPPORTED_KEYS: &str = "RSA from 2048 bits, EC with P-256, P-384 or P-521, Ed25519 and Ed448";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Algorithm {
    /// With a key on this curve.
    Ecdsa(Nid),
    /// With a key of this type.
    Eddsa(Id),
    /// With an ordinary RSA key, or one restricted to PSS.
    RsaPss(Id),
    /// Only for TLS 1.2.
    RsaPkcs1,
}

/// A signature scheme of TLS.
#[derive(Clone, Copy, Debug)]
struct Scheme {
    /// Its number in RFC 8446.
    number: u16,
    algorithm: Algorithm,
    /// `None` for EdDSA, which does its own hashing.
    hash: Option<Nid>,
}

/// The preferred schemes come first.
const SCHEMES: [Scheme; 14] = [
    Scheme::new(0x0403, Algorithm::Ecdsa(Nid::X9_62_PRIME256V1), Some(Nid::SHA256)),
    Scheme::new(0x0503, Algorithm::Ecdsa(Nid::SECP384R1), Some(Nid::SHA384)),
    Scheme::new(0x0603, Algorithm::Ecdsa(Nid::SECP521R1), Some(Nid::SHA512)),
    Scheme::new(0x0807, Algorithm::Eddsa(Id::ED25519), None),
    Scheme::new(0x0808, Algorithm::Eddsa(Id::ED448), None),
    Scheme::new(0x0804, Algorithm::RsaPss(Id::RSA), Some(Nid::SHA256)),
    Scheme::new(0x0805, Algorithm::RsaPss(Id::RSA), Some(Nid::SHA384)),
    Scheme::new(0x0806, Algorithm::RsaPss(Id::RSA), Some(Nid::SHA512)),
    Scheme::new(0x0809, Algorithm::RsaPss(Id::RSA_PSS), Some(Nid::SHA256)),
    Scheme::new(0x080a, Algorithm::RsaPss(Id::RSA_PSS), Some(Nid::SHA384)),
    Scheme::new(0x080b, Algorithm::RsaPss(Id::RSA_PSS), Some(Nid::SHA512)),
    Scheme::new(0x0401, Algorithm::RsaPkcs1, Some(Nid::SHA256)),
    Scheme::new(0x0501, Algorithm::RsaPkcs1, Some(Nid::SHA384)),
    Scheme::new(0x0601, Algorithm::RsaPkcs1, Some(Nid::SHA512)),
];

/// The TLS version of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Tls12,
    Tls13,
}

impl Scheme {
    const fn new(number: u16, algorithm: Algorithm, hash: Option<Nid>) -> Self {
        Self { number, algorithm, hash }
    }

    fn id(self) -> SignatureScheme {
        self.number.into()
    }

    fn digest(self) -> Option<MessageDigest> {
        self.hash.and_then(MessageDigest::from_nid)
    }

    /// Whether this scheme can be used with the key.
    fn fits<T: HasPublic + HasParams>(self, key: &PKeyRef<T>) -> bool {
        match self.algorithm {
            Algorithm::Ecdsa(wanted) => curve(key) == Some(wanted),
            Algorithm::Eddsa(id) => key.id() == id,
            Algorithm::RsaPss(id) => key.id() == id && key.bits() >= RSA_BITS_MIN,
            Algorithm::RsaPkcs1 => key.id() == Id::RSA && key.bits() >= RSA_BITS_MIN,
        }
    }
}

/// The schemes that the peer may use.
pub(super) fn supported_schemes() -> Vec<SignatureScheme> {
    SCHEMES.map(Scheme::id).into()
}

/// Whether a peer's key is of a supported type and size.
pub(super) fn is_supported<T: HasPublic + HasParams>(key: &PKeyRef<T>) -> bool {
    SCHEMES.iter().any(|scheme| scheme.fits(key))
}

/// Verifies that the owner of `certificate` has signed `message`.
pub(super) fn verify(
    version: Version,
    certificate: &[u8],
    message: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<(), CertificateError> {
    let key = X509::from_der(certificate)
        .and_then(|parsed| parsed.public_key())
        .map_err(|_| CertificateError::BadEncoding)?;
    if !is_supported(&key) {
        return Err(other_error(format!(
            "its key is {}; supported are {SUPPORTED_KEYS}",
            describe_key(&key)
        )));
    }

    let is_allowed = |scheme: &Scheme| match (version, scheme.algorithm) {
        // TLS 1.2 allows each hash function with each curve.
        (Version::Tls12, Algorithm::Ecdsa(_)) => key.id() == Id::EC,
        (Version::Tls13, Algorithm::RsaPkcs1) => false,
        _ => scheme.fits(&key),
    };
    let scheme = SCHEMES.into_iter().find(|scheme| scheme.id() == signed.scheme).filter(is_allowed);

    let is_valid = |scheme: Scheme| {
        let mut verifier = match scheme.digest() {
            Some(digest) => Verifier::new(digest, &key)?,
            None => Verifier::new_without_digest(&key)?,
        };
        if matches!(scheme.algorithm, Algorithm::RsaPss(_)) {
            verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
            verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        verifier.verify_oneshot(signed.signature(), message)
    };

    match scheme.map(is_valid) {
        Some(Ok(true)) => Ok(()),
        _ => Err(CertificateError::BadSignature),
    }
}

/// A private key for rustls.
#[derive(Debug)]
pub(super) struct PrivateKey {
    /// One for each scheme that the key can use, never empty.
    signers: Vec<SchemeSigner>,
}

#[derive(Clone, Debug)]
struct SchemeSigner {
    key: PKey<Private>,
    scheme: Scheme,
}

impl PrivateKey {
    /// Wraps a key for signing with every scheme that it supports.
    ///
    /// # Errors
    /// Names the kind of the key if it is weak or not supported.
    pub(super) fn load(key: &PKey<Private>) -> anyhow::Result<Arc<dyn SigningKey>> {
        let schemes = SCHEMES.into_iter().filter(|scheme| scheme.fits(key));
        // A PSS key may be limited to one hash function.
        let signers = schemes.map(|scheme| SchemeSigner { key: key.clone(), scheme });
        let signers: Vec<_> = signers.filter(|signer| signer.start().is_ok()).collect();
        ensure!(!signers.is_empty(), "its key is {}; supported are {SUPPORTED_KEYS}", describe_key(key));
        Ok(Arc::new(Self { signers }))
    }
}

impl SigningKey for PrivateKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn rustls::sign::Signer>> {
        let signer = self.signers.iter().find(|signer| offered.contains(&signer.scheme.id()))?;
        Some(Box::new(signer.clone()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.signers[0].scheme.algorithm {
            Algorithm::Ecdsa(_) => SignatureAlgorithm::ECDSA,
            Algorithm::Eddsa(Id::ED448) => SignatureAlgorithm::ED448,
            Algorithm::Eddsa(_) => SignatureAlgorithm::ED25519,
            Algorithm::RsaPss(_) | Algorithm::RsaPkcs1 => SignatureAlgorithm::RSA,
        }
    }
}

impl SchemeSigner {
    fn start(&self) -> Result<Signer<'_>, ErrorStack> {
        let mut signer = match self.scheme.digest() {
            Some(digest) => Signer::new(digest, &self.key)?,
            None => Signer::new_without_digest(&self.key)?,
        };
        if matches!(self.scheme.algorithm, Algorithm::RsaPss(_)) {
            signer.set_rsa_padding(Padding::PKCS1_PSS)?;
            signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        Ok(signer)
    }
}

impl rustls::sign::Signer for SchemeSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature = self.start().and_then(|mut signer| signer.sign_oneshot_to_vec(message));
        signature.map_err(|error| rustls::Error::General(format!("cannot sign: {error}")))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme.id()
    }
}

/// The kind and size of a key, for an operator.
pub(super) fn describe_key<T: HasPublic + HasParams>(key: &PKeyRef<T>) -> String {
    match (key.id(), curve(key).and_then(|curve| curve.short_name().ok())) {
        (Id::EC, Some(curve)) => format!("EC with the curve {curve}"),
        (Id::EC, None) => "EC without a named curve".to_owned(),
        (Id::RSA | Id::RSA_PSS, _) => format!("RSA with {} bits", key.bits()),
        (id, _) => Nid::from_raw(id.as_raw()).short_name().unwrap_or("of an unknown kind").to_owned(),
    }
}

fn curve<T: HasPublic + HasParams>(key: &PKeyRef<T>) -> Option<Nid> {
    (key.id() == Id::EC).then(|| key.ec_key().ok()?.group().curve_name())?
}

/// An error for which rustls has no name.
pub(super) fn other_error(reason: String) -> CertificateError {
    CertificateError::Other(rustls::OtherError(Arc::new(std::io::Error::other(reason))))
}
