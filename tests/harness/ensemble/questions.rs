//! Queries a member as an operator does: at the AdminServer, or with `corral explain` and the like.

use serde_json::Value;

use super::Ensemble;
use crate::{http, output_text, run_corral, stalls, wait};

impl Ensemble {
    /// The body of a page of the member's `AdminServer`.
    ///
    /// # Panics
    /// If the status is not 200.
    #[track_caller]
    pub fn page(&self, id: usize, path: &str) -> String {
        let server = self.admin_address(id).expect("the member has an AdminServer");
        let (status, body) = http::call(server, &format!("GET {path}"), &[], "");
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// The token with which a caller of the running member's `AdminServer` is an administrator.
    ///
    /// # Panics
    /// If the member has written none.
    pub fn admin_token(&self, id: usize) -> String {
        let file = self.directory(id).join("data/state/admin-token");
        std::fs::read_to_string(file).expect("the member has a token").trim_end().to_owned()
    }

    /// The request header with [`Self::admin_token`].
    pub fn token_header(&self, id: usize) -> String {
        format!("Corral-Token: {}", self.admin_token(id))
    }

    /// Runs a command with `--json` against one member, which it finds by its client address.
    ///
    /// The command waits 2 s for the member, and the member 1 s for its peers. A stall of the whole
    /// machine can exhaust these timeouts, so the command is repeated after a stall.
    ///
    /// # Panics
    /// If the command prints no JSON.
    #[track_caller]
    pub fn ask(&self, id: usize, command: &[&str]) -> Value {
        let address = self.address(id).to_string();
        let arguments = [command, &["--json", "--server", &address]].concat();
        let output = wait::until("the command ran without a stall of the machine", || {
            stalls::unless_stalled(|| run_corral(&arguments))
        });

        serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|_| panic!("{command:?}: {}", output_text(&output)))
    }

    /// Asks until the answer has this verdict, because a member records an event only after it has
    /// replied to the client.
    ///
    /// # Panics
    /// If the verdict does not appear in time.
    #[track_caller]
    pub fn wait_for_verdict(&self, id: usize, command: &[&str], verdict: &str) -> Value {
        let mut last = Value::Null;
        wait::within(wait::TIMEOUT / 4, || {
            last = self.ask(id, command);
            (last["verdict"] == verdict).then_some(())
        });

        assert_eq!(last["verdict"], verdict, "{command:?}: {last:#}");
        last
    }
}
