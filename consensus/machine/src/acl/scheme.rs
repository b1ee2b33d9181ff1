//! Validates the ids of each ACL scheme exactly as ZooKeeper does.

use std::net::IpAddr;

use super::x500_name;

/// Matches `user:hash`. Trailing colons are ignored.
pub(super) fn is_digest(id: &str) -> bool {
    let id = id.trim_end_matches(':');
    id.split(':').count() == 2
}

/// Matches a Kerberos name, `service/host@REALM`. Without a realm, any text is valid.
pub(super) fn is_kerberos_name(id: &str) -> bool {
    match id.split_once('@') {
        None => true,
        Some((name, realm)) => !realm.contains(['@', '/']) && name.matches('/').count() <= 1,
    }
}

/// Matches the subject of a certificate.
pub(super) fn is_subject(id: &str) -> bool {
    x500_name::is_legal(id)
}

/// A range of IP addresses with the same prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IpRange {
    address: IpAddr,
    bits: u32,
}

impl IpRange {
    /// Parses `address` or `address/bits`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(u32::try_from(number(bits, 10)?).ok()?)),
            None => (text, None),
        };
        let address = if address.contains(':') { v6(address)? } else { v4(address)? };

        let width = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.unwrap_or(width);
        (bits <= width).then_some(Self { address, bits })
    }

    /// Whether an address is in the range. IPv4 and IPv6 addresses never match each other.
    pub(super) fn contains(self, other: IpAddr) -> bool {
        match (self.address, other) {
            (IpAddr::V4(network), IpAddr::V4(other)) => {
                let mask = u32::MAX.checked_shl(32 - self.bits).unwrap_or(0);
                (network.to_bits() ^ other.to_bits()) & mask == 0
            }
            (IpAddr::V6(network), IpAddr::V6(other)) => {
                let mask = u128::MAX.checked_shl(128 - self.bits).unwrap_or(0);
                (network.to_bits() ^ other.to_bits()) & mask == 0
            }
            _ => false,
        }
    }
}

/// Parses four decimal numbers, with leading zeros allowed.
fn v4(text: &str) -> Option<IpAddr> {
    let mut octets = [0; 4];
    let mut parts = text.split('.');
    for octet in &mut octets {
        *octet = u8::try_from(number(parts.next()?, 10)?).ok()?;
    }
    parts.next().is_none().then(|| octets.into())
}

/// Parses eight groups, of which `::` replaces one or more. Accepts no zone, and no IPv4 address at
/// the end.
fn v6(text: &str) -> Option<IpAddr> {
    let groups = |half: &str| -> Option<Vec<u16>> {
        if half.is_empty() { Some(Vec::new()) } else { half.split(':').map(group).collect() }
    };

    let mut all = [0; 8];
    match text.split_once("::") {
        None => all = groups(text)?.try_into().ok()?,
        Some((_, back)) if back.contains("::") => return None,
        Some((front, back)) => {
            let front = groups(front)?;
            let back = groups(back)?;
            if front.len() + back.len() >= all.len() {
                return None;
            }
            all[..front.len()].copy_from_slice(&front);
            let start = all.len() - back.len();
            all[start..].copy_from_slice(&back);
        }
    }
    Some(all.into())
}

/// Parses one group. Java reads it as a signed number and keeps the lowest 16 bits: `-1` is `ffff`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "only the lowest 16 bits count")]
fn group(text: &str) -> Option<u16> {
    if text.len() > 4 { None } else { number(text, 16).map(|number| number as u16) }
}

/// Parses a number with an optional sign, as Java does.
fn number(text: &str, radix: u32) -> Option<i32> {
    i32::from_str_radix(text, radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(range: &str, address: &str, contained: bool) {
        let address: IpAddr = address.parse().unwrap();
        let range = IpRange::parse(range).unwrap_or_else(|| panic!("{range} is not a valid range"));
        assert_eq!(range.contains(address), contained, "{range:?} {address}");
    }

    #[test]
    fn ranges_compare_the_first_bits() {
        check("10.1.2.3", "10.1.2.3", true);
        check("10.1.2.3", "10.1.2.4", false);
        check("10.1.0.0/16", "10.1.9.9", true);
        check("10.1.0.0/16", "10.2.0.0", false);
        check("10.1.0.0/0", "192.168.0.1", true);
        check("10.1.2.3/32", "10.1.2.3", true);
        check("010.1.2.3/+8", "10.9.9.9", true);
        check("2001:db8::/33", "2001:db8:7fff::1", true);
        check("2001:db8::/33", "2001:db8:8000::1", false);
        check("1:2:3:4:5:6:7::", "1:2:3:4:5:6:7:0", true);
        check("::-1", "::ffff", true);
        check("::/0", "2001:db8::1", true);
        check("::/0", "10.0.0.1", false);
    }

    /// The expected results are those of ZooKeeper 3.9.5 for a create with each id.
    #[test]
    fn ip_ranges_parse_as_in_zookeeper() {
        for range in
            ["1.2.3.4/0", "01.2.3.4", "+1.2.3.4", "1.2.3.4/08", "::1/128", "::/0", "::", "::-1", "::+1"]
        {
            assert!(IpRange::parse(range).is_some(), "{range}");
        }

        for range in [
            "",
            "ten",
            "1.2.3",
            "1.2.3.256",
            " 1.2.3.4",
            "1.2.3.4.5",
            "1.2.3.4/33",
            "1.2.3.4/-1",
            "1.2.3.4/",
            "/8",
            "1.2.3.4/8/8",
            "::1/129",
            "::ffff:1.2.3.4",
            "1:2:3:4:5:6:7",
            "1:2:3:4:5:6:7:8::",
            "1::2::3",
            "fe80::1%eth0",
            "12345::",
            "::g",
            ":::",
            ":1::",
        ] {
            assert_eq!(IpRange::parse(range), None, "{range}");
        }
    }

    #[test]
    fn digest_has_two_parts() {
        for (id, legal) in [
            ("u:h", true),
            ("u:h:", true),
            (":h", true),
            ("u:", false),
            ("u", false),
            ("", false),
            ("::", false),
            ("u:h:i", false),
        ] {
            assert_eq!(is_digest(id), legal, "{id:?}");
        }
    }

    #[test]
    fn kerberos_name_has_at_most_one_host_and_one_realm() {
        for id in ["bob", "", "a@B", "a/h@R", "@", "/@", "a/b", "a/b/c"] {
            assert!(is_kerberos_name(id), "{id:?}");
        }
        for id in ["a@b@c", "a/b/c@R", "a@b/c"] {
            assert!(!is_kerberos_name(id), "{id:?}");
        }
    }
}
