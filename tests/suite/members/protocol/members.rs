//! Tests idle members, four-letter words and the published member list.

use std::time::Duration;

use bytes::BufMut;
use harness::{Connection, Ensemble, Op, wait};

use super::start_standalone;

/// Returns the CPU time that a process has used.
fn cpu_time(process: u32) -> Duration {
    harness::process::cpu_times(process).unwrap().iter().sum()
}

#[test]
fn idle_members_use_little_cpu() {
    let ensemble = Ensemble::start_three();
    let processes: Vec<u32> = ensemble.ids().map(|id| ensemble.pid(id).unwrap()).collect();
    let before: Vec<Duration> = processes.iter().map(|process| cpu_time(*process)).collect();

    // Heartbeats use a few percent of this time. A busy machine can only lower that.
    let window = Duration::from_secs(3);
    std::thread::sleep(window);
    for (process, before) in processes.iter().zip(before) {
        let used = cpu_time(*process) - before;
        assert!(used < window / 5, "an idle member used {used:?} of CPU time in {window:?}");
    }
}

#[test]
fn four_letter_words_are_answered_without_affecting_sessions() {
    let ensemble = Ensemble::start_three();
    let mut client = ensemble.open(1);
    client.create("/words");

    for id in ensemble.ids() {
        assert_eq!(ensemble.four_letter(id, "ruok").unwrap(), "imok");
        assert_eq!(ensemble.four_letter(id, "isro").unwrap().trim(), "rw");
        let expected = [
            ("srvr", "Mode: "),
            ("stat", "Mode: "),
            ("mntr", "zk_server_state\t"),
            ("conf", &format!("clientPort={}", ensemble.address(id).port())),
            ("envi", "zookeeper.version="),
        ];
        for (word, expected) in expected {
            let answer = ensemble.four_letter(id, word).unwrap();
            assert!(
                answer.contains(expected),
                "the answer of member {id} to {word} lacks `{expected}`:\n{answer}"
            );
        }
    }

    let count_mode = |mode: &str| {
        let has_mode =
            |id: &usize| ensemble.four_letter(*id, "srvr").unwrap().contains(&format!("Mode: {mode}"));
        ensemble.ids().filter(has_mode).count()
    };
    assert_eq!((count_mode("leader"), count_mode("follower")), (1, 2));

    let mut unknown_word = Connection::dial(ensemble.address(1)).unwrap();
    let mut word = bytes::BytesMut::new();
    word.put_slice(b"xyzw");
    unknown_word.write(&word).unwrap();
    unknown_word.expect_disconnect();
    client.create("/words/still");
}

#[test]
fn config_znode_lists_the_members() {
    let ensemble = Ensemble::start_three();

    let configs: Vec<(String, i32)> = ensemble
        .ids()
        .map(|id| {
            let mut client = ensemble.open(id);
            wait::until("the member list was published", || {
                let (data, stat) = client.call(&Op::get_data("/zookeeper/config", false)).data();
                let text = String::from_utf8_lossy(&data.unwrap_or_default()).into_owned();
                (!text.is_empty()).then_some((text, stat.version))
            })
        })
        .collect();

    assert!(
        configs.iter().all(|member| *member == configs[0]),
        "the members publish different lists: {configs:?}"
    );

    let (text, version) = &configs[0];
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 4, "{text}");
    for (line, id) in lines.iter().zip(ensemble.ids()) {
        assert!(line.starts_with(&format!("server.{id}=127.0.0.1:")), "{line}");
        assert!(line.contains(":participant"), "{line}");
    }
    assert_eq!((lines[3], *version), ("version=0", -1));
    assert!(!text.ends_with('\n'));

    let server = start_standalone();
    let mut client_of_standalone = server.open(1);
    let (data, stat) = client_of_standalone.call(&Op::get_data("/zookeeper/config", false)).data();
    assert_eq!(
        (data.unwrap_or_default().len(), stat.version),
        (0, 0),
        "a standalone server publishes no members"
    );
}
