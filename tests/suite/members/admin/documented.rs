//! Checks that the metrics in the documents exist, and that their size is bounded.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use harness::containers::root;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, EnsembleOptions, Op};

/// Splits a text into names. `*` and `…` stay in a name, where they mark it as a pattern.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"_*…".contains(c))
}

/// The part of a page in which every snake-case name is a metric, a command or a field.
fn part_about_monitoring<'a>(page: &Path, text: &'a str) -> &'a str {
    if page.ends_with("monitoring.md") || page.ends_with("admin-server.md") {
        return text;
    }
    if page.ends_with("compatibility.md") {
        let (_, section) = text.split_once("### AdminServer and metrics").unwrap();
        return section.split("\n#").next().unwrap();
    }
    ""
}

#[test]
fn each_documented_metric_exists() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    let leader = ensemble.wait_for_leader();
    let prometheus = ensemble.page(leader, "/metrics");
    let mntr = ensemble.four_letter(leader, "mntr").unwrap();
    // The pages also name commands, and fields of their answers.
    let answers = ["", "/stats", "/watches", "/watch_summary", "/zabstate"]
        .map(|command| ensemble.page(leader, &format!("/commands{command}")))
        .concat();
    let [prometheus, mntr, answers] =
        [&prometheus, &mntr, &answers].map(|text| words(text).collect::<BTreeSet<_>>());

    // The files directly in `docs` are only the table of contents and a picture.
    let directories = fs::read_dir(root().join("docs")).unwrap();
    let directories = directories.filter_map(|entry| fs::read_dir(entry.unwrap().path()).ok());
    let pages = directories.flatten().map(|entry| entry.unwrap().path());
    let pages = pages.filter(|page| page.extension().is_some_and(|extension| extension == "md"));
    let mut missing = BTreeSet::new();
    for page in pages.chain(["README.md", "CHANGELOG.md"].map(|name| root().join(name))) {
        let text = fs::read_to_string(&page).unwrap();
        let monitoring_words: BTreeSet<&str> = words(part_about_monitoring(&page, &text)).collect();
        // Skip the section about logs, which names log fields.
        let text = text.split("\n## Logs\n").next().unwrap();
        let paragraphs = text.split("\n\n").filter(|paragraph| !paragraph.starts_with("Missing:"));
        // Every second piece stands between backticks.
        let code = paragraphs.flat_map(|paragraph| paragraph.split('`').skip(1).step_by(2));

        let is_snake_case_name =
            |word: &&str| word.trim_matches('_') == *word && word.contains('_') && !word.contains(['*', '…']);
        for word in code.flat_map(words).filter(is_snake_case_name) {
            let is_in_mntr = |name: &str| mntr.contains(&*format!("zk_{name}"));
            let exists = match word.split_once('_').unwrap().0 {
                // Not a metric, but a prefix that the documents pass to `grep`.
                "corral" if word == "corral_certificate" => true,
                // A field of a dump.
                "corral" if word == "corral_dump" => true,
                "corral" | "process" => prometheus.contains(word),
                // Exporters also add this prefix to the Prometheus names.
                "zk" => mntr.contains(word) || prometheus.contains(&word[3..]),
                _ if monitoring_words.contains(word) && word == word.to_lowercase() => {
                    prometheus.contains(word) || is_in_mntr(word) || answers.contains(word)
                }
                _ => true,
            };
            if !exists {
                missing.insert(format!("{}: {word}", page.file_name().unwrap().display()));
            }
        }
    }

    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn long_names_do_not_inflate_the_metrics() {
    let ensemble =
        Ensemble::start(&EnsembleOptions::members(1).with_admin().with_config_line("enforceQuota=true"));
    let mut client = ensemble.open(1);
    let name = "n".repeat(200_000);
    for (path, data) in [
        (format!("/{name}"), ""),
        (format!("/zookeeper/quota/{name}"), ""),
        (format!("/zookeeper/quota/{name}/zookeeper_limits"), "count=-1,bytes=-1=;countHardLimit=1"),
        (format!("/zookeeper/quota/{name}/zookeeper_stats"), ""),
    ] {
        client.succeed(&Op::create(&path, data.as_bytes(), PERSISTENT));
    }

    assert_ne!(client.call(&Op::create(&format!("/{name}/a"), b"", PERSISTENT)).err, 0);
    client.succeed(&Op::get_data(&format!("/{name}"), false));

    for text in [ensemble.page(1, "/metrics"), ensemble.page(1, "/commands/monitor"), ensemble.log(1)] {
        assert!(text.len() < name.len(), "{} bytes", text.len());
    }
}
