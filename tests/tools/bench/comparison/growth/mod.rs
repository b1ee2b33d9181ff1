//! Measures how CPU time and memory grow when one dimension of the load grows tenfold.
//!
//! A cost that is quadratic hides at the sizes of the other rows. Here it shows as a factor of up
//! to 100 between two sizes, where a linear cost has 10 and a fixed cost has less.
//!
//! Each size gets new members, because a process keeps memory that an earlier load has freed. A new
//! JVM is slow, so ZooKeeper then repeats the larger size as a warm-up. Its times come from one
//! more run of each size on the warm members.
//!
//! `dimensions` lists the sizes, `session_loads` and `znode_loads` have the loads, `trial` measures
//! one of them, and `section` writes the table.

mod dimensions;
mod section;
mod session_loads;
mod trial;
mod znode_loads;

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::Result;
use harness::Ensemble;

pub(crate) use dimensions::{DIMENSIONS, Dimension};
pub(crate) use section::section;
use trial::{Trial, TrialUsage};

use crate::environment::Environment;
use crate::results::Side;
use crate::{conntrack, ensemble};

/// The name that selects all dimensions.
pub(crate) const GROUP: &str = "growth";

/// The results of all dimensions.
#[derive(Debug)]
pub(crate) struct GrowthResults {
    about: Environment,
    /// What each server used at the smaller and at the larger size.
    dimensions: Vec<(&'static Dimension, BTreeMap<Side, [TrialUsage; 2]>)>,
    /// Measurements that failed, with the errors.
    pub(crate) failures: Vec<String>,
}

/// Measures each dimension once.
pub(crate) fn measure(
    dimensions: &[&'static Dimension],
    sides: &[Side],
    about: Environment,
) -> GrowthResults {
    let mut results = GrowthResults { about, dimensions: Vec::new(), failures: Vec::new() };
    for dimension in dimensions {
        let mut used = BTreeMap::new();
        for side in sides {
            let name = format!("{} with {}", dimension.id, side.name());
            match measure_sizes(dimension, *side, &mut results.about) {
                Ok(usage) => {
                    println!("{name}: {}", section::format_usage(usage));
                    used.insert(*side, usage);
                }
                Err(error) => {
                    println!("failed: {name}: {error:#}");
                    results.failures.push(format!("{name}: {error:#}"));
                }
            }
        }
        results.dimensions.push((dimension, used));
    }
    results
}

fn measure_sizes(dimension: &Dimension, side: Side, about: &mut Environment) -> Result<[TrialUsage; 2]> {
    if !about.small {
        conntrack::wait_for_room();
    }

    let [smaller, larger] = dimension.sizes(about.small);
    let mut trials = 0;
    let mut run = |ensemble: &Ensemble, size| {
        trials += 1;
        Trial::run(ensemble, &format!("/{trials}"), |trial| (dimension.load)(trial, size))
    };

    let first = run(&start(side, about)?, smaller)?;
    let ensemble = start(side, about)?;
    let started = Instant::now();
    let second = run(&ensemble, larger)?;
    if side != Side::ZooKeeper {
        return Ok([first, second]);
    }

    while started.elapsed().as_secs_f64() < about.warmup {
        run(&ensemble, larger)?;
    }

    Ok([
        TrialUsage { memory_bytes: first.memory_bytes, ..run(&ensemble, smaller)? },
        TrialUsage { memory_bytes: second.memory_bytes, ..run(&ensemble, larger)? },
    ])
}

fn start(side: Side, about: &mut Environment) -> Result<Ensemble> {
    let options = ensemble::options_for_clients(side)
        .with_config_line("extendedTypesEnabled=true")
        .with_jvm_flag("-Dznode.container.checkIntervalMs=100")
        // The default lets the leader delete 167 znodes a second.
        .with_jvm_flag("-Dznode.container.maxPerMinute=2000000000")
        // ZooKeeper puts the paths of all ephemerals into the transaction that closes their
        // session, and its followers reject a transaction above this size.
        .with_jvm_flag("-Djute.maxbuffer=16777216");

    let ensemble = Ensemble::start(&options);
    about.record_server(side, &ensemble)?;
    Ok(ensemble)
}
