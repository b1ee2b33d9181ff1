//! Compares the state digests of the members.

use std::net::SocketAddr;
use std::process::Command;

use super::Ensemble;
use crate::corral_binary;

/// How often the comparison is tried when not all members answer.
const ATTEMPTS: usize = 5;

/// Exit code of `corral digest` when it could not compare all members.
const INCOMPLETE: i32 = 3;

impl Ensemble {
    /// `AdminServer` address of a member, if the ensemble was [started with
    /// it](crate::EnsembleOptions::with_admin).
    pub fn admin_address(&self, id: usize) -> Option<SocketAddr> {
        self.members[id - 1].admin
    }

    /// Compares the digests of all members at the same log position, with `corral digest`. The
    /// reference observer is included.
    ///
    /// # Errors
    /// If the digests differ, or some members do not answer after several tries. The error is the
    /// output of the command.
    pub fn compare_digests(&self) -> Result<(), String> {
        let servers: Vec<_> = self
            .members
            .iter()
            .filter_map(|member| member.admin)
            .map(|address| address.to_string())
            .collect();

        let mut output_text = "no member has an AdminServer".to_owned();
        for _ in 0..ATTEMPTS {
            let mut command = Command::new(corral_binary().map_err(|error| format!("{error:#}"))?);
            command.args(["digest", "--server", &servers.join(",")]);
            let output = command.output().map_err(|error| format!("run corral digest: {error}"))?;
            if output.status.success() {
                return Ok(());
            }

            output_text = crate::output_text(&output);
            if output.status.code() != Some(INCOMPLETE) {
                break;
            }
        }
        Err(output_text)
    }
}
