//! Tests credentials and the resulting identities.
use node_config::DigestAlgorithm;

use super::*;

const SUPER: &str = "super:xQJmxLMiHGwaqBvst5y6rkB6HQs="; // super:admin

fn config() -> AuthConfig {
    AuthConfig {
        digest: Some(DigestAlgorithm::Sha1),
        super_digest: Some(SUPER.to_owned()),
        ..AuthConfig::default()
    }
}

#[track_caller]
fn check(steps: &[(&str, &str)], expected: &str) {
    check_with(&config(), steps, expected);
}

#[track_caller]
fn check_with(config: &AuthConfig, steps: &[(&str, &str)], expected: &str) {
    let mut identities = initial_identities(config);
    for (scheme, credentials) in steps {
        let auth = Auth { scheme: (*scheme).into(), credentials: credentials.as_bytes().to_vec().into() };
        if let Err(error) = authenticate(&auth, config, &mut identities) {
            return assert_eq!(format!("{error:?}"), expected);
        }
    }

    let shown: Vec<_> = identities.iter().map(ToString::to_string).collect();
    assert_eq!(shown.join(" "), expected);
}

#[test]
fn digest_identity_is_name_and_hash() {
    check(&[("digest", "super:test")], "digest:super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
}

#[test]
fn identities_are_added_once() {
    check(
        &[("digest", "user:pass"), ("ip", ""), ("digest", "user:pass"), ("digest", "a")],
        "digest:user:smGaoVKd/cQkjm7b88GyorAUz20= digest:a:hvfkN/qlp/zhXR3cuerq6jd2Z7g=",
    );
}

#[test]
fn super_digest_gives_the_super_user() {
    check(&[("digest", "super:admin")], &format!("super: digest:{SUPER}"));
}

#[test]
fn unknown_schemes_are_rejected() {
    for scheme in ["world", "super", "sasl", "x509", "ensemble", "", "Digest", ANY_SASL_USER] {
        check(&[(scheme, "anyone")], "Rejected");
    }
    check_with(&AuthConfig { digest: None, ..config() }, &[("digest", "user:pass")], "Rejected");
}

#[test]
fn expected_ensemble_is_compared_with_configured_names() {
    let named = |names: &[&str]| AuthConfig {
        ensemble: Some(names.iter().map(|name| (*name).to_owned()).collect()),
        ..config()
    };
    for (config, scheme, name, expected) in [
        (config(), "ensemble", "ours", None),
        (named(&["ours"]), "digest", "ours", None),
        (named(&["ours"]), "ensemble", "", Some(ExpectedEnsemble::Any)),
        (named(&[]), "ensemble", "theirs", Some(ExpectedEnsemble::Any)),
        (named(&["ours"]), "ensemble", "ours", Some(ExpectedEnsemble::This)),
        (named(&["ours"]), "ensemble", "theirs", Some(ExpectedEnsemble::Another)),
    ] {
        let auth = Auth { scheme: scheme.into(), credentials: name.as_bytes().to_vec().into() };
        assert_eq!(expects_ensemble(&auth, &config), expected, "{scheme} {name}");
    }
}

#[test]
fn client_of_another_ensemble_is_rejected() {
    let called = |names: &[&str]| AuthConfig {
        ensemble: Some(names.iter().map(|name| (*name).to_owned()).collect()),
        ..config()
    };
    check_with(&called(&["blue", "green"]), &[("ensemble", "green"), ("ensemble", "")], "");
    check_with(&called(&["blue"]), &[("ensemble", "green")], "OtherEnsemble");
    check_with(&called(&[]), &[("ensemble", "green")], "");
}

#[test]
fn skip_acl_gives_a_hidden_super_user() {
    let config = AuthConfig { skip_acl: true, ..config() };
    let identities = initial_identities(&config);
    assert_eq!(identities, [super_user()]);
    assert_eq!(who_am_i(&"10.0.0.1".into(), &config, &identities), [Id::new("ip", "10.0.0.1")]);
}

#[test]
fn who_am_i_contains_names_without_secrets() {
    let identities =
        [super_user(), Id::new("digest", "bob:secret"), Id::new(ANY_SASL_USER, "x"), Id::new("sasl", "bob")];
    let visible = who_am_i(&"2001:db8::1".into(), &config(), &identities);
    let ip = Id::new("ip", "2001:db8:0:0:0:0:0:1");
    assert_eq!(visible, [ip, super_user(), Id::new("digest", "bob"), Id::new("sasl", "bob")]);
}

#[test]
fn identities_have_a_size_limit() {
    let mut identities = Vec::new();
    let mut attempt = |name: usize| {
        let auth = Auth { scheme: "digest".into(), credentials: vec![b'u'; name].into() };
        authenticate(&auth, &config(), &mut identities)
    };

    assert_eq!(attempt(IDENTITIES_BYTES_MAX), Err(AuthError::BeyondLimit));
    assert_eq!(attempt(IDENTITIES_BYTES_MAX / 2), Ok(()));
    assert_eq!(attempt(IDENTITIES_BYTES_MAX / 2 + 1), Err(AuthError::BeyondLimit));
}

#[test]
fn identities_have_a_count_limit() {
    let mut identities = Vec::new();
    let attempts = (0..=IDENTITIES_MAX).map(|n| {
        let auth = Auth { scheme: "digest".into(), credentials: format!("{n}:x").into() };
        authenticate(&auth, &config(), &mut identities)
    });
    assert_eq!(attempts.filter(Result::is_err).count(), 1);
}

#[test]
fn sasl_user_may_be_super_user() {
    let config = SaslConfig {
        super_users: ["bob".to_owned()].into(),
        any_user: Some("anybody".to_owned()),
        ..SaslConfig::default()
    };
    let mut identities = Vec::new();
    add_sasl_user("bob".to_owned(), &config, &mut identities).unwrap();

    assert_eq!(identities, [Id::new("sasl", "bob"), Id::new(ANY_SASL_USER, "anybody"), super_user()]);
}

#[test]
fn one_required_scheme_is_enough() {
    let enforced = |schemes: &[&str]| AuthConfig {
        required_schemes: schemes.iter().map(|scheme| (*scheme).to_owned()).collect(),
        ..config()
    };
    let bob = [super_user(), Id::new("sasl", "bob")];

    for (schemes, identities, expected) in [
        (&[][..], &[][..], true),
        (&["sasl"], &[], false),
        (&["sasl"], &bob, true),
        (&["digest"], &bob, false),
        (&["digest", "sasl"], &bob, true),
        (&["ip"], &[], true),
    ] {
        assert_eq!(may_send_requests(&enforced(schemes), identities), expected, "{schemes:?} {identities:?}");
    }
}

#[test]
fn certificate_subject_is_an_identity() {
    let config = AuthConfig { x509_super: Some("CN=admin".to_owned()), ..config() };
    assert_eq!(certificate_identities("CN=bob".to_owned(), &config), [Id::new("x509", "CN=bob")]);
    let admin = [Id::new("super", "CN=admin"), Id::new("x509", "CN=admin")];
    assert_eq!(certificate_identities("CN=admin".to_owned(), &config), admin);
}
