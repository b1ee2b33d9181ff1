//! Parses the query string of a command.
//!
//! Maintenance commands parse their own parameters.
use super::backup::BackupStep;

/// The parameters in the URL of a command.
pub(super) struct CommandQuery<'a> {
    pub(super) streaming: Option<&'a str>,
    pub(super) stale: Option<&'a str>,
    pub(super) trace_mask: Option<&'a str>,
    /// The parameter `saved`.
    pub(super) backup_step: BackupStep,
}

impl<'a> CommandQuery<'a> {
    /// Does no percent-decoding, because all values are numbers or plain words.
    pub(super) fn parse(query: &'a str) -> Self {
        let parameter =
            |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));

        Self {
            streaming: parameter("streaming"),
            stale: parameter("stale"),
            trace_mask: parameter("traceMask"),
            backup_step: match parameter("saved") {
                Some("later") => BackupStep::DownloadThenConfirm,
                Some("true") => BackupStep::Confirm,
                _ => BackupStep::Download,
            },
        }
    }
}
