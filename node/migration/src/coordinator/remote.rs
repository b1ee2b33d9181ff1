//! Runs the operator's command templates, such as `ssh {host} ...`, against individual hosts.
//!
//! The coordinator has no network protocol of its own. It fills in a template's placeholders, and
//! runs the result as a child process without a shell. `--stop` and `--start` are run as they are.
//! `--via` gets the further argument `--agent`, and so starts the [agent](crate::agent), which
//! executes one command of the coordinator on that host.
use std::fmt;
use std::process::Stdio;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use node_config::Config;
use proto::MemberId;
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use crate::agent::{AgentCommand, DRAIN_WAIT};

/// The timeout of a command that stops or starts a server. systemd gives a service 90 s.
const COMMAND_WAIT: Duration = Duration::from_secs(120);

/// The timeout of an agent that only queries its member.
const AGENT_WAIT: Duration = Duration::from_secs(20);

/// A member or a ZooKeeper server, as the operator's commands name it.
#[derive(Clone, Debug)]
pub struct Host {
    id: MemberId,
    name: String,
}

impl Host {
    /// Validates a host name, which may come from ZooKeeper's leader.
    ///
    /// # Errors
    /// A program could mistake the name for an option, or a shell behind ssh for a command.
    pub fn new(id: MemberId, name: &str) -> Result<Self> {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c));
        ensure!(is_plain && !name.is_empty() && !name.starts_with('-'), "{name:?} is not a host name");
        Ok(Self { id, name: name.to_owned() })
    }

    /// The hosts in the server lines of a member.
    ///
    /// # Errors
    /// There are none, or one is not a host name.
    pub fn members_of(config: &Config) -> Result<Vec<Self>> {
        let ensemble = config.ensemble.as_ref();
        let ensemble =
            ensemble.context("the members are unknown: name their zoo.cfg, or list them with --members")?;
        ensemble.servers.iter().map(|(id, line)| Self::new(*id, &line.address().host)).collect()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.name)
    }
}

/// The words of a command, with placeholders for a host. For server 2 at `zk-1.zk.svc`, `{host}` is
/// that name, `{name}` is `zk-1`, and `{id}` is `2`.
#[derive(Clone, Debug)]
pub struct CommandTemplate(Vec<String>);

impl FromStr for CommandTemplate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let words = shlex::split(text).ok_or("a quote is not closed")?;
        if words.iter().any(|word| ["&&", "||", "|", ";"].contains(&word.as_str())) {
            return Err("the command runs without a shell: put several commands into a script");
        }

        let names_host = ["{host}", "{name}", "{id}"]
            .iter()
            .any(|placeholder| words.iter().any(|word| word.contains(placeholder)));
        names_host.then_some(Self(words)).ok_or("the command must name the server by {host}, {name} or {id}")
    }
}

impl CommandTemplate {
    fn words(&self, Host { id, name }: &Host) -> Vec<String> {
        let first_label = name.split('.').next().unwrap_or_default();
        let fill = |word: &String| {
            word.replace("{host}", name).replace("{name}", first_label).replace("{id}", &id.to_string())
        };
        self.0.iter().map(fill).collect()
    }

    /// Runs the command for a host.
    pub(super) async fn run(&self, host: &Host) -> Result<()> {
        execute(&self.words(host), &[], COMMAND_WAIT).await.map(drop)
    }

    /// Sends a command and its payload to the agent on a host, and returns the agent's output.
    pub(super) async fn send(&self, host: &Host, command: &AgentCommand, payload: &[u8]) -> Result<Vec<u8>> {
        let words = [self.words(host), vec!["--agent".to_owned()]].concat();
        let limit = if matches!(command, AgentCommand::Report | AgentCommand::Request(_)) {
            AGENT_WAIT
        } else {
            DRAIN_WAIT
        };
        execute(&words, &[&serde_json::to_vec(command)?, b"\n", payload], limit).await
    }

    /// Like `send`, but parses the reply as JSON. A login script may have printed lines before it.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        host: &Host,
        command: &AgentCommand,
        payload: &[u8],
    ) -> Result<T> {
        let output = self.send(host, command, payload).await?;
        let answer = output.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        serde_json::from_slice(answer)
            .context("the command of --via has not run `corral migrate` of this version")
    }
}

/// Runs a program with `input` on its standard input, and returns its standard output. If it fails,
/// the error has the first three lines of its standard error.
async fn execute(words: &[String], input: &[&[u8]], limit: Duration) -> Result<Vec<u8>> {
    let text = words.join(" ");
    let (program, arguments) = words.split_first().context("the command is empty")?;

    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().with_context(|| format!("cannot run `{text}`"))?;

    let stdin = child.stdin.take();
    let write = async {
        let mut stdin = stdin?;
        for part in input {
            // Ignore write errors: if the command does not read its input, its result shows why.
            stdin.write_all(part).await.ok()?;
        }
        Some(())
    };
    let ended = timeout(limit, async { tokio::join!(write, child.wait_with_output()).1 }).await;
    let output =
        ended.ok().with_context(|| format!("`{text}` did not finish within {} s", limit.as_secs()))??;

    let errors = String::from_utf8_lossy(&output.stderr);
    let lines = errors.lines().map(|line| line.trim_start_matches("corral: ").replace(char::is_control, " "));
    let reason = lines.filter(|line| !line.is_empty()).take(3).collect::<Vec<_>>().join(" ");
    ensure!(output.status.success(), "{reason} [`{text}`, {}]", output.status);
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_one_argument_and_never_an_option_or_shell_text() {
        let template: CommandTemplate = "ssh root@{host} 'stop zk@{id}' {name}".parse().unwrap();
        let words = template.words(&Host::new(MemberId::new(2), "zk-1.zk.svc").unwrap());
        assert_eq!(words, ["ssh", "root@zk-1.zk.svc", "stop zk@2", "zk-1"]);
        for name in ["", "-oProxyCommand", "a b", "a;b", "$(a)", "`a`", "{id}", "a\nb"] {
            assert!(Host::new(MemberId::new(1), name).is_err(), "{name}");
        }
        for text in ["systemctl stop zookeeper", "stop {host} && mask {host}", "ssh {host} 'stop"] {
            assert!(text.parse::<CommandTemplate>().is_err(), "{text}");
        }
    }
}
