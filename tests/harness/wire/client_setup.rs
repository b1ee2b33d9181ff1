//! Configures members, relays and client libraries consistently, for plain text or TLS with SASL.

use std::path::Path;

use anyhow::{Result, ensure};

use super::EnsembleRelays;
use crate::certificates::Certificates;
use crate::{Ensemble, EnsembleOptions, java_class_path};

/// The user as whom all libraries log in.
const USER: &str = "tester";
const PASSWORD: &str = "tester-secret";

const LOGIN_MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

/// From 3.9.4 on, ZooKeeper and its Java client use DIGEST-MD5 only with this flag.
const ALLOW_DIGEST_MD5: &str = "-Dzookeeper.fips-mode=false";

/// How client libraries connect in a test. It works with Corral and with ZooKeeper 3.9.
#[derive(Debug)]
pub enum ClientSetup {
    /// Plain text, without a login.
    Plain,
    /// Mutual TLS on `secureClientPort`, and a login by DIGEST-MD5. The members keep their plain
    /// port for the test's own connections. Create it with [`Self::tls_with_sasl`].
    TlsWithSasl(Certificates),
}

impl ClientSetup {
    /// Creates the certificates and the JAAS files.
    pub fn tls_with_sasl() -> Self {
        let files = Certificates::new();
        files.issue("client", "/O=Example/CN=client");
        files.write("password", PASSWORD);
        files.write("server.jaas", &format!("Server {{ {LOGIN_MODULE} user_{USER}=\"{PASSWORD}\"; }};"));
        files.write(
            "client.jaas",
            &format!("Client {{ {LOGIN_MODULE} username=\"{USER}\" password=\"{PASSWORD}\"; }};"),
        );
        Self::TlsWithSasl(files)
    }

    /// Adds what the members need.
    #[must_use]
    pub fn configure(&self, options: EnsembleOptions) -> EnsembleOptions {
        let Self::TlsWithSasl(files) = self else { return options };
        let file = |name| files.file(name).display().to_string();

        // ZooKeeper reads this only from a Java system property.
        let users = format!("java.security.auth.login.config={}", file("server.jaas"));
        EnsembleOptions { has_secure_port: true, ..options }
            .with_config_line("serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory")
            .with_config_line(&format!("ssl.keyStore.location={}", file("server.pem")))
            .with_config_line(&format!("ssl.trustStore.location={}", file("authority.pem")))
            .with_config_line("authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider")
            .with_jvm_flag(&format!("-D{users}"))
            .with_jvm_flag(ALLOW_DIGEST_MD5)
    }

    /// Starts relays in front of members that were [configured](Self::configure) for this setup.
    ///
    /// # Panics
    /// If the certificates cannot be read.
    pub fn relays(&self, ensemble: &Ensemble) -> EnsembleRelays {
        let Self::TlsWithSasl(files) = self else { return EnsembleRelays::plain(ensemble) };
        EnsembleRelays::tls_with_sasl(ensemble, files)
    }

    /// The variables that `clients/kazoo/client_setup.py` and `clients/c/client_setup.h` read.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let Self::TlsWithSasl(files) = self else { return Vec::new() };
        let file = |name| files.file(name).display().to_string();
        vec![
            ("CLIENT_AUTHORITY", file("authority.pem")),
            ("CLIENT_CERTIFICATE", file("client.pem")),
            ("CLIENT_USER", USER.to_owned()),
            ("CLIENT_PASSWORD_FILE", file("password")),
            // Otherwise kazoo and the C client parse all of the system's authorities for each
            // connection.
            ("SSL_CERT_FILE", file("authority.pem")),
        ]
    }

    /// The system properties of the Java client, as arguments for `java`.
    pub fn java_properties(&self) -> Vec<String> {
        let Self::TlsWithSasl(files) = self else { return Vec::new() };
        let file = |name| files.file(name).display().to_string();
        vec![
            "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty".to_owned(),
            "-Dzookeeper.client.secure=true".to_owned(),
            format!("-Dzookeeper.ssl.trustStore.location={}", file("authority.pem")),
            format!("-Dzookeeper.ssl.keyStore.location={}", file("client.pem")),
            format!("-Djava.security.auth.login.config={}", file("client.jaas")),
            ALLOW_DIGEST_MD5.to_owned(),
        ]
    }

    /// The class path of the Java client 3.9 and Curator.
    ///
    /// # Errors
    /// If jars are missing and cannot be downloaded.
    pub fn java_class_path(&self) -> Result<String> {
        match self {
            Self::Plain => java_class_path(),
            Self::TlsWithSasl(_) => java_class_path_with_netty(),
        }
    }
}

/// The class path of the Java client 3.9 and Curator, with Debian's Netty. The Netty jars that come
/// with 3.9 lack classes that the client needs for TLS.
///
/// # Errors
/// If jars are missing and cannot be downloaded.
pub fn java_class_path_with_netty() -> Result<String> {
    let mut jars = Vec::new();
    for entry in std::fs::read_dir(java_class_path()?.trim_end_matches('*'))? {
        let entry = entry?;
        if !entry.file_name().to_string_lossy().starts_with("netty") {
            jars.push(entry.path().display().to_string());
        }
    }
    jars.sort();

    let transports = ["transport", "transport-native-epoll", "transport-native-unix-common"];
    for part in ["buffer", "common", "codec", "handler", "resolver"].into_iter().chain(transports) {
        let jar = format!("/usr/share/java/netty-{part}.jar");
        ensure!(Path::new(&jar).exists(), "no {jar}: `apt-get install zookeeper libnetty-java`");
        jars.push(jar);
    }
    Ok(jars.join(":"))
}
