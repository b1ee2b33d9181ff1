//! Tests the keys for authentication and TLS.
use super::*;

const JAAS: &str = "Server {\n a.DigestLoginModule required user_bob=\"bobsecret\" user_super=\"x\";\n};\n\
    Other { a.DigestLoginModule required user_eve=\"evesecret\"; };\n\
    Kerberos { a.Krb5LoginModule required; };\n";

/// Checks that a standalone server with a JAAS file and these lines has `expected` in its
/// description.
#[track_caller]
fn check_jaas(lines: &str, expected: &str) {
    let zoo_cfg = format!("{STANDALONE}java.security.auth.login.config=jaas.conf\n{lines}");
    let text = read(&zoo_cfg, &[("jaas.conf", JAAS)]);
    assert!(text.contains(expected), "`{expected}` is not in\n{text}");
    assert!(!text.contains("secret\""), "a password is shown in\n{text}");
}

#[test]
fn reads_users_from_jaas_file() {
    check_jaas("", r#"users: {\"bob\": (secret), \"super\": (secret)}"#);
    check_jaas("zookeeper.sasl.serverconfig=Other", r#"users: {\"eve\": (secret)}"#);
    check_jaas(
        "sasl.serverconfig=None",
        "zoo.cfg:4: `sasl.serverconfig=None`: the value is not a section of jaas.conf",
    );
    check_jaas(
        "sasl.serverconfig=Kerberos",
        "zoo.cfg:3: section `Kerberos` in jaas.conf must name the member's `principal`",
    );
    check_jaas("superUser=bob\nsuperUser.x=eve\nsuperUserx=no", r#"super_users: {\"bob\", \"eve\"}"#);
    check_jaas(
        "letAnySaslUserDoX=any\nallowSaslFailedClients=true",
        r#"any_user: Some(\"any\"), failed_may_stay: true"#,
    );
    check(
        "java.security.auth.login.config=nowhere",
        "zoo.cfg:3: `java.security.auth.login.config`: cannot read nowhere (entity not found)",
    );
}

#[test]
fn reads_kerberos_service_from_jaas_file() {
    let keytab = "useKeyTab=true principal=\"zk/a\"";
    for (options, lines, expected) in [
        (
            &*format!("{keytab} keyTab=\"FILE:/k\" storeKey=true"),
            "",
            r#"principal: \"zk/a\", keytab: Some(\"/k\")"#,
        ),
        (keytab, "java.security.krb5.realm=CORP", r#"principal: \"zk/a@CORP\", keytab: None"#),
        (keytab, "java.security.krb5.conf=nowhere", "needs nowhere, which cannot be read"),
        (keytab, "security.auth_to_local=RULE:[1:$1]/L", "the value has an invalid rule at `/L`"),
        ("useKeyTab=true principal=\"zk/${host}\"", "", "has a `${…}` without a value in `principal`"),
        ("useKeyTab=true principal=\"zk/_HOST@CORP\"", "", "has `_HOST` in its `principal`"),
        ("useKeyTab=true principal=\"*\"", "", "must name the member's `principal`"),
        ("useTicketCache=true principal=zk", "", "needs `useKeyTab=true`"),
        ("user_bob=b", "", "Kerberos is disabled: section `Server` in jaas.conf must name"),
        ("user_bob=b", "security.auth_to_local=x", "ignored, because the value has an invalid rule"),
    ] {
        let zoo_cfg = format!("{STANDALONE}java.security.auth.login.config=jaas.conf\n{lines}");
        let text =
            read(&zoo_cfg, &[("jaas.conf", &format!("Server {{ a.Krb5LoginModule required {options}; }};"))]);
        assert!(text.contains(expected), "`{expected}` is not in\n{text}");
    }
}

#[test]
fn jaas_file_without_server_section_disables_sasl() {
    let zoo_cfg = format!("{STANDALONE}java.security.auth.login.config=jaas.conf\n");
    let text = read(&zoo_cfg, &[("jaas.conf", "Client { a.B required; };")]);
    assert!(text.contains("SASL is disabled: the file has no section `Server`"), "{text}");
}

#[test]
fn provider_classes_enable_schemes() {
    let class = |n: u32, name: &str| format!("authProvider.{n}=org.apache.zookeeper.server.auth.{name}\n");
    check(&class(1, "SASLAuthenticationProvider"), r#"auth: "SASL in ACLs""#);
    check(&class(1, "X509AuthenticationProvider"), r#"auth: "X.509 in ACLs""#);
    check(
        &format!("{}ensembleAuthName=blue, green", class(1, "EnsembleAuthenticationProvider")),
        r#"auth: "ensemble names Some({\"blue\", \"green\"})""#,
    );
    check("ensembleAuthName=blue", r#"auth: """#);
    check(
        "authProvider.mine=com.example.Mine",
        r#"note on authProvider.mine: "unknown class: only the providers for SASL, X.509, ensemble, ip and digest are supported""#,
    );
    check("DigestAuthenticationProvider.enabled=false", r#"auth: "digest None""#);
    check("DigestAuthenticationProvider.digestAlg=SHA3-256", r#"auth: "digest Some(Sha3_256)""#);
    check(
        "DigestAuthenticationProvider.digestAlg=MD5",
        "zoo.cfg:3: `DigestAuthenticationProvider.digestAlg=MD5`: the value must be SHA1, SHA-256, \
         SHA-384, SHA-512, SHA3-256 or SHA3-512",
    );
}

#[test]
fn required_schemes_must_be_usable() {
    let sasl = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n";
    check(
        &format!("{sasl}sessionRequireClientSASLAuth=true"),
        r#"auth: "enforced [\"sasl\"]; SASL in ACLs""#,
    );
    check(
        "enforce.auth.enabled=true\nenforce.auth.schemes=digest , ip",
        r#"auth: "enforced [\"digest\", \"ip\"]""#,
    );
    check("enforce.auth.schemes=sasl", r#"auth: """#);
    check(
        "enforce.auth.enabled=true",
        "zoo.cfg:3: `enforce.auth.enabled=true`: the value needs `enforce.auth.schemes`",
    );
    check(
        "enforce.auth.enabled=true\nenforce.auth.schemes=kerberos",
        "zoo.cfg:4: `enforce.auth.schemes=kerberos`: the value must contain only the schemes digest, \
         ip, sasl and x509",
    );
    check(
        "sessionRequireClientSASLAuth=true",
        "zoo.cfg:3: `sessionRequireClientSASLAuth=true`: the value needs \
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    );
}

#[test]
fn reads_tls_settings() {
    let stores =
        "ssl.keyStore.location=/key.pem\nssl.keyStore.password=hidden\nssl.trustStore.location=/trust.p12\n";
    check(stores, r#"auth: """#);

    let text = read(&format!("{STANDALONE}secureClientPort=2281\n{stores}"), &[]);
    for part in [
        r#"listen: Some(ListenAddress { host: "0.0.0.0", port: 2281 }), unified: false"#,
        r#"key_store: KeyStoreConfig { file: "/key.pem", password: (secret), password_file: None }"#,
        r#"trust_store: Some(KeyStoreConfig { file: "/trust.p12", password: (secret), password_file: None })"#,
        "client_auth: Need, tls12: true, tls13: true, cipher_suites: []",
        "detection: 5s, handshakes_max: 16384",
        r#"auth: "X.509 in ACLs""#,
    ] {
        assert!(text.contains(part), "`{part}` is not in\n{text}");
    }
    assert!(!text.contains("hidden"), "{text}");

    let text =
        read(&format!("{STANDALONE}client.portUnification=true\n{stores}ssl.enabledProtocols=TLSv1.3"), &[]);
    assert!(text.contains("listen: None, unified: true"), "{text}");
    assert!(text.contains("tls12: false, tls13: true"), "{text}");
    assert!(text.contains(r#"auth: """#), "{text}");
}

#[test]
fn invalid_tls_version_is_reported_with_its_own_key() {
    let keys = "secureClientPort=2281\nssl.keyStore.location=/key.pem\nssl.clientAuth=none\n";
    for (line, expected) in [
        ("ssl.protocol=TLSv1.2", "tls12: true, tls13: false"),
        ("ssl.protocol=TLSv1.3", "tls12: true, tls13: true"),
        (
            "ssl.protocol=SSLv3",
            "zoo.cfg:6: `ssl.protocol=SSLv3`: the value must be `TLS`, `TLSv1.2` or `TLSv1.3`",
        ),
        (
            "ssl.enabledProtocols=SSLv3",
            "zoo.cfg:6: `ssl.enabledProtocols=SSLv3`: the value must contain TLSv1.2 or TLSv1.3",
        ),
    ] {
        let text = read(&format!("{STANDALONE}{keys}{line}"), &[]);
        assert!(text.contains(expected), "{line}: `{expected}` is not in\n{text}");
    }
}

#[test]
fn server_line_may_contain_the_tls_port() {
    let keys = "dataDir=/data\nssl.keyStore.location=/key.pem\nssl.clientAuth=none\n";
    let line = "server.1=zoo1:2888:3888;2181;zoo1:2281\nserver.2=zoo2:2888:3888;2181\n";

    let text = read(&format!("{keys}{line}"), &[("/data/myid", "1")]);
    assert!(
        text.contains(r#"listen: Some(ListenAddress { host: "zoo1", port: 2281 }), unified: false"#),
        "{text}"
    );

    let text = read(&format!("{keys}{line}secureClientPort=2282\n"), &[("/data/myid", "1")]);
    assert_eq!(text, "zoo.cfg:6: `secureClientPort` is 2282, but this member's server line has 2281");
}

#[test]
fn missing_tls_settings_are_reported() {
    let key = "secureClientPort=2281\nssl.keyStore.location=/key.pem\n";
    check(
        "secureClientPort=2281",
        "TLS needs `ssl.keyStore.location`, the file with this member's key and certificates",
    );
    check("secureClientPortAddress=::1", "zoo.cfg:3: `secureClientPortAddress` needs `secureClientPort`");
    check(
        key,
        "TLS needs `ssl.trustStore.location` to verify client certificates; `ssl.clientAuth=none` \
         disables client certificates",
    );
    check(
        &format!("{key}ssl.authProvider=mine"),
        "zoo.cfg:5: `ssl.authProvider=mine`: the value must be `x509`",
    );
    check(
        &format!("{key}ssl.keyStore.passwordPath=/no"),
        "zoo.cfg:5: `ssl.keyStore.passwordPath=/no`: the value cannot be read (entity not found)",
    );
    check(
        &format!("{key}ssl.clientAuth=none\nssl.crl=true"),
        "zoo.cfg:6: `ssl.crl=true`: the value needs `corral.crlFiles`: Corral downloads no revocation lists",
    );
}
