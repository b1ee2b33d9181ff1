//! Reads the keys for TLS connections of clients.
use std::time::Duration;

use proto::limits::TLS_HANDSHAKES_MAX;

use super::tls::{self, ClientAuth, TlsConfig};
use crate::listen_address::{ListenAddress, listen_address};
use crate::settings::Settings;
use crate::{ClientAddress, ConfigError, HostEnvironment};

/// TLS for client connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTlsConfig {
    /// The separate TLS port, if there is one.
    pub listen: Option<ListenAddress>,
    /// Whether the plain client port accepts TLS connections too.
    pub unified: bool,
    /// Certificates and algorithms.
    pub tls: TlsConfig,
    /// Whether a client's certificate must name its address, or a host that resolves to it.
    pub checks_names: bool,
    /// Longest wait for the first bytes of a connection, which tell TLS from plain text.
    pub detection: Duration,
    /// Largest number of handshakes that wait or are in progress. Further connections are closed.
    pub handshakes_max: usize,
}

/// Reads the keys. `line` is the TLS part of the member's own server line. `None` if TLS is
/// disabled.
pub(crate) fn validate(
    settings: &Settings,
    host: &dyn HostEnvironment,
    line: Option<&ClientAddress>,
) -> Result<Option<ClientTlsConfig>, ConfigError> {
    let listen = listen_address(settings, ["secureClientPort", "secureClientPortAddress"], line, host)?;
    let unified = settings.flag("client.portUnification")?.unwrap_or(false);
    if listen.is_none() && !unified {
        return Ok(None);
    }

    match settings.text("ssl.authProvider") {
        None | Some("x509") => {}
        Some(_) => return Err(settings.invalid("ssl.authProvider", "must be `x509`")),
    }
    let client_auth = match settings.text("ssl.clientAuth").map(str::to_ascii_lowercase).as_deref() {
        None | Some("need") => ClientAuth::Need,
        Some("want") => ClientAuth::Want,
        Some("none") => ClientAuth::None,
        Some(_) => return Err(settings.invalid("ssl.clientAuth", "must be `none`, `want` or `need`")),
    };

    Ok(Some(ClientTlsConfig {
        listen,
        unified,
        tls: tls::validate(settings, host, "ssl", client_auth)?,
        checks_names: settings.flag("ssl.clientHostnameVerification")?.unwrap_or(false)
            && settings.flag("ssl.hostnameVerification")?.unwrap_or(true),
        detection: Duration::from_millis(
            settings.number("ssl.handshakeDetectionTimeoutMillis", 1..=600_000)?.unwrap_or(5_000),
        ),
        handshakes_max: settings
            .number("netty.server.outstandingHandshake.limit", -1..=i64::from(i32::MAX))?
            .and_then(|limit| usize::try_from(limit).ok())
            .filter(|limit| *limit > 0)
            .unwrap_or(TLS_HANDSHAKES_MAX),
    }))
}
