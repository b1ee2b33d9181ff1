//! Defines the options of `corral export`.
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use node_migration::export;

use super::print_line;
use crate::cli::load_config::load_config;

/// Options of `corral export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Stop all members, export a majority, and take the export with the highest term, and then
the highest index. Copy its directory version-2 into the dataDir of every ZooKeeper server.
No other version-2 may be in dataDir or dataLogDir.")]
pub(crate) struct ExportOptions {
    /// Directory in which `version-2` is created
    #[arg(long, value_name = "DIRECTORY")]
    to: PathBuf,

    /// Configuration file of the stopped member [default: as `corral serve`]
    zoo_cfg: Option<PathBuf>,
}

/// Writes the directory, and prints what ZooKeeper needs for it.
pub(crate) fn run(options: &ExportOptions) -> Result<()> {
    export::run(&load_config(options.zoo_cfg.as_deref())?.config, &options.to, print_line)
}
