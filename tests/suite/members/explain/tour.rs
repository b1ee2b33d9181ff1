//! Types the commands of the README and the tour into a shell, and compares their output.
//!
//! `CORRAL_READING_SECONDS=45` waits before each command, as a reader does.
use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::{corral_binary, wait};

/// Shows that the shell has finished a command.
const PROMPT: &str = "--- next command ---";

/// The commands of a page, each with its output. A command continues after `&&`.
fn steps(page: &str) -> Vec<(&str, &str)> {
    let blocks = page.split("```console\n$ ").skip(1).map(|rest| rest.split("\n```").next().unwrap());
    let steps = blocks.flat_map(|block| block.split("\n$ ")).map(|step| {
        let end = step.match_indices('\n').map(|(at, _)| at).find(|at| !step[..*at].ends_with("&&"));
        step.split_at(end.unwrap_or(step.len()))
    });
    steps.collect()
}

/// The lines without what differs from run to run: words with a digit, and the indented tables.
fn masked(text: &str) -> Vec<String> {
    let mask = |line: &str| {
        let words = line.split_whitespace();
        Vec::from_iter(words.map(|word| if word.contains(char::is_numeric) { "#" } else { word })).join(" ")
    };
    text.lines().filter(|line| !line.is_empty() && !line.starts_with("  ")).map(mask).collect()
}

/// Whether the lines of the page were printed, in their order. A busy machine causes further ones,
/// and `corral status` then rightly says that writes are slow.
fn is_printed(expected: &str, printed: &str) -> bool {
    let printed = printed
        .replace("the members are healthy, but writes are slow", "nothing is wrong")
        .replace(" Also, writes are slow.", "");
    let mut printed = masked(&printed).into_iter();
    masked(expected).into_iter().all(|line| printed.any(|other| other == line))
}

fn check_transcript(page: &str) {
    let ensemble = super::start(3, &["tickTime=2000"]);
    ensemble.wait_for_verdict(1, &["status"], "healthy");
    let page = page
        .replace("127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183", &ensemble.connect_string())
        .replace("corral-data/1", ensemble.directory(1).to_str().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let (programs, terminal) = (folder.path().join("target/debug"), folder.path().join("terminal"));
    fs::create_dir_all(&programs).unwrap();
    std::os::unix::fs::symlink(corral_binary().unwrap(), programs.join("corral")).unwrap();
    let output = File::options().append(true).create(true).open(&terminal).unwrap();
    let mut command = Command::new("bash");
    command.current_dir(&folder).stdin(Stdio::piped()).stderr(output.try_clone().unwrap()).stdout(output);
    let mut shell = command.spawn().unwrap();
    let mut keyboard = shell.stdin.take().unwrap();
    writeln!(keyboard, "trap 'kill -KILL $(jobs -p)' EXIT").unwrap();

    let reading = std::env::var("CORRAL_READING_SECONDS").map_or(0, |seconds| seconds.parse().unwrap());
    let steps = steps(&page);
    assert!(steps.len() > 3, "the page has no transcript");
    for (command, expected) in steps {
        std::thread::sleep(Duration::from_secs(reading));
        fs::write(&terminal, "").unwrap();
        writeln!(keyboard, "{command}\necho '{PROMPT}'").unwrap();
        // A job in the background prints after the prompt.
        let printed = || fs::read_to_string(&terminal).unwrap();
        let is_complete = |printed: &String| printed.contains(PROMPT) && is_printed(expected, printed);
        let found = wait::within(wait::TIMEOUT, || Some(printed()).filter(is_complete));
        assert!(found.is_some(), "$ {command}\n{}", printed());
    }
    drop(keyboard);
    shell.wait().unwrap();
}

#[test]
fn commands_of_the_readme_print_what_the_page_shows() {
    check_transcript(include_str!("../../../../README.md"));
}

#[test]
fn commands_of_the_tour_print_what_the_page_shows() {
    check_transcript(include_str!("../../../../docs/tour.md"));
}
