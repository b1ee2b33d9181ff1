//! Checks the member's own certificates as a peer would.
//!
//! Open connections hide a bad certificate until the next restart, and by then all members may have
//! loaded one.
//!
//! [`defects`] examines one version of the files. [`lost_list`] and [`risky_change`] compare a new
//! version with the one in use. In a chain, index 0 is the member's own certificate and the rest
//! are its issuers. An *anchor* is a certificate in the trust store.
use std::net::IpAddr;

use runtime::socket::HostNames as _;
use rustls::CertificateError;
use rustls_pki_types::UnixTime;

use super::context::TlsContext;
use super::names::CertificateNames;
use super::review::name_of;
use super::trust::{Purpose, check_dates, check_purpose, explain};

/// Who verifies the certificate of a port.
#[derive(Clone, Debug)]
pub enum Audience {
    /// Clients or operators. The member knows neither their trust stores nor the names that they
    /// use.
    Clients,
    /// The other members, whose trust stores should equal this member's.
    Members {
        /// The host in the member's own server line, if the others check it.
        host: Option<String>,
    },
}

/// A reason why handshakes would fail.
#[derive(Debug)]
pub(super) struct Defect {
    pub(super) check: Check,
    pub(super) reason: String,
}

/// The kind of a defect, used to compare the defects of the old and the new files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// The certificate has expired, or is not valid yet.
    Dates,
    /// Its extended key usage does not allow this purpose.
    Purpose(Purpose),
    /// Its chain does not pass validation against the trust store.
    Chain,
    /// It does not name the member's host.
    Name,
    /// The revocation lists do not match the authorities.
    Lists,
}

/// Returns the defects that the loaded files have at the time `now`.
pub(super) fn defects(context: &TlsContext, audience: &Audience, now: UnixTime) -> Vec<Defect> {
    let own = &context.chain[0];
    let trust = context.trust();
    let rejected = |result: Result<(), CertificateError>| {
        result.err().map(|error| format!("this member's certificate would be rejected: {}", explain(&error)))
    };

    // A certificate in the trust store needs no purpose.
    let is_anchor = trust.is_some_and(|trust| trust.anchors.contains(own));
    let wrong_purpose = |purpose| if is_anchor { None } else { rejected(check_purpose(own, purpose)) };
    let wrong_dates = if context.is_self_trusted() { None } else { rejected(check_dates(own, now)) };

    // Each check, with the reason if it fails.
    let mut results =
        vec![(Check::Dates, wrong_dates), (Check::Purpose(Purpose::Server), wrong_purpose(Purpose::Server))];

    if let Some(trust) = trust {
        let authorities: Vec<_> = trust.anchors.iter().chain(&context.chain[1..]).collect();
        results.push((Check::Lists, trust.lists.mismatch(&authorities)));
    }
    if let Audience::Members { host } = audience {
        let names = context.names();
        let unnamed = host.as_ref().filter(|host| !names.contains(host));
        results.extend([
            (Check::Purpose(Purpose::Client), wrong_purpose(Purpose::Client)),
            (Check::Chain, trust.and_then(|trust| rejected(trust.validate(&context.chain, None, now)))),
            (Check::Name, unnamed.map(|host| describe_missing_name(&names, host))),
        ]);
    }

    results.into_iter().filter_map(|(check, reason)| Some(Defect { check, reason: reason? })).collect()
}

/// Names an authority that is still trusted but has lost its revocation list, so that all its
/// certificates would be rejected. One that never had a list may just be unused.
pub(super) fn lost_list(old: &TlsContext, new: &TlsContext) -> Option<String> {
    let before = old.trust()?;
    let after = new.trust()?;
    let mut authorities = after.anchors.iter().chain(&new.chain[1..]);

    let lost =
        authorities.find(|authority| before.lists.covers(authority) && !after.lists.covers(authority))?;
    Some(format!("the trusted authority {} no longer has a list in `corral.crlFiles`", name_of(lost)))
}

/// Describes a change of certificate that would break peers that have not been prepared for it.
pub(super) fn risky_change(old: &TlsContext, new: &TlsContext) -> Option<String> {
    if let Some(names) = old.names().missing_in(&new.names()) {
        return Some(format!("it no longer names {names}"));
    }

    let is_trusted =
        |context: &TlsContext| context.trust().is_some_and(|trust| trust.path(&context.chain).is_ok());
    let has_other_issuer = old.chain[0].issuer_name_hash() != new.chain[0].issuer_name_hash();
    let may_lose_trust = old.chain != new.chain && !is_trusted(new) && (is_trusted(old) || has_other_issuer);
    may_lose_trust.then(|| "its issuer has changed, or the key store lacks an intermediate".to_owned())
}

fn describe_missing_name(names: &CertificateNames, host: &str) -> String {
    // The certificate may have the same address as a DNS name, which does not count.
    let hint = if host.parse::<IpAddr>().is_ok() {
        ". An IP address needs a subjectAltName of the type `IP`"
    } else {
        ""
    };
    format!("this member's certificate names {names}, not {host}{hint}")
}
