//! Finds the client port that `corral serve` opens in the same container.
use node::config::{self, ListenAddress, LocalHost, with_brackets};

/// A client address, as `host:port`.
pub(super) enum OwnAddress {
    Plain(String),
    /// The member accepts only TLS.
    Secure(String),
}

/// The address by the configuration of the container, or the default one.
pub(super) fn own_address() -> OwnAddress {
    let own = config::container::load(&LocalHost).ok();
    match own.map(|own| (own.config.client_listen, own.config.tls.and_then(|tls| tls.listen))) {
        Some((Some(plain), _)) => OwnAddress::Plain(local_address(&plain)),
        Some((None, Some(secure))) => OwnAddress::Secure(local_address(&secure)),
        _ => OwnAddress::Plain("127.0.0.1:2181".to_owned()),
    }
}

/// The address at which this host reaches one of its own ports.
fn local_address(listen: &ListenAddress) -> String {
    match listen.host.as_str() {
        "0.0.0.0" => format!("127.0.0.1:{}", listen.port),
        "::" => format!("[::1]:{}", listen.port),
        host => format!("{}:{}", with_brackets(host), listen.port),
    }
}
