//! Creates certificates with `openssl`, and the `zoo.cfg` lines that use them.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use tempfile::TempDir;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::scratch_directory;

/// Password of the key stores that need one.
pub const PASSWORD: &str = "store-secret";

/// A certificate authority and its certificates. Dropping it deletes the files.
#[derive(Debug)]
pub struct Certificates {
    directory: TempDir,
}

impl Certificates {
    /// Creates an authority and a certificate for a server on loopback.
    ///
    /// # Panics
    /// This and all following functions panic if `openssl` fails.
    #[track_caller]
    pub fn new() -> Self {
        let directory = tempfile::Builder::new()
            .prefix("certificates-")
            .tempdir_in(scratch_directory())
            .unwrap_or_else(|error| {
                panic!("create a directory for certificates: {error}");
            });

        let certificates = Self { directory };
        certificates.openssl("ecparam -name prime256v1 -genkey -noout -out authority.key");
        certificates
            .openssl("req -new -x509 -key authority.key -subj /CN=authority -days 2 -out authority.pem");
        certificates.issue("server", "/O=Example/CN=server");
        certificates
    }

    /// Issues a certificate and writes it with its key to `<name>.pem`. The subject has `openssl`'s
    /// format.
    #[track_caller]
    pub fn issue(&self, name: &str, subject: &str) -> PathBuf {
        self.issue_for(name, subject, "DNS:localhost,IP:127.0.0.1", 2)
    }

    /// Like [`Self::issue`], for other hosts and with a validity of `days`, which may be negative.
    /// Any further lines in `hosts` are added as other extensions.
    #[track_caller]
    pub fn issue_for(&self, name: &str, subject: &str, hosts: &str, days: i32) -> PathBuf {
        self.write("extensions", &format!("basicConstraints=CA:FALSE\nsubjectAltName={hosts}\n"));
        self.openssl(&format!("ecparam -name prime256v1 -genkey -noout -out {name}.ec"));
        self.openssl(&format!("pkcs8 -topk8 -nocrypt -in {name}.ec -out {name}.key"));
        self.openssl_with(&format!("req -new -key {name}.key -out {name}.csr -subj"), Some(subject));
        self.openssl(&format!(
            "x509 -req -in {name}.csr -CA authority.pem -CAkey authority.key -CAcreateserial -days {days} \
             -extfile extensions -out {name}.crt"
        ));

        let parts = [".key", ".crt"].map(|end| std::fs::read_to_string(self.file(&format!("{name}{end}"))));
        let parts: String = parts.into_iter().map(Result::unwrap_or_default).collect();
        self.write(&format!("{name}.pem"), &parts);
        self.file(&format!("{name}.pem"))
    }

    /// Writes `revoked.crl`, a revocation list with exactly these certificates.
    #[track_caller]
    pub fn revoke(&self, names: &[&str]) -> PathBuf {
        self.write("ca.cnf", "[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n");
        self.write("index", "");
        if !self.file("number").exists() {
            self.write("number", "01\n");
        }

        let authority = "ca -config ca.cnf -name own -cert authority.pem -keyfile authority.key";
        for name in names {
            self.openssl(&format!("{authority} -revoke {name}.crt"));
        }
        self.openssl(&format!("{authority} -gencrl -crldays 2 -out revoked.crl"));
        self.file("revoked.crl")
    }

    /// Creates a self-signed certificate and adds it to the trust store. Like every certificate
    /// with `openssl`'s defaults, it is also a certificate authority.
    #[track_caller]
    pub fn issue_self_signed(&self, name: &str) -> PathBuf {
        self.openssl(&format!("ecparam -name prime256v1 -genkey -noout -out {name}.ec"));
        self.openssl(&format!("pkcs8 -topk8 -nocrypt -in {name}.ec -out {name}.key"));
        self.openssl(&format!("req -new -x509 -key {name}.key -subj /CN={name} -days 2 -out {name}.crt"));

        let read = |file: &str| std::fs::read_to_string(self.file(file)).unwrap_or_default();
        let certificate = read(&format!("{name}.crt"));
        self.write("authority.pem", &(read("authority.pem") + &certificate));
        self.write(&format!("{name}.pem"), &(read(&format!("{name}.key")) + &certificate));
        self.file(&format!("{name}.pem"))
    }

    /// Writes `<name>.p12`, a PKCS#12 archive with the password [`PASSWORD`].
    #[track_caller]
    pub fn create_pkcs12(&self, name: &str) -> PathBuf {
        self.openssl(&format!(
            "pkcs12 -export -inkey {name}.key -in {name}.crt -certfile authority.pem \
             -passout pass:{PASSWORD} -out {name}.p12"
        ));
        self.file(&format!("{name}.p12"))
    }

    /// Writes a PEM file whose key is encrypted with [`PASSWORD`], using the `openssl` options in
    /// `scheme`.
    #[track_caller]
    pub fn encrypt_key(&self, name: &str, scheme: &str) -> PathBuf {
        self.openssl(&format!(
            "pkcs8 -topk8 -in {name}.key -passout pass:{PASSWORD} {scheme} -out {name}-sealed.key"
        ));

        let parts = [format!("{name}-sealed.key"), format!("{name}.crt")];
        let parts: String =
            parts.iter().filter_map(|file| std::fs::read_to_string(self.file(file)).ok()).collect();
        let file = format!("{name}{}.pem", scheme.replace(' ', ""));
        self.write(&file, &parts);
        self.file(&file)
    }

    /// Path of a file in this directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a file into this directory.
    #[track_caller]
    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.file(name), text).unwrap_or_else(|error| panic!("write {name}: {error}"));
    }

    /// `zoo.cfg` lines for a server that uses this key store and trusts the authority.
    pub fn config_lines(&self, key_store: &Path) -> Vec<String> {
        vec![
            format!("ssl.keyStore.location={}", key_store.display()),
            format!("ssl.keyStore.password={PASSWORD}"),
            format!("ssl.trustStore.location={}", self.file("authority.pem").display()),
        ]
    }

    /// Like [`Self::config_lines`], for connections between members and to the AdminServer, as one
    /// string.
    pub fn quorum_lines(&self, key_store: &Path) -> String {
        let lines = self.config_lines(key_store).into_iter();
        lines.map(|line| line.replacen("ssl.", "ssl.quorum.", 1) + "\n").collect()
    }

    /// A TLS client that trusts the authority. The PEM file `identity` has its certificate and key.
    pub fn client_config(&self, identity: Option<&Path>) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::from_pem_file(self.file("authority.pem")));
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.expect("the provider has the default versions").with_root_certificates(roots);

        Arc::new(match identity.map(read_identity) {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key).expect("the key is valid"),
            None => builder.with_no_client_auth(),
        })
    }

    /// A TLS server that presents `server.pem`, and asks its clients for no certificate.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        let (chain, key) = read_identity(&self.file("server.pem"));
        let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.expect("the provider has the default versions").with_no_client_auth();

        let mut config = builder.with_single_cert(chain, key).expect("the key is valid");
        // From a relay, tickets would be records that its member has not sent.
        config.send_tls13_tickets = 0;
        Arc::new(config)
    }

    /// Runs `openssl` in this directory.
    #[track_caller]
    pub fn openssl(&self, arguments: &str) {
        self.openssl_with(arguments, None);
    }

    #[track_caller]
    fn openssl_with(&self, arguments: &str, last_argument: Option<&str>) {
        let output = Command::new("openssl")
            .args(arguments.split_whitespace())
            .args(last_argument)
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .output()
            .unwrap_or_else(|error| panic!("openssl: {error} (`apt-get install openssl`)"));

        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "openssl {arguments}: {stderr}");
    }
}

impl Default for Certificates {
    fn default() -> Self {
        Self::new()
    }
}

fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "the server uses this provider")]
    Arc::new(ring::default_provider())
}

fn read_identity(file: &Path) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let chain = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    (
        chain.expect("the file has certificates"),
        PrivateKeyDer::from_pem_file(file).expect("the file has a key"),
    )
}
