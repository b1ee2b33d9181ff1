//! Runs the steps of one benchmark: creates the znodes, applies the load, and cleans up.
//!
//! Most workloads send a mix of requests ([`load`]). The *ladder* repeats such a load with 1, 2, 4
//! and more connections. [`fanout`] measures watch events, and [`sessions`] opens and closes
//! sessions.

use std::io;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use indicatif::ProgressBar;

use crate::client::ClientSettings;
use crate::load::{self, LoadParameters};
use crate::measurements::Measurements;
use crate::options::{BenchOptions, Workload};
use crate::progress::{Progress, bar};
use crate::servers::Servers;
use crate::table::{self, Row};
use crate::znodes::{self, Znodes};
use crate::{fanout, sessions};

/// A load whose znodes exist. They stay unless it is [cleaned up](Self::clean_up).
pub struct Benchmark<'a> {
    options: &'a BenchOptions,
    servers: &'a Servers,
    settings: ClientSettings,
    /// Paths that the clients have created and not deleted.
    left_paths: Vec<String>,
}

/// What a load has measured.
#[derive(Debug)]
pub struct Outcome {
    /// One row for each type of request, followed by one for all if there are several.
    pub rows: Vec<Row>,
    pub(crate) measurements: Measurements,
}

impl<'a> Benchmark<'a> {
    /// Creates the znodes that the workload needs.
    ///
    /// # Errors
    /// If the options contradict each other, or the first server does not create the znodes.
    pub fn prepare(options: &'a BenchOptions, servers: &'a Servers) -> Result<Self> {
        let supports_rate =
            !matches!(options.workload, Workload::Fanout | Workload::Sessions | Workload::Idle);
        ensure!(
            options.rate.is_none() || supports_rate,
            "`--rate` needs a workload that consists of requests, not fanout, sessions or idle"
        );

        let settings = ClientSettings {
            znodes: Znodes::new(options.znodes),
            mix: options.mix(),
            data: znodes::data(options.size),
            seed: options.seed,
        };
        let benchmark = Self { options, servers, settings, left_paths: Vec::new() };

        if let Some(root) = benchmark.root() {
            let ClientSettings { znodes, data, .. } = &benchmark.settings;
            znodes
                .create_all(servers, options.connections(), data, &bar("create"))
                .with_context(|| format!("create the znodes below {root}"))?;
        }
        Ok(benchmark)
    }

    /// Returns the path of the znode with this number.
    pub fn znode(&self, number: u32) -> String {
        self.settings.znodes.znode(number)
    }

    /// Returns the root of the znodes, if the workload has any.
    pub(crate) fn root(&self) -> Option<&str> {
        let has_znodes = !matches!(self.options.workload, Workload::Sessions | Workload::Idle);
        has_znodes.then(|| self.settings.znodes.root())
    }

    /// Runs the load. When its sessions are open, `on_start` learns when the warm-up will end.
    ///
    /// # Errors
    /// If a session cannot be opened. `fanout` and `sessions` also fail if a connection breaks.
    pub fn measure(&mut self, on_start: impl Fn(Instant) + Sync) -> Result<Outcome> {
        let Self { options, servers, .. } = *self;
        if options.workload == Workload::Ladder {
            return self.measure_ladder(&on_start);
        }

        let measurements = Progress::show(options, &on_start, |progress| match options.workload {
            Workload::Fanout => {
                fanout::run(servers, options, &self.settings, progress).context("measure watch events")
            }
            Workload::Sessions => {
                sessions::run(servers, options, progress).context("open and close sessions")
            }
            _ => self.run_load(options.connections(), progress).context("run the load"),
        })?;
        Ok(Outcome { rows: table::rows(&measurements, options.connections(), options.seconds), measurements })
    }

    /// Deletes the znodes.
    ///
    /// # Errors
    /// If no server deletes them.
    pub fn clean_up(&self) -> io::Result<()> {
        if self.root().is_none() {
            return Ok(());
        }
        let clients = self.options.connections();
        self.settings.znodes.delete_all(self.servers, &self.left_paths, clients, &bar("delete"))
    }

    fn run_load(&mut self, connections: u32, progress: &Progress) -> io::Result<Measurements> {
        let parameters = LoadParameters::of(self.options, connections);
        let result = load::run(self.servers, parameters, &self.settings, progress)?;
        self.left_paths = result.left_paths;
        Ok(result.measurements)
    }

    /// Runs the load once for each step of the ladder. The result has the rows and the errors of
    /// all steps, and the other measurements of the last one.
    fn measure_ladder(&mut self, on_start: &(dyn Fn(Instant) + Sync)) -> Result<Outcome> {
        let mut rows = Vec::new();
        let mut last = None::<Measurements>;
        for clients in ladder_steps(self.options.connections()) {
            let mut measurements =
                Progress::show(self.options, on_start, |progress| self.run_load(clients, progress))
                    .with_context(|| format!("measure with {clients} clients"))?;
            rows.extend(table::rows(&measurements, clients, self.options.seconds));

            // The clients of the next step use the same names.
            znodes::delete(self.servers, self.left_paths.drain(..), &ProgressBar::hidden())
                .with_context(|| format!("delete the znodes of {clients} clients"))?;
            if let Some(before) = &last {
                measurements.add_errors(before);
            }
            last = Some(measurements);
        }

        Ok(Outcome { rows, measurements: last.context("the number of connections is 0")? })
    }
}

impl Outcome {
    /// Returns the row of this type of request, such as `get`.
    pub fn of_kind(&self, kind: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.kind == kind)
    }

    /// Describes the requests that have failed, with a line for each cause.
    pub fn errors(&self) -> Vec<String> {
        let Measurements { errors_by_code, broken_connections, unanswered, .. } = &self.measurements;
        let mut lines = Vec::from_iter(
            errors_by_code.iter().map(|(code, count)| format!("error code {code}: {count} replies")),
        );
        if *broken_connections > 0 || *unanswered > 0 {
            lines.push(format!(
                "failed connections: {broken_connections}; requests without a reply: {unanswered}"
            ));
        }
        lines
    }
}

/// Returns 1, 2, 4 … and finally `max`.
fn ladder_steps(max: u32) -> impl Iterator<Item = u32> {
    let below = std::iter::successors(Some(1_u32), |step| step.checked_mul(2));
    below.take_while(move |step| *step < max).chain([max])
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use clap::{Args as _, Command, FromArgMatches as _};
    use proto::OpCode;

    use super::*;
    use crate::group::ClientGroup;

    /// Accepts every request of a session. Like ClickHouse Keeper, it does not reply to
    /// `closeSession`.
    fn serve_like_keeper(mut socket: TcpStream) -> io::Result<()> {
        let read_frame = |socket: &mut TcpStream| {
            let mut length = [0; 4];
            socket.read_exact(&mut length)?;
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            socket.read_exact(&mut frame).map(|()| frame)
        };

        // Keeper's response lacks the read-only flag: length, version, timeout, session, password.
        read_frame(&mut socket)?;
        socket.write_all(&[36, 0, 30_000, 0, 1, 16, 0, 0, 0, 0].map(u32::to_be_bytes).concat())?;
        loop {
            let request = read_frame(&mut socket)?;
            if request[4..8] == OpCode::CloseSession.to_wire().to_be_bytes() {
                return Ok(());
            }
            socket.write_all(&[&16_u32.to_be_bytes(), &request[..4], &[0; 12]].concat())?;
        }
    }

    #[test]
    fn server_may_close_the_connection_instead_of_confirming_the_end_of_a_session() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let servers = Servers::resolve([listener.local_addr().unwrap().to_string()]).unwrap();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                std::thread::spawn(|| serve_like_keeper(socket));
            }
        });

        for workload in ["read", "sessions"] {
            let arguments = ["bench", workload, "-c", "1", "-t", "0.1", "-w", "0", "--znodes", "1"];
            let matches = BenchOptions::augment_args(Command::new("bench")).get_matches_from(arguments);
            let options = BenchOptions::from_arg_matches(&matches).unwrap();

            let mut benchmark = Benchmark::prepare(&options, &servers).unwrap();
            assert_eq!(benchmark.measure(|_| {}).unwrap().errors(), [""; 0], "{workload}");
            benchmark.clean_up().unwrap();
        }
        ClientGroup::open(&servers, 2, 1).unwrap().close().unwrap();
    }

    #[test]
    fn ladder_ends_at_the_given_number() {
        assert_eq!(ladder_steps(1).collect::<Vec<_>>(), [1]);
        assert_eq!(ladder_steps(8).collect::<Vec<_>>(), [1, 2, 4, 8]);
        assert_eq!(ladder_steps(1_000).last(), Some(1_000));
    }
}
