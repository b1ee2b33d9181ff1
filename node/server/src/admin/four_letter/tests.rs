//! Tests the exact answers of the four-letter words.
use consensus::{NotInSync, Role};
use node_config::version;
use proto::MemberId;

use super::*;
use crate::admin::report::on_demand;
use crate::admin::test_report::{config, ensemble, report};

fn ask(word: &[u8; 4], report: &Report<'_>) -> String {
    let word = FourLetterWord::from_bytes(*word).expect("a word");
    if let Some(text) = answer_at_once(word, &Whitelist::parse("*")) {
        return text;
    }

    let answer = answer_word(word, report);
    let WordAnswer::Text(text) = answer else { panic!("{answer:?} is not a text") };
    text.replace(&version::long(), "3.9.5-corral-x.y.z, built on a day")
}

#[test]
fn isyn_names_every_reason_that_a_peer_may_have() {
    assert_eq!(text::isyn(Ok(())), "in sync\n");
    assert_eq!(text::isyn(Err(NotInSync::NoLeader.to_string())), "not in sync: this member has no leader\n");
    assert_eq!(
        text::isyn(Err(NotInSync::PeerRecovering(MemberId::new(3)).to_string())),
        "not in sync: member 3 is recovering its vote, is catching up, or has no leader\n"
    );
}

#[test]
fn srvr_of_a_leader() {
    insta::assert_snapshot!(ask(b"srvr", &report(&ensemble(), Role::Leader)));
}

#[test]
fn srvr_of_a_follower() {
    insta::assert_snapshot!(ask(b"srvr", &report(&ensemble(), Role::Follower)));
}

#[test]
fn srvr_of_a_read_only_member() {
    let config = ensemble();
    insta::assert_snapshot!(ask(
        b"srvr",
        &Report { serving: Serving::ReadOnly, ..report(&config, Role::Looking) }
    ));
}

#[test]
fn stat_of_a_follower() {
    insta::assert_snapshot!(ask(b"stat", &report(&ensemble(), Role::Follower)));
}

#[test]
fn mntr_of_a_leader() {
    insta::assert_snapshot!(ask(b"mntr", &report(&ensemble(), Role::Leader)));
}

#[test]
fn mntr_of_a_follower() {
    insta::assert_snapshot!(ask(b"mntr", &report(&ensemble(), Role::Follower)));
}

#[test]
fn mntr_of_a_standalone_server() {
    insta::assert_snapshot!(ask(b"mntr", &report(&config(""), Role::Leader)));
}

#[test]
fn conf_of_a_member() {
    insta::assert_snapshot!(ask(b"conf", &report(&ensemble(), Role::Follower)));
}

#[test]
fn conf_of_a_standalone_server() {
    insta::assert_snapshot!(ask(b"conf", &report(&config(""), Role::Leader)));
}

#[test]
fn envi_of_a_follower() {
    insta::assert_snapshot!(ask(b"envi", &report(&ensemble(), Role::Follower)));
}

#[test]
fn short_words_end_without_a_line_break() {
    let config = ensemble();
    let serving = |serving| Report { serving, ..report(&config, Role::Follower) };

    assert_eq!(ask(b"ruok", &serving(Serving::No)), "imok");
    assert_eq!(ask(b"isro", &serving(Serving::No)), "null");
    assert_eq!(ask(b"isro", &serving(Serving::ReadOnly)), "ro");
    assert_eq!(ask(b"isro", &serving(Serving::ReadWrite)), "rw");
    assert_eq!(ask(b"dirs", &serving(Serving::ReadWrite)), "datadir_size: 1000\nlogdir_size: 2000\n");
}

#[test]
fn member_that_does_not_serve_rejects_words() {
    let config = ensemble();
    let report = Report { serving: Serving::No, ..report(&config, Role::Looking) };

    for word in [
        b"srvr", b"stat", b"mntr", b"conf", b"cons", b"crst", b"dirs", b"dump", b"srst", b"wchc", b"wchp",
        b"wchs",
    ] {
        assert_eq!(ask(word, &report), "This ZooKeeper instance is not currently serving requests\n");
    }

    assert_eq!(ask(b"hash", &report), "This ZooKeeper instance is not currently serving requests");
    assert_eq!(ask(b"gtmk", &report), "306");
    assert!(ask(b"envi", &report).starts_with("Environment:\nzookeeper.version=3.9.5-corral-"));
}

#[test]
fn words_outside_the_whitelist_are_rejected() {
    let allowed = Whitelist::parse("ruok,srvr");
    assert_eq!(answer_at_once(FourLetterWord::Ruok, &allowed).as_deref(), Some("imok"));
    assert_eq!(answer_at_once(FourLetterWord::Srvr, &allowed), None);
    for word in [FourLetterWord::Mntr, FourLetterWord::Watching(WatchFormat::BySession)] {
        let refusal = format!("{} is not executed because it is not in the whitelist.\n", word.name());
        assert_eq!(answer_at_once(word, &allowed), Some(refusal));
    }
}

#[test]
fn watch_words_select_their_format() {
    let config = ensemble();
    let report = report(&config, Role::Follower);

    for (word, format) in
        [(b"wchc", WatchFormat::BySession), (b"wchp", WatchFormat::ByPath), (b"wchs", WatchFormat::Summary)]
    {
        let word = FourLetterWord::from_bytes(*word).expect("a word");
        assert_eq!(answer_word(word, &report), WordAnswer::Watching(format));
    }
}

#[test]
fn frame_lengths_are_no_words() {
    for (word, name) in WORDS {
        let bytes = name.as_bytes().try_into().expect("four letters");
        assert_eq!((FourLetterWord::from_bytes(bytes), word.name()), (Some(word), name));
    }

    // `lsnp` is only a command of the AdminServer.
    for length in [[0, 0, 0, 44], *b"GET ", *b"RUOK", *b"lsnp"] {
        assert_eq!(FourLetterWord::from_bytes(length), None);
    }
}

#[test]
fn cons_of_a_follower() {
    insta::assert_snapshot!(ask(b"cons", &report(&ensemble(), Role::Follower)));
}

#[test]
fn reset_words_perform_their_action() {
    let config = ensemble();
    let report = report(&config, Role::Follower);
    let ask = |word| answer_word(word, &report);

    assert_eq!(
        ask(FourLetterWord::Crst),
        WordAnswer::Action(OperatorAction::ResetConnections, "Connection stats reset.\n")
    );
    assert_eq!(
        ask(FourLetterWord::Srst),
        WordAnswer::Action(OperatorAction::ResetStats, "Server stats reset.\n")
    );

    assert_eq!(ask(FourLetterWord::Stmk), WordAnswer::TraceMask);
    assert_eq!(ask(FourLetterWord::Dump), WordAnswer::Dump);
    assert_eq!(ask(FourLetterWord::Hash), WordAnswer::Text(String::new()));
}

#[test]
fn frequent_words_collect_only_what_they_print() {
    let config = ensemble();
    let without_host = || Report {
        connections: on_demand(|| panic!("listed the connections")),
        directories: on_demand(|| panic!("listed the directories")),
        host: on_demand(|| panic!("examined the host")),
        ..report(&config, Role::Leader)
    };
    assert!(ask(b"mntr", &without_host()).contains("zk_num_alive_connections\t2\n"));

    let without_metrics = Report {
        samples: on_demand(|| panic!("sampled the metrics")),
        files: on_demand(|| panic!("counted the files")),
        ..without_host()
    };
    assert!(ask(b"srvr", &without_metrics).contains("Connections: 2\n"));
    assert_eq!(ask(b"isro", &without_metrics), "rw");
}
