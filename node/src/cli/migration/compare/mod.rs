//! Compares the trees of two servers through the client protocol.
mod remote_znode;

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Args;
use indicatif::ProgressBar;
use proto::{Code, ZnodePath};
use remote_znode::{RemoteTree, RemoteZnode};

use crate::cli::async_runtime::small_runtime;
use crate::cli::output::{EXIT_FAILURE, print, print_error};
use crate::cli::session::LoginOptions;

/// The exit code if no difference was found, but some znodes could not be read. `corral digest`
/// uses the same code.
const EXIT_INCOMPLETE: u8 = 3;

/// The number of znodes to request in one batch.
const BATCH_ZNODES: usize = 64;

/// Options of `corral compare`.
#[derive(Debug, Args)]
#[command(after_help = "\
Data, ACLs and stats are compared, except for /zookeeper/config and the usage of quotas.
Writes during the comparison show as differences. --auth and --tls apply to both sides.

Exit codes:
  0  the trees are equal
  1  they differ
  3  a server or a znode cannot be read")]
pub(crate) struct CompareOptions {
    /// Connect string of the first ensemble, which may end in a chroot
    first: String,

    /// The same for the second one
    second: String,

    /// Compare only this subtree
    #[arg(long, default_value = "/", value_parser = parse_path)]
    path: ZnodePath,

    /// Leave out zxids, times, versions and owners, for a tree that a client has copied
    #[arg(long)]
    ignore_stats: bool,

    /// Stop after this many znodes that differ
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,

    #[command(flatten)]
    login: LoginOptions,
}

fn parse_path(text: &str) -> Result<ZnodePath, &'static str> {
    ZnodePath::parse(text).or(Err("must be a path such as `/kafka`"))
}

#[derive(Default)]
struct Tally {
    equal: u64,
    different: u64,
    unreadable: u64,
}

/// Prints the first differences and a summary.
pub(crate) fn run(options: &CompareOptions) -> ExitCode {
    let Tally { equal, different, unreadable } = match small_runtime().block_on(compare(options)) {
        Ok(tally) => tally,
        Err(error) => {
            print_error(format_args!("{error:#}"));
            return ExitCode::from(EXIT_INCOMPLETE);
        }
    };

    let rest = if different == options.limit { "; the rest was not compared" } else { "" };
    print(format_args!("{equal} znodes are equal, {different} differ, {unreadable} cannot be read{rest}"));
    match (different, unreadable) {
        (0, 0) => ExitCode::SUCCESS,
        (0, _) => ExitCode::from(EXIT_INCOMPLETE),
        _ => ExitCode::from(EXIT_FAILURE),
    }
}

async fn compare(options: &CompareOptions) -> Result<Tally> {
    let mut first = RemoteTree::connect(&options.first, &options.login).await?;
    let mut second = RemoteTree::connect(&options.second, &options.login).await?;
    let tally = walk(options, &mut first, &mut second).await;
    tokio::join!(first.session.close(), second.session.close());
    tally
}

/// Compares the trees in batches of paths, and descends into the znodes that both servers can read.
async fn walk(options: &CompareOptions, first: &mut RemoteTree, second: &mut RemoteTree) -> Result<Tally> {
    let mut pending = vec![options.path.to_string()];
    let mut tally = Tally::default();
    let spinner = ProgressBar::new_spinner();

    while !pending.is_empty() {
        let paths: Vec<_> = std::iter::from_fn(|| pending.pop()).take(BATCH_ZNODES).collect();
        let in_first = first.read(&paths).await.context("the first server")?;
        let in_second = second.read(&paths).await.context("the second server")?;

        for (path, pair) in paths.iter().zip(in_first.into_iter().zip(in_second)) {
            if let (Ok(one), Ok(other)) = &pair {
                let children = one
                    .children
                    .union(&other.children)
                    .map(|name| format!("{}/{name}", path.trim_end_matches('/')));
                let children: Vec<_> = children.filter(|child| !is_written_by_each_server(child)).collect();
                pending.extend(children.into_iter().rev());
            }
            if let Some(finding) = tally.add(pair, options.ignore_stats) {
                spinner.suspend(|| print(format_args!("{path} {finding}")));
            }
            if tally.different == options.limit {
                return Ok(tally);
            }
        }
        spinner.set_message(format!("{} znodes are equal", tally.equal));
    }
    Ok(tally)
}

impl Tally {
    /// Counts one znode, given each server's version of it. Returns a finding to print, if any.
    fn add(
        &mut self,
        pair: (Result<RemoteZnode, i32>, Result<RemoteZnode, i32>),
        ignores_stats: bool,
    ) -> Option<String> {
        const MISSING: i32 = Code::NoNode as i32;
        let (count, finding) = match pair {
            (Ok(one), Ok(other)) => match &one.differences(&other, ignores_stats)[..] {
                [] => (&mut self.equal, None),
                found => (&mut self.different, Some(format!("differs: {}", found.join("; ")))),
            },
            (Err(MISSING), Err(MISSING)) => (&mut self.unreadable, Some("exists in neither".to_owned())),
            (Err(MISSING), _) => (&mut self.different, Some("exists only in the second".to_owned())),
            (_, Err(MISSING)) => (&mut self.different, Some("exists only in the first".to_owned())),
            (Err(code), _) | (_, Err(code)) => {
                let finding = format!("cannot be read (error {code}): set CORRAL_AUTH to the super user");
                let is_first = self.unreadable == 0;
                (&mut self.unreadable, is_first.then_some(finding))
            }
        };

        *count += 1;
        finding
    }
}

fn is_written_by_each_server(path: &str) -> bool {
    let is_quota_usage = path.starts_with(machine::QUOTAS) && path.ends_with("/zookeeper_stats");
    path == "/zookeeper/config" || is_quota_usage
}
