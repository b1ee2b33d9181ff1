//! Types the commands of a page into bash, as an operator on a member's host does.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use super::output::is_printed;
use super::{Block, Step};
use crate::local_ensemble::path_with_corral;
use crate::{Ensemble, send_signal, wait};

/// Shows that the shell has finished a command. The exit code follows it.
const PROMPT: &str = "--- exit code ";

/// The file that receives standard output and standard error.
const TERMINAL: &str = "terminal";

/// A running shell, which keeps its variables and jobs between commands. Dropping it ends them.
#[derive(Debug)]
pub struct Shell {
    process: Child,
    directory: TempDir,
    replacements: Vec<(String, String)>,
}

/// A command that has ended.
#[derive(Debug)]
pub struct Finished {
    /// Its exit code.
    pub code: u8,
    /// Its standard output and standard error.
    pub printed: String,
}

impl Shell {
    /// Opens a shell in a new directory. Its `corral` finds the `zoo.cfg` of this member.
    pub fn on_member(ensemble: &Ensemble, id: usize) -> Self {
        let directory = tempfile::tempdir().expect("create a directory");
        let terminal = || {
            File::options()
                .append(true)
                .create(true)
                .open(directory.path().join(TERMINAL))
                .expect("open a file")
        };

        let mut bash = Command::new("bash");
        bash.args(["-o", "pipefail"]).current_dir(&directory);
        bash.stdin(Stdio::piped()).stdout(terminal()).stderr(terminal());
        bash.env_remove("CORRAL_AUTH").env_remove("CORRAL_SERVER").env_remove("CORRAL_TLS");
        bash.env("PATH", path_with_corral(directory.path())).env("no_proxy", "*");
        bash.env("XDG_CONFIG_HOME", "").env("CORRAL_CLIENT_CONFIG", "").env("HOME", directory.path());
        bash.env("ZOOCFGDIR", ensemble.directory(id));

        let shell = Self { process: bash.spawn().expect("run bash"), directory, replacements: Vec::new() };
        shell.succeed("trap 'kill -KILL $(jobs -p)' EXIT");
        shell
    }

    /// Replaces a text in all commands, such as a host or a directory that only the page has.
    #[must_use]
    pub fn replacing(mut self, on_page: &str, in_test: &str) -> Self {
        self.replacements.push((on_page.to_owned(), in_test.to_owned()));
        self
    }

    /// The directory in which the shell has started.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Runs each command of a block as [`Self::run_step`] does, and returns all their output.
    pub fn run(&self, block: &Block) -> String {
        block.steps().iter().map(|step| self.run_step(step)).collect()
    }

    /// Runs a command of a page, and returns its output.
    ///
    /// # Panics
    /// If it does not print what the page shows, or if the page shows nothing and it fails.
    pub fn run_step(&self, step: &Step) -> String {
        if step.shown.trim().is_empty() {
            return self.succeed(&step.command);
        }

        // A background job prints after the prompt.
        self.execute(&step.command);
        self.wait_until_shown(step, || self.terminal())
    }

    /// Repeats each command of a transcript until it prints what the page shows. This is for
    /// diagnostic commands, because members record an event after they have answered their clients.
    pub fn ask(&self, block: &Block) {
        for step in block.steps() {
            self.wait_until_shown(&step, || self.execute(&step.command).printed);
        }
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub fn succeed(&self, command: &str) -> String {
        let finished = self.execute(command);
        assert_eq!(finished.code, 0, "$ {command}\n{}", finished.printed);
        finished.printed
    }

    /// Types a command, and waits until it has finished.
    pub fn execute(&self, command: &str) -> Finished {
        let mut command = command.to_owned();
        for (on_page, in_test) in &self.replacements {
            command = command.replace(on_page, in_test);
        }

        // The command's input is `/dev/null`, or it could consume the line that prints the prompt.
        fs::write(self.directory().join(TERMINAL), "").expect("clear the terminal");
        let mut keyboard = self.process.stdin.as_ref().expect("the shell has an input");
        writeln!(keyboard, "{{ {command}\n}} </dev/null\necho \"{PROMPT}$?\"").expect("the shell runs");

        let finished = wait::within(wait::TIMEOUT, || {
            let terminal = self.terminal();
            let (printed, rest) = terminal.split_once(PROMPT)?;
            let (code, _) = rest.split_once('\n')?;
            Some(Finished { code: code.parse().ok()?, printed: printed.to_owned() })
        });
        finished.unwrap_or_else(|| panic!("the command does not end:\n$ {command}\n{}", self.terminal()))
    }

    fn wait_until_shown(&self, step: &Step, output: impl Fn() -> String) -> String {
        let Step { command, shown } = step;
        let printed =
            wait::within(wait::TIMEOUT / 4, || Some(output()).filter(|printed| is_printed(shown, printed)));
        printed.unwrap_or_else(|| panic!("$ {command}\n{}\nbut the page shows:\n{shown}", self.terminal()))
    }

    fn terminal(&self) -> String {
        let bytes = fs::read(self.directory().join(TERMINAL)).expect("read the terminal");
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        send_signal(&self.process, Signal::TERM);
        let _ended = self.process.wait();
    }
}
