//! Compares the output of a command with the output that a page shows.

use std::net::SocketAddr;

/// Whether the lines of the page were printed, in their order.
///
/// Extra lines are ignored. A busy machine causes some, and `corral status` then correctly reports
/// that writes are slow.
pub(super) fn is_printed(shown: &str, printed: &str) -> bool {
    let printed = printed
        .replace("Needs attention: writes are slow. All members are healthy, and", "Healthy:")
        .replace(" Also, writes are slow.", "");
    let mut printed = printed.lines().map(masked);

    // The table of `corral status` has the roles, the version and measurements of the machine.
    let paragraphs = shown.split("\n\n").filter(|paragraph| !paragraph.starts_with("Members\n"));
    // `any` consumes the printed lines up to its match, which enforces the order.
    paragraphs.flat_map(str::lines).map(masked).all(|line| printed.any(|other| other == line))
}

/// The words of a line, with placeholders for what differs from run to run.
fn masked(line: &str) -> Vec<&str> {
    let words: Vec<&str> =
        line.split_whitespace().map(|word| word.trim_end_matches([',', '.', ':'])).collect();

    let mut masked = Vec::new();
    let mut rest = &words[..];
    loop {
        let (replacement, after): (&[&str], _) = match rest {
            [] => return masked,
            ["Member" | "member", _, "leads", after @ ..] => (&["LEADER"], after),
            ["entry", _, "of", "term", _, after @ ..] => (&["LOG-ID"], after),
            [_weekday, _day, _month, _year, _time, "GMT", after @ ..] => (&["TIME"], after),
            [date, time, after @ ..] if is_triple(date, '-') && is_triple(time, ':') => (&["TIME"], after),
            [amount, "ms" | "s" | "min", after @ ..] if is_number(amount) => (&["DURATION"], after),
            [word, after @ ..] if is_id(word) => (&["ID"], after),
            [word, after @ ..] if word.parse::<SocketAddr>().is_ok() => (&["ADDRESS"], after),
            [_, after @ ..] => (&rest[..1], after),
        };
        masked.extend(replacement);
        rest = after;
    }
}

fn is_number(word: &str) -> bool {
    word.parse::<f64>().is_ok()
}

/// Whether the word has three numbers, as `2026-12-29` and `07:28:08.132` do.
fn is_triple(word: &str, separator: char) -> bool {
    word.split(separator).count() == 3 && word.split(separator).all(is_number)
}

/// Whether the word is a zxid, a session id, a cluster id or a digest.
fn is_id(word: &str) -> bool {
    let is_bare_hex = word.len() == 16 && word.chars().all(|digit| digit.is_ascii_hexdigit());
    word.starts_with("0x") || is_bare_hex
}

#[cfg(test)]
mod tests {
    use super::is_printed;

    #[test]
    fn ids_times_ports_and_the_leader_may_differ() {
        assert!(is_printed("Member 2 leads, zxid 0x6.", "Member 3 leads, zxid 0x1f."));
        assert!(is_printed("at 2026-12-29 07:29:36, 2.1 min old", "at 2027-01-01 00:00:00, 3 s old"));
        assert!(is_printed("on 127.0.0.1:2181", "another line\non 127.0.0.1:20000"));
    }

    #[test]
    fn counts_other_members_and_the_order_must_be_equal() {
        assert!(!is_printed("1 voter can fail.", "0 voter can fail."));
        assert!(!is_printed("Member 1 is not responding.", "Member 2 is not responding."));
        assert!(!is_printed("first\nsecond", "second\nfirst"));
    }
}
