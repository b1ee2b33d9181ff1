//! Dumps, loads and copies a subtree through the client protocol, while the ensemble is serving.
//!
//! A restore replaces the whole ensemble and ends all sessions. These commands bring back a single
//! subtree as an ordinary client would, so they also work with ZooKeeper. They run in two phases:
//!
//! 1. [`source`] reads a server, a backup or a [`dump_file`] into an [`image::Image`]. The image is
//!    complete and verified before anything is written, so a damaged file changes nothing, and a
//!    copy never reads its own writes. Only the paths stay in memory; the [`values`] go to a
//!    temporary file.
//! 2. [`plan`] compares the image with the target, and [`writes`] puts the changes in order.
//!    [`room`] and [`permission`] check them all, and then [`loader`] sends them. [`report`] prints
//!    the differences or the result.
//!
//! The loader keeps no record of its progress, because the target itself is that record: a second
//! run finds that the znodes of an interrupted run already match, and continues with the rest.
//!
//! Simply creating the znodes would go wrong in two ways. A parent's ACL may forbid the loader to
//! create the children, which [`access`] solves. And a new parent numbers its sequential children
//! from zero, so they sort before the restored ones, which [`counters`] solves.

mod access;
mod counters;
mod dump_file;
mod image;
mod loader;
mod permission;
mod plan;
mod report;
mod room;
mod source;
mod values;
mod writes;

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub(super) use access::PublicPermissions;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use image::Image;
use loader::Loader;
use plan::WriteOptions;
use proto::Op;
use report::Report;
use source::STANDARD_STREAM;

use super::client::{Client, with_client};
use super::target::{ClientOptions, Target, parse_exact_path, servers_to_change, suffix};
use crate::cli::output;
use crate::cli::reason::Reason;
use crate::cli::session::LoginOptions;

/// What `load` and `copy` have in common.
const WRITE_HELP: &str = "\
Missing znodes are created with their data, ACLs and sequence counters. Corral also restores
their versions.

Nothing is deleted. If the command is interrupted, repeat it with the same login. Zxids,
times, ephemeral znodes and quotas are not restored.

Exit codes:
  0  the target has all znodes
  1  failure
  3  the target has all znodes, but their ACLs hide whether some of them differ";

/// Options of `corral dump`.
#[derive(Debug, Args)]
#[command(after_help = "\
A dump of a running server can mix old and new values. For a consistent copy, dump a
backup with --backup. Only the owner can read the file.")]
pub(crate) struct DumpOptions {
    #[command(flatten)]
    target: Target,
    /// File to write, which must not exist, or `-` for standard output
    file: PathBuf,
    /// Read this backup instead of a server
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// Leave out the znodes that an ACL hides, and name them
    #[arg(long, conflicts_with = "backup")]
    skip_unreadable: bool,
}

/// Options of `corral load`.
#[derive(Debug, Args)]
#[command(after_help = WRITE_HELP)]
pub(crate) struct LoadOptions {
    /// A backup or a dump, or `-` for standard input
    file: PathBuf,
    /// The subtree to load [default: all of a dump]
    #[arg(value_parser = parse_exact_path)]
    path: Option<String>,
    /// Load it at this path [default: where it was]
    #[arg(long, value_name = "PATH", value_parser = parse_exact_path)]
    to: Option<String>,
    /// Accept a dump that was edited, and do not verify that it is complete
    #[arg(long)]
    edited: bool,
    #[command(flatten)]
    write: WriteOptions,
    #[command(flatten)]
    options: ClientOptions,
}

/// Options of `corral copy`.
#[derive(Debug, Args)]
#[command(after_help = WRITE_HELP)]
pub(crate) struct CopyOptions {
    /// The subtree to copy
    #[arg(value_parser = parse_exact_path)]
    from: String,
    /// The path of the copy
    #[arg(value_parser = parse_exact_path)]
    to: String,
    /// Connect string of the target [default: that of the source]
    #[arg(long, value_name = "HOST:PORT,…", value_parser = NonEmptyStringValueParser::new())]
    to_server: Option<String>,
    /// Credentials for that target, or '' for none [default: as for the source]
    #[arg(long, value_name = "CREDENTIALS", requires = "to_server")]
    to_auth: Option<String>,
    /// Use TLS for that target, even if the source has none
    #[arg(long, requires = "to_server")]
    to_tls: bool,
    /// Leave out the znodes that an ACL hides, and name them
    #[arg(long)]
    skip_unreadable: bool,
    #[command(flatten)]
    write: WriteOptions,
    #[command(flatten)]
    options: ClientOptions,
}

/// Writes a subtree to a file.
pub(super) async fn dump(options: &DumpOptions) -> Result<()> {
    let DumpOptions { target: Target { path, options }, file, backup, skip_unreadable } = options;
    let is_streamed = file == Path::new(STANDARD_STREAM);
    ensure!(
        is_streamed || !file.exists(),
        Reason::Refused.with(format_args!("{} exists already", file.display()))
    );

    let servers = options.servers()?;
    let image = match backup {
        Some(backup) if backup == Path::new(STANDARD_STREAM) => {
            source::read_file(backup, &servers.chroot, Some(path), false)?
        }
        Some(backup) => source::read_backup(backup, &servers.chroot, path)?,
        None => {
            with_client(servers, async |client| source::read_server(client, path, *skip_unreadable).await)
                .await?
        }
    };

    if is_streamed {
        if !output::record(dump_file::write(&image, &mut BufWriter::new(io::stdout().lock()))) {
            return Ok(());
        }
    } else {
        save(&image, file).with_context(|| format!("cannot write {}", file.display()))?;
    }
    report::print_dumped(&image, is_streamed, options.json);
    Ok(())
}

fn save(image: &Image, path: &Path) -> io::Result<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let saved = dump_file::write(image, &mut BufWriter::new(&file)).and_then(|()| file.sync_all());
    saved.inspect_err(|_| drop(fs::remove_file(path)))
}

/// Writes a subtree from a file to the servers.
pub(super) async fn load(
    LoadOptions { file, path, to, edited, write, options }: &LoadOptions,
) -> Result<ExitCode> {
    let servers = options.servers_to_change()?;
    // Read the file before opening the session, which would expire while a large file is read.
    let image = source::read_file(file, &servers.chroot, path.as_deref(), *edited)?;

    let to = to.as_ref().unwrap_or(&image.origin.root);
    write.root.check(to)?;
    with_client(servers, async |client| write_image(client, &image, to, write, options.json).await).await
}

/// Writes a subtree from one server to another place or another ensemble.
pub(super) async fn copy(options: &CopyOptions) -> Result<ExitCode> {
    let CopyOptions { from, to, to_server, to_auth, to_tls, skip_unreadable, write, options } = options;
    write.root.check(to)?;
    let source_servers = options.servers_to_change()?;
    let auth = to_auth.clone().or_else(|| options.login.auth.clone());
    let target_servers = match to_server {
        Some(server) => {
            servers_to_change(Some(server), &LoginOptions { auth, tls: *to_tls || options.login.tls })?
        }
        None => options.servers_to_change()?,
    };

    with_client(target_servers, async |target| {
        let mut source = target.while_idle(Client::open(source_servers)).await?;
        let image = async {
            check_apart((&mut source, from), (target, to), to_server.is_some()).await?;
            target.while_idle(source::read_server(&mut source, from, *skip_unreadable)).await
        };
        let image = image.await;
        source.session.close().await;
        write_image(target, &image?, to, write, options.json).await
    })
    .await
}

/// Refuses to copy a subtree into itself or over its own parent. That would change the source, so a
/// second run could not resume the first.
async fn check_apart(
    (source, from): (&mut Client, &str),
    (target, to): (&mut Client, &str),
    may_be_two_ensembles: bool,
) -> Result<()> {
    let from = source.full_path(from);
    let to = target.full_path(to);
    let overlaps = suffix(&from, &to).or(suffix(&to, &from)).is_some();
    let is_into_itself = match (overlaps, may_be_two_ensembles) {
        (false, _) => false,
        (true, false) => true,
        // The two connect strings lead to the same znode if it has the same stat. Copying onto the
        // same path is harmless then, and is common between ensembles that share a past.
        (true, true) => {
            let request = Op::exists(&from, false);
            let stat = source.call(&request).await?;
            from != to && stat.is_ok() && stat == target.call(&request).await?
        }
    };
    ensure!(
        !is_into_itself,
        Reason::Refused.with(format_args!("nothing was copied, because {from} and {to} overlap"))
    );
    Ok(())
}

async fn write_image(
    client: &mut Client,
    image: &Image,
    to: &str,
    options: &WriteOptions,
    is_json: bool,
) -> Result<ExitCode> {
    let plan = plan::compare(client, image, client.full_path(to), options).await?;
    let report = Report::new(&plan, &client.servers.chroot);

    let prepared = Loader::prepare(client, &plan).await.inspect(|_| report.warn());
    if options.dry_run {
        let code = report.print(is_json);
        return prepared.map(|_| code).context("nothing would be written");
    }
    prepared.context("nothing was written")?.run().await?;
    Ok(report.print(is_json))
}
