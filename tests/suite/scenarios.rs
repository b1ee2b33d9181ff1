//! Runs the simulated [scenarios](Scenario) of `consensus`.

use std::process::ExitCode;

use consensus::simulation::Scenario;
use libtest_mimic::{Arguments, Trial};

fn main() -> ExitCode {
    let trials = Scenario::all().into_iter().map(|scenario| {
        Trial::test(scenario.name(), move || {
            (scenario.run)();
            Ok(())
        })
    });
    libtest_mimic::run(&Arguments::from_args(), trials.collect()).exit_code()
}
