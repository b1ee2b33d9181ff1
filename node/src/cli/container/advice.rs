//! Tells the operator how to run an offline command on the data of a member in a Docker container.
//!
//! `docker exec` needs a running member, and `docker compose run` gets new anonymous volumes. So
//! the command has to run in a second container, with the volumes and environment of the first.
use std::{env, fs};

use rustix::process::{getgid, getpid, getppid, getuid};

use super::user::{data_directories, is_in_image};
use crate::cli::output::print_note;

/// The commands that need the directories of a stopped member.
const OFFLINE_COMMANDS: [&str; 5] = ["export", "import", "inspect", "recover", "restore"];

/// Logs how to run the commands that later log lines may recommend.
pub(crate) fn log_usage() {
    let Some(id) = own_container() else { return };
    tracing::info!("to run a command in this container, use `docker exec {id} corral COMMAND`");
}

/// Prints the Docker equivalent of each offline command that a member's exit message mentions.
pub(crate) fn print_for_message(message: &str) {
    let Some(id) = own_container() else { return };
    for arguments in offline_commands(message) {
        print_note(format_args!(
            "to run `{arguments}`, use this on the Docker host: {}",
            docker_run(&id, arguments)
        ));
    }
}

/// Prints advice after a command has failed, if it ran next to the live member, or on volumes whose
/// `dataDir` lacks the subdirectory `needed`.
pub(crate) fn print_for_failure(needed: &str) {
    let Some([data_dir, _]) = own_container().and_then(|_| data_directories(None)) else { return };
    // A process started by `docker exec` has its parent outside the container.
    let is_beside_member = getppid().is_none() && !getpid().is_init();

    if is_beside_member || !data_dir.join(needed).exists() {
        let arguments = Vec::from_iter(env::args().skip(1));
        let arguments = shlex::try_join(arguments.iter().map(String::as_str)).unwrap_or_default();
        print_note(format_args!(
            "this command needs the volumes of the member's stopped CONTAINER: {}",
            docker_run("CONTAINER", &arguments)
        ));
    }
}

fn offline_commands(message: &str) -> impl Iterator<Item = &str> {
    let commands = message.split('`').filter_map(|quoted| quoted.strip_prefix("corral "));
    commands.filter(|arguments| OFFLINE_COMMANDS.iter().any(|name| arguments.starts_with(name)))
}

fn docker_run(container: &str, arguments: &str) -> String {
    // Values in an env file must fit on one line.
    let variables = r#"{{range .Config.Env}}{{println (join (split . "\n") " ")}}{{end}}"#;
    let image = "{{.Image}}";
    let user = getuid().as_raw();
    let group = getgid().as_raw();
    format!(
        "docker inspect -f '{variables}' {container} | docker run --rm --env-file /dev/stdin \
         --volumes-from {container} --user {user}:{group} \
         $(docker inspect -f '{image}' {container}) {arguments}"
    )
}

/// The short id of this container, if it is a Docker container with one of Corral's images.
fn own_container() -> Option<String> {
    if !is_in_image() || env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        return None;
    }

    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    let (before, _) = mounts.split_once("/hostname /etc/hostname ")?;
    let (_, id) = before.rsplit_once("/containers/")?;
    (id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| id[..12].to_owned())
}
