//! Formats the subject of a certificate as Java's `X500Principal.getName()` does.
//!
//! Existing `x509` ACLs contain subjects in that form, so the output must match exactly.
use der::{Decode, Encode, Tag, Tagged};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::name::Name;

/// The attribute types with a keyword in RFC 2253.
const KEYWORDS: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The subject of a certificate; `None` if the certificate is invalid.
pub fn subject(certificate: &[u8]) -> Option<String> {
    format_name(CertificateInner::<Raw>::from_der(certificate).ok()?.tbs_certificate().subject())
}

fn format_name(name: &Name) -> Option<String> {
    let mut rdns = Vec::new();
    for rdn in name.iter_rdn() {
        let attributes: Option<Vec<String>> = rdn.iter().map(format_attribute).collect();
        rdns.push(attributes?.join("+"));
    }
    rdns.reverse();
    Some(rdns.join(","))
}

/// Formats an attribute. Attributes without a keyword or with a value that is not text are written
/// as hexadecimal DER.
fn format_attribute(attribute: &AttributeTypeAndValue) -> Option<String> {
    let oid = attribute.oid.to_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let text = match attribute.value.tag() {
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::TeletexString
        | Tag::Ia5String
        | Tag::GeneralString
        | Tag::BmpString => Some(String::from_utf8_lossy(attribute.value.value())),
        _ => None,
    };

    Some(match (keyword, text) {
        (Some(keyword), Some(text)) => format!("{keyword}={}", escape(&text)),
        (keyword, _) => {
            let encoded = attribute.value.to_der().ok()?;
            let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{}=#{hex}", keyword.unwrap_or(&oid))
        }
    })
}

/// Escapes special characters, and blanks at both ends.
fn escape(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let is_blank = |c: &char| matches!(c, ' ' | '\r');
    let leading = chars.iter().take_while(|c| is_blank(c)).count();
    let trailing = chars.iter().rev().take_while(|c| is_blank(c)).count();

    let mut escaped = String::new();
    for (at, c) in chars.iter().enumerate() {
        let is_outer_blank = at < leading || at + trailing >= chars.len();
        match c {
            '\0' => escaped.push_str("\\00"),
            c if ",=+<>#;\"\\".contains(*c) || is_outer_blank => {
                escaped.extend(['\\', *c]);
            }
            c => escaped.push(*c),
        }
    }
    escaped
}

#[cfg(test)]
#[path = "subject_tests.rs"]
mod subject_tests;
