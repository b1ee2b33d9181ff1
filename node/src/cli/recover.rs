//! Repairs a member with damaged data, or forces a new ensemble from the last surviving member.
//!
//! A repair renames the member's directories (it *moves them aside*), so that the member receives
//! the data from its peers at its next start. The *survivor* is the member whose data is kept when
//! a majority is lost for good. [`offline`] does the work, and this file prints the results.
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use proto::{ClusterId, MemberId};
use storage::offline::{self, NewEnsemble, Recovered, Survivor};

use super::container::advice;
use super::load_config::load_config;
use super::output::{EXIT_FAILURE, EXIT_USAGE, print, print_error};

/// Options of `corral recover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Stop the member first. Damaged data is moved aside, never deleted.

Damaged member: run `corral recover ZOO_CFG` and start the member again. It receives all
data from the other members, and does not vote until then. A standalone server has no
other members: restore a backup instead.

Majority lost for good: run `corral recover --force-new-ensemble ZOO_CFG` on the member
with the newest data. It prints what would be lost, and changes nothing without
--accept-data-loss.

Without ZOO_CFG the configuration is found as by `corral serve`.")]
pub(super) struct RecoverOptions {
    /// Configuration file of the member [default: see below]
    zoo_cfg: Option<PathBuf>,

    /// Move the data aside even if no damage is found
    #[arg(long, conflicts_with = "force_new_ensemble")]
    even_if_well: bool,

    /// Continue with this member only, after a majority was lost for good
    #[arg(long)]
    force_new_ensemble: bool,

    /// Confirm the loss of writes that only the lost members had
    #[arg(long, requires = "force_new_ensemble")]
    accept_data_loss: bool,
}

/// Runs the recovery and prints what was changed.
pub(super) fn run(options: &RecoverOptions) -> ExitCode {
    let config = match load_config(options.zoo_cfg.as_deref()) {
        Ok(loaded) => loaded.config.consensus,
        Err(error) => {
            print_error(error);
            return ExitCode::from(EXIT_USAGE);
        }
    };

    let result = match (options.force_new_ensemble, options.accept_data_loss) {
        (false, _) => offline::recover(&config, options.even_if_well).map(|recovered| {
            print_recovered(config.member, &recovered);
            ExitCode::SUCCESS
        }),
        (true, false) => offline::inspect_survivor(&config).map(|survivor| {
            print_survivor(&survivor);
            print_error("nothing was changed; to continue, add --accept-data-loss");
            ExitCode::from(EXIT_FAILURE)
        }),
        (true, true) => offline::force_new_ensemble(&config, random_cluster_id()).map(|forced| {
            print_survivor(&forced.survivor);
            print_new_ensemble(&forced);
            ExitCode::SUCCESS
        }),
    };

    result.unwrap_or_else(|fault| {
        print_error(fault);
        advice::print_for_failure("state");
        ExitCode::from(EXIT_FAILURE)
    })
}

/// Draws a random cluster id.
pub(super) fn random_cluster_id() -> ClusterId {
    loop {
        if let Some(cluster) = ClusterId::new(rand::random()) {
            return cluster;
        }
    }
}

fn print_recovered(member: MemberId, recovered: &Recovered) {
    let Recovered { damage, old_dirs, cluster } = recovered;
    for finding in damage {
        print(format_args!("found: {finding}"));
    }
    for directory in old_dirs {
        print(format_args!("moved aside: {}", directory.display()));
    }

    match cluster {
        Some(cluster) => {
            print(format_args!("member {member} stays in ensemble {cluster}"));
        }
        None => print(format_args!(
            "the cluster id of member {member} is lost: check the peer addresses in its configuration \
             before the next start"
        )),
    }

    print(format_args!(
        "start the member again: it receives all data from the other members, and does not vote until then. \
         Delete the data that was moved aside when the member serves clients"
    ));
}

fn print_survivor(survivor: &Survivor) {
    let Survivor { member, cluster, voters, last, committed, zxid, znodes, sessions } = survivor;
    let ensemble = cluster.map_or_else(|| "unknown".to_owned(), |cluster| cluster.to_string());
    let voters: Vec<String> = voters.iter().map(ToString::to_string).collect();

    print(format_args!(
        "member {member} belonged to ensemble {ensemble}, with the voters {}",
        voters.join(", ")
    ));
    print(format_args!("its log ends with {last}"));
    match committed {
        Some(committed) => print(format_args!("it knows that entries up to {committed} are committed")),
        None => print("it knows of no committed entry"),
    }
    print(format_args!("its state has {znodes} znodes, and its last zxid is {zxid}"));

    print(
        "POSSIBLE DATA LOSS: writes after that zxid. If the lost members acknowledged any without this \
         member, they",
    );
    print(
        "are gone for good, and this member cannot know of them. All data of this member is kept, \
         including writes",
    );
    print("that were never acknowledged.");
    print(format_args!(
        "ALL SESSIONS END ({sessions}), with their ephemeral znodes and watches: their clients may have \
         seen lost writes."
    ));
}

fn print_new_ensemble(forced: &NewEnsemble) {
    for directory in &forced.old_dirs {
        print(format_args!("moved aside: {}", directory.display()));
    }
    print(format_args!(
        "member {} is the only member of the new ensemble {}",
        forced.survivor.member, forced.cluster
    ));
    print(
        "start this member. If the other members still have their old data, empty their directories or \
         volumes before they start, or they would serve by themselves",
    );
}
