//! Controls the systemd unit `corral.service`, and checks whether its member is in sync.
//!
//! `corral migrate --finish` uses this to restart a member safely, and to change its user from
//! ZooKeeper's to `corral`.
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use node_config::{Config, with_brackets};
use node_remote::send_word;
use proto::server_line::is_wildcard;

use crate::control::ignore_missing;

/// The units of Corral's package. The first is the member itself.
const UNITS: [&str; 2] = ["corral", "corral-backup"];

/// The timeout of one query.
const ANSWER_WAIT: Duration = Duration::from_secs(4);
/// How long a restarted member may take to be in sync, and how often to check.
const SYNC_WAIT: Duration = Duration::from_secs(120);
const SYNC_PAUSE: Duration = Duration::from_millis(200);

/// The service of this host.
pub(super) struct Service {
    /// The ids of the user `corral` and of its group.
    pub(super) owner: (u32, u32),
    pub(super) is_active: bool,
}

impl Service {
    /// Looks up the service's user, and whether the service runs.
    ///
    /// # Errors
    /// There is no user `corral`.
    pub(super) fn find() -> Result<Self> {
        let id =
            |option| anyhow::Ok(output(Command::new("id").args([option, "corral"]))?.trim().parse::<u32>()?);
        let owner = id("-u").and_then(|user| Ok((user, id("-g")?)));
        let owner = owner.context("the member needs its own user: run `useradd --system corral`")?;
        Ok(Self { owner, is_active: Self::systemctl(&["is-active", "corral"]).is_ok() })
    }

    pub(super) fn systemctl(arguments: &[&str]) -> Result<()> {
        output(Command::new("systemctl").args(arguments)).map(drop)
    }

    /// Whether Corral's package has configured the service to run as ZooKeeper's user.
    pub(super) fn runs_as_zookeeper() -> bool {
        user_setting(UNITS[0]).exists()
    }

    /// Gives the units their own user again.
    pub(super) fn run_as_corral() -> Result<()> {
        UNITS.iter().try_for_each(|unit| ignore_missing(fs::remove_file, &user_setting(unit)))?;
        if Path::new("/run/systemd/system").exists() { Self::systemctl(&["daemon-reload"]) } else { Ok(()) }
    }

    /// Checks that the user `corral` can start with a configuration, and can read all files that it
    /// names.
    pub(super) fn check_configuration(&self, file: &Path) -> Result<()> {
        let mut check = Command::new(std::env::current_exe()?);
        check.arg("serve").arg("--check").arg(file).current_dir("/").uid(self.owner.0).gid(self.owner.1);
        output(&mut check).map(drop).context("the user `corral` cannot use the configuration")
    }
}

/// The systemd drop-in with `User=zookeeper`.
fn user_setting(unit: &str) -> PathBuf {
    format!("/etc/systemd/system/{unit}.service.d/zookeeper.conf").into()
}

/// Runs a command, and returns its standard output.
fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program}: {}", errors.trim().lines().last().unwrap_or("failed"));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Checks that all voters run and are in sync. A member with only a TLS port cannot be asked.
pub(super) fn check_in_sync(config: &Config) -> Result<()> {
    let listen = config.client_listen.as_ref().context(
        "this command cannot ask a member that has only a TLS port. Check with `corral status` that all \
         voters are in sync, run `systemctl stop corral`, and repeat the command",
    )?;

    let host = if is_wildcard(&listen.host) { "localhost".to_owned() } else { with_brackets(&listen.host) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Corral's four-letter word `iall` asks whether all voters are in sync.
    let answer = runtime.block_on(send_word("iall", &format!("{host}:{}", listen.port), ANSWER_WAIT))?;
    ensure!(answer.trim() == "in sync", "{}", answer.trim());
    Ok(())
}

/// Waits until the next member may be stopped.
pub(super) fn wait_until_in_sync(config: &Config) -> Result<()> {
    let started_at = Instant::now();
    loop {
        match check_in_sync(config) {
            Err(_) if started_at.elapsed() < SYNC_WAIT => sleep(SYNC_PAUSE),
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use node_config::{LocalHost, load};

    use super::*;

    #[test]
    fn member_that_cannot_be_asked_does_not_count_as_in_sync() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("zoo.cfg");
        fs::write(&file, format!("dataDir={}\nclientPort=2181\n", directory.path().display())).unwrap();
        let config = Config { client_listen: None, ..load(&file, &LocalHost).unwrap().config };
        assert!(check_in_sync(&config).unwrap_err().to_string().contains("only a TLS port"));
    }
}
