//! Tests the parsing and application of `auth_to_local` rules.
//!
//! The tests that run a KDC compare further rules with ZooKeeper itself.
use super::*;

fn apply(rules: &str, principal: &str) -> Option<String> {
    rules.parse::<AuthToLocal>().unwrap().short_name(Principal::parse(principal)?, Some("CORP"))
}

#[test]
fn first_rule_with_a_result_wins() {
    for (rules, principal, expected) in [
        ("DEFAULT", "zk/host@CORP", Some("zk")),
        ("DEFAULT", "zk@OTHER", None),
        ("DEFAULT", "a/b/c@CORP", None),
        ("DEFAULT", r"a\/b@CORP", None),
        ("DEFAULT", r"a\@b@CORP", None),
        ("RULE:[2:$2-$1]DEFAULT", "zk/host@CORP", Some("host-zk")),
        ("RULE:[2:$2-$1]\n  DEFAULT\n", "zk@CORP", Some("zk")),
        ("RULE:[1:$1](z) RULE:[1:$1](z|zk)s/^/x/", "zk@OTHER", Some("xzk")),
        ("RULE:[1:$1@$0] DEFAULT", "zk@CORP", None),
        (r"RULE:[1:$1@$0](.*@\QA.B\E$)s/@\QA.B\E$//", "zk@A.B", Some("zk")),
        (r"RULE:[1:$1@$0](.*@\QA.B\E$)s/@\QA.B\E$//", "zk@AxB", None),
        (r"RULE:[1:$1](a\<b)", "a<b@CORP", Some("a<b")),
        ("RULE:[1:$1]s/a/o/", "banana@CORP", Some("bonana")),
        ("RULE:[1:$1]s/a/o/g", "banana@CORP", Some("bonono")),
        ("RULE:[1:$1]s/.*/x/g", "zk@CORP", Some("xx")),
        ("RULE:[1:$1]s//-/g", "äb@CORP", Some("-ä-b-")),
        (r"RULE:[1:$1]s/(z)(?<last>k)/${last}$11\$/", "zk@CORP", Some("kz1$")),
    ] {
        assert_eq!(apply(rules, principal).as_deref(), expected, "{rules} for {principal}");
    }
}

#[test]
fn invalid_rule_is_named() {
    for (rules, expected) in [
        ("DEFAULT, RULE:[1:$1]", "at `,`: expected DEFAULT"),
        ("RULE:[1:$1]s/a/b/L", "at `L`: expected DEFAULT"),
        ("RULE:[:$1]", "expected the number of components"),
        ("RULE:[1:$2]", "only $0 to $1"),
        ("RULE:[1:$]", "only $0 to $1"),
        ("RULE:[1:$1](a", "`)` is missing"),
        ("RULE:[1:$1]s/a/b", "`/` is missing"),
        ("RULE:[1:$1]s/a(?=b)/c/", "regular expression: look-around is not supported"),
        ("RULE:[1:$1]s/a/$1/", "names no group"),
    ] {
        let error = rules.parse::<AuthToLocal>().unwrap_err();
        assert!(error.contains(expected), "{rules}: {error}");
    }
}

#[test]
fn random_rules_give_a_simple_name_or_none() {
    let words =
        ["RULE:[1:$1", "RULE:[2:", "DEFAULT", "]", "]s/", "](", ")", "(", "/", "//", "g", "$", "1", "0", "@"];
    let words = [&words[..], &[r"\", r"\Q", r"\E", ".*", "ä", "{", "}", "|", " "]].concat();
    let mut random = fastrand::Rng::with_seed(1);
    let mut valid = 0;

    for _ in 0..50_000 {
        let rest: String = (0..random.usize(..6)).map(|_| words[random.usize(..words.len())]).collect();
        let text =
            [format!("RULE:[1:$1{rest}"), format!("RULE:[1:$1]s/{rest}/"), rest][random.usize(..3)].clone();
        let Ok(rules) = text.parse::<AuthToLocal>() else { continue };

        let name = rules.short_name(Principal { service: "zäh", host: None, realm: "CORP" }, Some("CORP"));
        assert!(name.is_none_or(|name| is_simple(&name)), "{text}");
        valid += 1;
    }

    assert!(valid > 1_000, "only {valid} valid rules were tried");
}
