//! Describes the keys for TLS, and for the authentication between members.
use super::topic::{Topic, row};

/// TLS on the client ports.
pub(super) const CLIENTS: Topic = Topic {
    title: "TLS for clients",
    introduction: Some("[Hardening](../operate/security.md#3-move-the-clients-to-tls) has an example."),
    rows: &[
        row(
            &["secureClientPort"],
            "from the server line",
            "port for TLS only. It also allows the scheme `x509` in ACLs",
        ),
        row(
            &["secureClientPortAddress"],
            "from the server line, or all interfaces",
            "address at which `secureClientPort` listens",
        ),
        row(&["client.portUnification"], "`false`", "whether `clientPort` accepts TLS too"),
        row(
            &["ssl.handshakeDetectionTimeoutMillis"],
            "5000",
            "with `client.portUnification`, how long a client of `clientPort` may take to send its first \
             bytes",
        ),
        row(
            &["netty.server.outstandingHandshake.limit"],
            "16384",
            "most handshakes that wait or are in progress; further connections are closed. 0 and -1 mean \
             the default",
        ),
        row(
            &["ssl.clientAuth"],
            "`need`",
            "whether clients must show a certificate: `need`, `want` or `none`",
        ),
        row(
            &["ssl.clientHostnameVerification"],
            "`false`",
            "whether a certificate must name its client's address, or a host that resolves to it",
        ),
        row(
            &["ssl.hostnameVerification"],
            "`true`",
            "`false` turns that check off, whatever the key above says",
        ),
        row(
            &["ssl.authProvider"],
            "`x509`",
            "scheme of the identity that a certificate gives. No other value is accepted",
        ),
    ],
};

/// TLS or a shared secret on the peer port.
pub(super) const MEMBERS: Topic = Topic {
    title: "Protection between members",
    introduction: None,
    rows: &[
        row(
            &["sslQuorum"],
            "`false`",
            "whether members connect to each other by [TLS](security.md#tls-between-members)",
        ),
        row(
            &["portUnification"],
            "`false`",
            "whether the peer port accepts connections with and without TLS, for the [change of a running \
             ensemble](../operate/security.md#2-encrypt-the-traffic-between-members)",
        ),
        row(
            &["ssl.quorum.hostnameVerification"],
            "`true`",
            "whether a member's certificate must name the host in its server line. `false` logs a warning",
        ),
        row(
            &["ssl.quorum.clientHostnameVerification"],
            "`true`",
            "`false` turns that check off for callers only, and logs a warning",
        ),
        row(
            &["corral.peerSecretFile"],
            "none",
            "file with the [shared secret](security.md#shared-secret), read at the start",
        ),
        row(
            &["corral.peerSecretMode"],
            "`require`",
            "`accept` lets callers prove the secret, `send` also proves it to others, and `require` also \
             rejects callers without it",
        ),
    ],
};

/// The keys that exist both below `ssl` and below `ssl.quorum`, and the revocation lists.
pub(super) const CERTIFICATES: Topic = Topic {
    title: "Certificates and algorithms",
    introduction: Some(
        "The two keys in a row are separate settings: `ssl.` is for clients, and `ssl.quorum.` is for \
         members.",
    ),
    rows: &[
        row(
            &["ssl.keyStore.location", "ssl.quorum.keyStore.location"],
            "required for TLS",
            "[store](security.md#stores) with the member's private key and certificates",
        ),
        row(&["ssl.keyStore.password", "ssl.quorum.keyStore.password"], "empty", "password of the key store"),
        row(
            &["ssl.keyStore.passwordPath", "ssl.quorum.keyStore.passwordPath"],
            "none",
            "file with that password. It takes precedence over the key above",
        ),
        row(
            &["ssl.trustStore.location", "ssl.quorum.trustStore.location"],
            "required to verify certificates",
            "store with the trusted certificates: those of the other side, or those that sign them",
        ),
        row(
            &["ssl.trustStore.password", "ssl.quorum.trustStore.password"],
            "empty",
            "password of the trust store",
        ),
        row(
            &["ssl.trustStore.passwordPath", "ssl.quorum.trustStore.passwordPath"],
            "none",
            "file with that password. It takes precedence over the key above",
        ),
        row(
            &["ssl.keyStore.type", "ssl.quorum.keyStore.type"],
            "none",
            "has no effect: the content of the key store decides its format",
        ),
        row(
            &["ssl.trustStore.type", "ssl.quorum.trustStore.type"],
            "none",
            "has no effect: the content of the trust store decides its format",
        ),
        row(
            &["ssl.enabledProtocols", "ssl.quorum.enabledProtocols"],
            "by the key below",
            "`TLSv1.2`, `TLSv1.3` or both, separated by commas. Older versions are not supported",
        ),
        row(
            &["ssl.protocol", "ssl.quorum.protocol"],
            "`TLS`",
            "`TLS` and `TLSv1.3` allow both versions, and `TLSv1.2` allows only TLS 1.2",
        ),
        row(
            &["ssl.ciphersuites", "ssl.quorum.ciphersuites"],
            "all secure ones",
            "allowed cipher suites with Java's names, separated by commas",
        ),
        row(
            &["ssl.crl", "ssl.quorum.crl"],
            "`true` with `corral.crlFiles`",
            "whether certificates are checked against the revocation lists",
        ),
        row(
            &["corral.crlFiles"],
            "none",
            "files with [revocation lists](security.md#revocation), for all ports",
        ),
    ],
};
