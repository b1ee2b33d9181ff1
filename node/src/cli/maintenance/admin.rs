//! Chooses the AdminServer for a maintenance command, sends the command, and prints its result.
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use hyper::Response;
use hyper::body::Incoming;
use node_remote::text::{visible_json, visible_lines};
use node_server::admin::RefusalReason;
use serde_json::Value;
use tokio::time::timeout;

use crate::cli::admin_client::{LOGIN_ADVICE, ask, authorization, get, post, read_json};
use crate::cli::admin_discovery::first_admin_server;
use crate::cli::async_runtime::small_runtime;
use crate::cli::output::{EXIT_FAILURE, EXIT_USAGE, print, print_failure};
use crate::cli::reason::Reason;
use crate::cli::servers::check_not_empty;

/// How long to wait for an answer: longer than all of the member's own timeouts combined.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(20);

/// How long to wait for a member to confirm that it is serving.
const PROBE_WAIT: Duration = Duration::from_secs(5);

/// Whom to ask, and in which form to print the result.
#[derive(Debug, Args)]
pub(super) struct AdminOptions {
    /// Connect string, or AdminServers [default: $CORRAL_SERVER, or this host's member]
    #[arg(short, long, value_name = "HOST:PORT,…")]
    server: Option<String>,

    /// Such as `digest:super:password` [default: $CORRAL_AUTH]
    #[arg(long, value_name = "CREDENTIALS")]
    auth: Option<String>,

    /// Path of the AdminServer's commands
    #[arg(long, value_name = "PATH", default_value = "/commands")]
    url: String,

    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// The AdminServer of a serving member. An admin command is sent only to this member and never
/// retried elsewhere, because it may have been executed even if its answer is lost.
pub(super) struct Admin<'a> {
    options: &'a AdminOptions,
    pub(super) address: String,
    pub(super) authorization: String,
}

impl AdminOptions {
    /// Runs a command against the first serving member, and prints any error.
    pub(super) fn run(&self, command: impl AsyncFnOnce(&Admin<'_>) -> Result<ExitCode>) -> ExitCode {
        small_runtime().block_on(async { command(&self.find_admin().await?).await }).unwrap_or_else(|error| {
            print_failure(&error);
            ExitCode::from(if Reason::of(&error) == Reason::Usage { EXIT_USAGE } else { EXIT_FAILURE })
        })
    }

    /// Prints a result in the requested format.
    pub(super) fn print(&self, json: &Value, text: &str) {
        print(if self.json { visible_json(&json.to_string()) } else { visible_lines(text) });
    }

    async fn find_admin(&self) -> Result<Admin<'_>> {
        check_not_empty(self.server.as_deref())?;
        let authorization = authorization(self.auth.as_deref(), self.server.as_deref())?;
        let path = format!("{}/ruok", self.url);

        let address = first_admin_server(self.server.as_deref(), async |address| {
            let probe = async {
                // `ruok` is not enough: a member that has just been partitioned still claims to be
                // serving.
                let answer =
                    ask(address, "/api/v1/explain/elections?limit=1", &authorization, "text/plain").await?;
                ensure!(!answer.headers().contains_key("corral-old-state"), "it has no leader, or is behind");
                read_json(get(address, &path, &authorization).await?).await
            };
            timeout(PROBE_WAIT, probe).await.context("timed out")??;
            Ok(address.to_owned())
        });
        Ok(Admin { options: self, address: address.await?, authorization })
    }
}

impl Admin<'_> {
    /// Searches again for a serving member.
    pub(super) async fn find_again(&self) -> Result<Self> {
        self.options.find_admin().await
    }

    /// Sends a read-only command. `command` includes its query string.
    pub(super) async fn ask(&self, command: &str) -> Result<Value> {
        let path = format!("{}/{command}", self.options.url);
        let response = timeout(ANSWER_WAIT, get(&self.address, &path, &self.authorization)).await;
        read_answer(response.context("timed out").flatten().context(self.address.clone())?).await
    }

    /// Sends a command that needs an administrator. `command` includes its query string.
    pub(super) async fn execute(&self, command: &str) -> Result<Value> {
        let path = format!("{}/{command}", self.options.url);
        let response = timeout(ANSWER_WAIT, post(&self.address, &path, &self.authorization)).await;
        let unknown = || format!("it is unknown whether {} has executed the command", self.address);
        read_answer(response.context("timed out").flatten().with_context(unknown)?).await
    }
}

/// Reads the JSON of a response, or returns its error with advice.
pub(super) async fn read_answer(response: Response<Incoming>) -> Result<Value> {
    let status = response.status().as_u16();
    let headers = response.headers().clone();
    let error = match timeout(ANSWER_WAIT, read_json(response)).await.context("timed out")? {
        Ok(answer) => return Ok(answer),
        Err(error) => error,
    };

    let text = error.to_string();
    if status == 400 {
        return Err(Reason::Usage.with(text).into());
    }
    Err(match RefusalReason::of_response(status, &headers, &text) {
        RefusalReason::LoginNeeded => {
            Reason::NoAuth.with(format_args!("{}. {LOGIN_ADVICE}.", text.trim_end_matches('.'))).into()
        }
        RefusalReason::UnknownCommand => anyhow!("this server is ZooKeeper: choose another with --server"),
        RefusalReason::NotServing | RefusalReason::Other => error,
    })
}
