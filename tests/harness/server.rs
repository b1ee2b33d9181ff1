//! Selects the server under test and starts its processes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, bail, ensure};

use crate::ensemble::names;
use crate::{clock, disk_faults};

/// The server that an ensemble runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerKind {
    /// The `corral` binary of this workspace, or the one in `CORRAL_BIN`.
    Corral,
    /// Apache ZooKeeper 3.8 from Debian's package.
    Apache,
    /// Apache ZooKeeper 3.9 from the jars that `downloads/jars.sh` downloads.
    Apache39,
    /// Apache ZooKeeper 3.4.14 or 3.5.9 from the same script, for migrations.
    OldApache(&'static str),
}

/// ZooKeeper's jar in Debian's package.
const ZOOKEEPER_JAR: &str = "/usr/share/java/zookeeper.jar";

/// Additional jars for ZooKeeper's AdminServer. Debian installs them along with ZooKeeper.
const ADMIN_JARS: &str = "/usr/share/java/jetty9-server.jar:/usr/share/java/jetty9-servlet.jar:\
    /usr/share/java/jetty9-util.jar:/usr/share/java/jetty9-http.jar:/usr/share/java/jetty9-io.jar:\
    /usr/share/java/jetty9-security.jar:/usr/share/java/jetty9-util-ajax.jar:/usr/share/java/servlet-api.jar:\
    /usr/share/java/jackson-core.jar:/usr/share/java/jackson-databind.jar:\
    /usr/share/java/jackson-annotations.jar";

/// Main class of a ZooKeeper ensemble member.
const QUORUM_PEER_MAIN: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

/// The packages of ZooKeeper in the jars of versions before 3.6 begin with this.
pub const SHADED_PREFIX: &str = "org.apache.flink.shaded.zookeeper3.";

impl ServerKind {
    /// The server that `CORRAL_TEST_SERVER` names. The default is Corral.
    ///
    /// # Panics
    /// If the variable has an unknown value.
    pub fn under_test() -> Self {
        match std::env::var("CORRAL_TEST_SERVER").as_deref() {
            Err(_) | Ok("corral") => Self::Corral,
            Ok("apache") => Self::Apache,
            Ok("apache-3.9") => Self::Apache39,
            Ok(other) => {
                panic!("CORRAL_TEST_SERVER is `{other}`; use `corral`, `apache` or `apache-3.9`")
            }
        }
    }

    /// Whether this is ZooKeeper. Tests use it where Corral differs on purpose.
    pub fn is_apache(self) -> bool {
        self != Self::Corral
    }

    /// The command that runs this version of ZooKeeper with these JVM flags.
    ///
    /// # Errors
    /// If its jars are missing and cannot be downloaded, and for Corral.
    pub fn zookeeper_command(self, zoo_cfg: &Path, flags: &[String]) -> Result<Command> {
        let (class_path, package) = match self {
            Self::Corral => bail!("Corral is not a version of ZooKeeper"),
            Self::Apache => {
                ensure!(Path::new(ZOOKEEPER_JAR).exists(), "no {ZOOKEEPER_JAR}: `apt-get install zookeeper`");
                (format!("/etc/zookeeper/conf:{ZOOKEEPER_JAR}"), "")
            }
            Self::Apache39 => (format!("{}:{ADMIN_JARS}", java_class_path()?), ""),
            // The old classes are shaded, so the jars of 3.9 only add the logging library.
            Self::OldApache(version) => {
                (format!("{}:{}", jars_of(version)?, java_class_path()?), SHADED_PREFIX)
            }
        };

        let mut command = java_command(&class_path);
        // Without a configuration file, log4j logs errors only.
        command.args(["-Dorg.apache.logging.log4j.level=INFO", "-Dzookeeper.jmx.log4j.disable=true"]);
        command.args(flags).arg(format!("{package}{QUORUM_PEER_MAIN}")).arg(zoo_cfg);
        Ok(command)
    }

    /// Starts a member with this `zoo.cfg` and these JVM flags. Its output is appended to `log`.
    /// `binary` replaces the Corral binary under test.
    pub(crate) fn spawn(
        self,
        binary: Option<&Path>,
        zoo_cfg: &Path,
        log: &Path,
        flags: &[String],
        preload: &[PathBuf],
    ) -> Result<Child> {
        let log = File::options().create(true).append(true).open(log).context("open the member's log")?;
        let mut command = match self {
            Self::Corral => {
                let mut command =
                    Command::new(binary.map_or_else(corral_binary, |binary| Ok(binary.to_owned()))?);
                let level = std::env::var("CORRAL_LOG").unwrap_or_else(|_| "info".into());
                command.arg("serve").arg(zoo_cfg).env("CORRAL_LOG", level);
                if !flags.is_empty() {
                    command.env("SERVER_JVMFLAGS", flags.join(" "));
                }
                command
            }
            _ => self.zookeeper_command(zoo_cfg, flags)?,
        };

        if !preload.is_empty() {
            let libraries: Vec<_> = preload.iter().map(|library| library.display().to_string()).collect();
            command.env("LD_PRELOAD", libraries.join(":"));
            command.env("CORRAL_DISK_FAULTS", disk_faults::script_path(zoo_cfg));
            command.env("CORRAL_CLOCK_SHIFT", clock::shift_path(zoo_cfg));
            command.env("CORRAL_NAMES", names::table_path(zoo_cfg));
        }

        let stderr = log.try_clone().context("duplicate the handle of the member's log")?;
        command.stdin(Stdio::null()).stdout(log).stderr(stderr);
        command.spawn().with_context(|| format!("start {:?}", command.get_program()))
    }
}

/// Whether the server under test is Apache ZooKeeper. Some tests promise more than ZooKeeper does.
pub fn is_apache() -> bool {
    ServerKind::under_test().is_apache()
}

fn java_command(class_path: &str) -> Command {
    let mut command = Command::new("java");
    command.args(["-Xmx256m", "-Dzookeeper.admin.enableServer=false", "-cp", class_path]);
    command
}

/// Class path with the jars of Apache ZooKeeper 3.9 and Curator. Missing jars are downloaded.
///
/// # Errors
/// If the jars cannot be downloaded.
pub fn java_class_path() -> Result<String> {
    jars_of("3.9.5")
}

/// Class path with the jars of this version. Before 3.6, their packages begin with
/// [`SHADED_PREFIX`].
///
/// # Errors
/// If the jars cannot be downloaded.
pub fn jars_of(version: &str) -> Result<String> {
    let script = tests_directory().join("external/downloads/jars.sh");
    let output = Command::new(script)
        .arg(version)
        .stderr(Stdio::inherit())
        .output()
        .context("run downloads/jars.sh")?;
    ensure!(output.status.success(), "external/downloads/jars.sh: {}", output.status);

    let directory =
        String::from_utf8(output.stdout).context("read the directory that downloads/jars.sh prints")?;
    Ok(format!("{}/*", directory.trim_end()))
}

/// The directory `tests` of this checkout.
pub fn tests_directory() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the harness is below `tests`")
}

/// Directory for compiled test programs and for files that failed tests keep. It is inside cargo's
/// target directory.
///
/// # Panics
/// If it cannot be created.
pub fn scratch_directory() -> PathBuf {
    let (profile, _) = build_directory().expect("tests run in cargo's target directory");
    let scratch = profile.parent().unwrap_or(&profile).join("tmp");
    std::fs::create_dir_all(&scratch).unwrap_or_else(|error| panic!("create {}: {error}", scratch.display()));
    scratch
}

/// Path of the Corral binary: `CORRAL_BIN`, or the binary that cargo builds with the profile of
/// this test. Cargo is called each time, because `cargo test -p tests` alone would run an outdated
/// binary.
///
/// # Errors
/// If there is no binary and none can be built.
pub fn corral_binary() -> Result<PathBuf> {
    static FOUND: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    FOUND
        .get_or_init(|| find_or_build_corral().map_err(|error| format!("{error:#}")))
        .clone()
        .map_err(anyhow::Error::msg)
}

fn find_or_build_corral() -> Result<PathBuf> {
    if let Some(named) = std::env::var_os("CORRAL_BIN").map(PathBuf::from) {
        ensure!(named.is_file(), "CORRAL_BIN is {}, which does not exist", named.display());
        return Ok(named);
    }

    let (directory, profile) = build_directory()?;
    let binary = directory.join("corral");
    if let Some(cargo) = std::env::var_os("CARGO") {
        let mut build = Command::new(cargo);
        // Build scripts run again if they see the variables that Cargo has set for this test.
        for (name, _) in std::env::vars_os() {
            let is_set_by_cargo = name
                .to_str()
                .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"));
            if is_set_by_cargo {
                build.env_remove(name);
            }
        }

        build.args(["build", "--quiet", "--bins", "--profile", &profile]);
        // Only the development build is shared with the tests, and so has their features.
        if profile != "dev" {
            build.args(["--package", "corral"]);
        }

        let status = build
            .arg("--target-dir")
            .arg(directory.parent().unwrap_or(&directory))
            .current_dir(tests_directory().parent().unwrap_or(Path::new("/")))
            .status()
            .context("run cargo to build the server under test")?;
        ensure!(
            status.success(),
            "cannot build the server under test: run `cargo build --bin corral` to see the errors"
        );
    }

    if !binary.is_file() {
        bail!("no server to test at {}: run `cargo build`, or set CORRAL_BIN", binary.display());
    }
    Ok(binary)
}

/// Build directory of this test's profile, and the profile's name.
///
/// # Errors
/// If this program is not in a target directory of cargo.
pub fn build_directory() -> Result<(PathBuf, String)> {
    let test = std::env::current_exe().context("find this test's own executable")?;
    // The test is at target/<directory>/deps/<test>, or target/<directory>/<program>.
    let parent = test.parent().context("the test executable has no parent directory")?;
    let directory = if parent.ends_with("deps") { parent.parent().unwrap_or(parent) } else { parent };

    let name = directory
        .file_name()
        .and_then(|name| name.to_str())
        .context("the profile's directory has no name")?;
    // The directory of the profiles `dev` and `test` is called `debug`.
    let profile = if name == "debug" { "dev" } else { name };
    Ok((directory.to_path_buf(), profile.to_owned()))
}
