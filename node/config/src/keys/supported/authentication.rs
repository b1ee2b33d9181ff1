//! Describes the keys for ACLs and for the authentication of clients.
use super::topic::{Topic, row};

/// Schemes, super users and required authentication.
pub(super) const SCHEMES: Topic = Topic {
    title: "ACLs and authentication",
    introduction: Some("[Security](security.md#acls) has examples."),
    rows: &[
        row(
            &["skipACL"],
            "`no`",
            "`yes` turns all ACLs off, and a warning is logged at the start. `true` does not",
        ),
        row(
            &["authProvider.*"],
            "none",
            "`authProvider.N` names a class of ZooKeeper. Those for SASL and X.509 allow the schemes \
             `sasl` and `x509` in ACLs; the class for `ensemble` lets clients name the ensemble that they \
             want. Other classes are ignored",
        ),
        row(
            &["ensembleAuthName"],
            "any name",
            "names that the scheme `ensemble` accepts, separated by commas",
        ),
        row(&["DigestAuthenticationProvider.enabled"], "`true`", "whether the scheme `digest` is on"),
        row(
            &["DigestAuthenticationProvider.digestAlg"],
            "`SHA1`",
            "hash of the scheme `digest`: `SHA1`, `SHA-256`, `SHA-384`, `SHA-512`, `SHA3-256` or \
             `SHA3-512`",
        ),
        row(
            &["DigestAuthenticationProvider.superDigest"],
            "none",
            "the super user, as `super:base64(hash(super:password))`",
        ),
        row(&["X509AuthenticationProvider.superUser"], "none", "certificate subject with all permissions"),
        row(
            &["enforce.auth.enabled"],
            "`false`",
            "whether a connection [must authenticate](security.md#required-authentication) before its \
             first request",
        ),
        row(&["enforce.auth.schemes"], "none", "schemes that meet this requirement, separated by commas"),
        row(
            &["sessionRequireClientSASLAuth"],
            "`false`",
            "whether a connection must log in by SASL. `true` overrides the two keys above",
        ),
    ],
};

/// Logins by DIGEST-MD5.
pub(super) const SASL: Topic = Topic {
    title: "SASL",
    introduction: None,
    rows: &[
        row(
            &["java.security.auth.login.config"],
            "none",
            "[JAAS file](security.md#sasl) with the users and their passwords, or with a \
             [keytab](../operate/kerberos.md). Without it, the keys below have no effect",
        ),
        row(&["sasl.serverconfig"], "`Server`", "section of that file with the users"),
        row(
            &["superUser*"],
            "none",
            "`superUser` and each `superUser.SUFFIX` name one user with all permissions",
        ),
        row(
            &["SASLAuthenticationProvider.superPassword"],
            "none",
            "replaces the password of the user `super`, if the JAAS file has that user",
        ),
        row(&["letAnySaslUserDoX"], "none", "name that stands for all SASL users in ACLs"),
        row(
            &["allowSaslFailedClients"],
            "`false`",
            "whether a client that fails to log in may stay without an identity, unless SASL is required",
        ),
        row(
            &["java.security.krb5.conf"],
            "`$KRB5_CONFIG`, or `/etc/krb5.conf`",
            "file with the default realm, the allowed clock skew and the encryption types",
        ),
        row(&["java.security.krb5.realm"], "that of `krb5.conf`", "default realm"),
        row(
            &["security.auth_to_local"],
            "`DEFAULT`",
            "[rules](security.md#kerberos-names-in-acls) that shorten principals",
        ),
        row(
            &["kerberos.removeHostFromPrincipal"],
            "`false`",
            "whether `/host` is removed from a user name `service/host@REALM`",
        ),
        row(
            &["kerberos.removeRealmFromPrincipal"],
            "`false`",
            "whether `@REALM` is removed from a user name",
        ),
    ],
};
