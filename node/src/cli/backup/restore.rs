//! Restores a member from a backup.
use proto::MemberId;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use consensus::offline::{self, Restored};
use proto::Zxid;

use super::print_backup;
use crate::cli::load_config::load_config;
use crate::cli::output::{print, print_error};
use crate::cli::{EXIT_FAILURE, EXIT_USAGE, scratch};

const UNKNOWN_ZXID: &str = "warning     the old data is incomplete, so its last zxid is unknown. If the \
    ensemble was restored or forced after this backup was made, repeat the command on all members with \
    --zxids-above and the newest zxid that clients may have seen";

/// Options of `corral restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
Run this command on each member of the new ensemble, with the same backup and the same
options, before any member starts. A majority is enough: the other members start with
empty directories and receive the data. The command prints a digest, which must be the
same on all members.

All sessions end, with their ephemeral znodes and watches. Zxids continue in the next
epoch, above those that clients have seen. If the ensemble was restored or forced after
this backup was made, that needs --zxids-above. Members restored from another backup, or
with other options, reject each other.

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

    /// Give zxids above this one, the newest that clients may have seen
    #[arg(long, value_name = "ZXID", conflicts_with = "check", value_parser = parse_zxid)]
    zxids_above: Option<Zxid>,
}

/// Reads a zxid from the command line.
pub(crate) fn parse_zxid(text: &str) -> Result<Zxid, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    u64::from_str_radix(digits, 16).map(Zxid::new).map_err(|_| "must be a hexadecimal number".to_owned())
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
            print_error(error);
            return ExitCode::from(EXIT_USAGE);
        }
    };

    let restore_options = offline::RestoreOptions {
        replace: options.replace,
        zxids_above: options.zxids_above.unwrap_or_default(),
    };
    match offline::restore(&file, &config, restore_options) {
        Ok(restored) => {
            print_restored(config.member, &restored);
            if restored.is_old_zxid_unknown && options.zxids_above.is_none() {
                print(UNKNOWN_ZXID);
            }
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
    let Restored { backup, cluster, zxid, digest, znodes, sessions, old_dirs, .. } = restored;
    print_backup(backup);
    for directory in old_dirs {
        print(format_args!("moved aside {}", directory.display()));
    }
    print(format_args!("restored    member {member} of the new ensemble {cluster}, with {znodes} znodes"));
    print(format_args!("sessions    {sessions} ended; new zxids start above {zxid}"));
    print(format_args!(
        "restored    digest {digest:016x}, read back from disk: it must be the same on all members"
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zxid_prefix_is_optional() {
        assert_eq!(parse_zxid("0x1f"), Ok(Zxid::new(0x1f)));
        assert_eq!(parse_zxid("1f"), Ok(Zxid::new(0x1f)));
        assert!(parse_zxid("thirty").is_err());
    }
}
