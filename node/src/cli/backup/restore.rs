//! Restores a member from a backup.
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use proto::MemberId;
use storage::offline::{self, Restored};

use super::description::print_backup;
use crate::cli::load_config::load_config;
use crate::cli::output::{EXIT_FAILURE, EXIT_USAGE, print, print_error};
use crate::cli::scratch;

/// Options of `corral restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
Run this command on each member of the new ensemble, with the same backup and the same
version, before any member starts. A majority is enough: the other members start with
empty directories and receive the data. The command prints a digest, which must be the
same on all members. Members restored from different backups reject each other.

All sessions end, with their ephemeral znodes and watches. The first leader takes the new
zxids from its clock, so they are above all that clients have seen.

Without ZOO_CFG the configuration is found as by `corral serve`.")]
pub(crate) struct RestoreOptions {
    /// Backup file, or `-` for standard input
    file: PathBuf,

    /// Configuration file of the member [default: see below]
    zoo_cfg: Option<PathBuf>,

    /// Only verify the backup and print a summary
    #[arg(long)]
    check: bool,

    /// Move existing data of the member aside; nothing is deleted
    #[arg(long, conflicts_with = "check")]
    replace: bool,
}

/// Restores a member from a backup, or only verifies the backup.
pub(crate) fn restore(options: &RestoreOptions) -> ExitCode {
    let reads_stdin = options.file.as_os_str() == "-";
    let stored = match reads_stdin.then(|| scratch::store(std::io::stdin())).transpose() {
        Ok(stored) => stored,
        Err(error) => {
            print_error(format_args!("{error:#}"));
            return ExitCode::from(EXIT_FAILURE);
        }
    };
    let file = stored.as_ref().map_or_else(|| options.file.clone(), scratch::path_of);
    if is_gzip(&file) {
        print_error("the backup is compressed: use `zcat FILE | corral restore -`");
        return ExitCode::from(EXIT_FAILURE);
    }

    if options.check {
        return match offline::check_backup(&file) {
            Ok(backup) => {
                print_backup(&backup);
                ExitCode::SUCCESS
            }
            Err(fault) => {
                print_error(scratch::with_name(fault, stored.as_ref()));
                ExitCode::from(EXIT_FAILURE)
            }
        };
    }

    let config = match load_config(options.zoo_cfg.as_deref()) {
        Ok(loaded) => loaded.config.consensus,
        Err(error) => {
            // The two files may have been swapped.
            let named = options.zoo_cfg.as_ref().map(|file| format!(" in {}", file.display()));
            print_error(format_args!("invalid configuration{}: {error}", named.unwrap_or_default()));
            return ExitCode::from(EXIT_USAGE);
        }
    };

    match offline::restore(&file, &config, options.replace) {
        Ok(restored) => {
            print_restored(config.member, &restored);
            ExitCode::SUCCESS
        }
        Err(fault) => {
            print_error(scratch::with_name(fault, stored.as_ref()));
            ExitCode::from(EXIT_FAILURE)
        }
    }
}

fn is_gzip(file: &Path) -> bool {
    let mut start = [0; 2];
    // Only look at regular files, because reading from a pipe would consume the bytes.
    file.is_file()
        && File::open(file).and_then(|mut opened| opened.read_exact(&mut start)).is_ok()
        && start == [0x1f, 0x8b]
}

fn print_restored(member: MemberId, restored: &Restored) {
    let Restored { backup, cluster, digest, znodes, sessions, old_dirs } = restored;
    print_backup(backup);
    for directory in old_dirs {
        print(format_args!("moved aside {}", directory.display()));
    }
    print(format_args!("restored    member {member} of the new ensemble {cluster}, with {znodes} znodes"));
    print(format_args!("sessions    {sessions} ended"));
    print(format_args!(
        "restored    digest {digest:016x}, read back from disk: it must be the same on all members"
    ));
}
