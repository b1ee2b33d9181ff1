//! Parses four-letter words and chooses their answers.
//!
//! A four-letter word is a command, such as `ruok`, that is sent to the client port in place of the
//! first frame. `serve` handles the connection, and `text` formats the answers.

mod serve;
pub(super) mod text;

use consensus::SyncScope;
use node_config::Whitelist;
use node_core::serving::Serving;
pub(crate) use serve::FourLetterWords;

use super::ServerIdentity;
use super::action::OperatorAction;
use super::report::{NOT_SERVING, Report};
use super::watch_listing::WatchFormat;

/// A four-letter word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FourLetterWord {
    /// Prints the identity by which this member's AdminServer can be recognised. ZooKeeper has no
    /// such word.
    Adid,
    /// Prints the port of the AdminServer. ZooKeeper has no such word.
    Admn,
    /// Prints the configuration.
    Conf,
    /// Lists connections with their statistics.
    Cons,
    /// Resets the statistics of each connection.
    Crst,
    /// Prints the size of the state and the log on disk.
    Dirs,
    /// Lists sessions, ephemeral znodes and connections.
    Dump,
    /// Prints data about the process and its host.
    Envi,
    /// Prints the trace mask.
    Gtmk,
    /// Lists recent state digests. Corral keeps none, so the answer is empty.
    Hash,
    /// Tells whether the member accepts writes.
    Isro,
    /// Tells whether members are in sync. ZooKeeper has no such words.
    InSync(SyncScope),
    /// Prints all metrics.
    Mntr,
    /// Answers `imok` if the process is running.
    Ruok,
    /// Resets the statistics of the server.
    Srst,
    /// Prints version, statistics and mode.
    Srvr,
    /// Like `srvr`, but also lists all connections.
    Stat,
    /// Sets the trace mask to the eight bytes after the word.
    Stmk,
    /// Lists watches in one of three forms.
    Watching(WatchFormat),
}

/// All words with their names.
pub(super) const WORDS: [(FourLetterWord, &str); 24] = [
    (FourLetterWord::Adid, "adid"),
    (FourLetterWord::Admn, "admn"),
    (FourLetterWord::Conf, "conf"),
    (FourLetterWord::Cons, "cons"),
    (FourLetterWord::Crst, "crst"),
    (FourLetterWord::Dirs, "dirs"),
    (FourLetterWord::Dump, "dump"),
    (FourLetterWord::Envi, "envi"),
    (FourLetterWord::Gtmk, "gtmk"),
    (FourLetterWord::Hash, "hash"),
    (FourLetterWord::InSync(SyncScope::AllVoters), "iall"),
    (FourLetterWord::InSync(SyncScope::Differences), "idif"),
    (FourLetterWord::InSync(SyncScope::Own), "iown"),
    (FourLetterWord::Isro, "isro"),
    (FourLetterWord::InSync(SyncScope::Running), "isyn"),
    (FourLetterWord::Mntr, "mntr"),
    (FourLetterWord::Ruok, "ruok"),
    (FourLetterWord::Srst, "srst"),
    (FourLetterWord::Srvr, "srvr"),
    (FourLetterWord::Stat, "stat"),
    (FourLetterWord::Stmk, "stmk"),
    (FourLetterWord::Watching(WatchFormat::BySession), "wchc"),
    (FourLetterWord::Watching(WatchFormat::ByPath), "wchp"),
    (FourLetterWord::Watching(WatchFormat::Summary), "wchs"),
];

/// The answer to a four-letter word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WordAnswer {
    /// A complete text.
    Text(String),
    /// A text to send after performing the action.
    Action(OperatorAction, &'static str),
    /// The new trace mask, after reading it from the connection.
    TraceMask,
    /// A list of watches, which the caller must collect.
    Watching(WatchFormat),
    /// A list of sessions, ephemeral znodes and connections, which the caller must collect.
    Dump,
    /// Whether the members are in sync, which the caller must check.
    InSync(SyncScope),
}

impl FourLetterWord {
    /// Parses the first four bytes of a connection. If they are not a word, they are the length of
    /// a frame.
    pub(crate) fn from_bytes(bytes: [u8; 4]) -> Option<Self> {
        WORDS.into_iter().find(|(_, name)| name.as_bytes() == bytes).map(|(word, _)| word)
    }

    /// The name of the word.
    pub(crate) fn name(self) -> &'static str {
        WORDS.into_iter().find(|(word, _)| *word == self).map_or("", |(_, name)| name)
    }
}

/// Returns the answer if it does not depend on the member's state. Any client can send words
/// without authentication, so this must be cheap.
pub(crate) fn answer_at_once(word: FourLetterWord, allowed: &Whitelist) -> Option<String> {
    let name = word.name();
    if !allowed.allows(name) {
        return Some(format!("{name} is not executed because it is not in the whitelist.\n"));
    }

    (word == FourLetterWord::Ruok).then(|| "imok".to_owned())
}

/// The answer to a word that [`answer_at_once`] does not answer. The connection is closed
/// afterwards.
pub(crate) fn answer_word(word: FourLetterWord, report: &Report<'_>) -> WordAnswer {
    WordAnswer::Text(match (word, report.serving) {
        (FourLetterWord::Adid, _) => format!("{}\n", ServerIdentity::of(report.config, &report.status)),
        (FourLetterWord::Admn, _) => {
            let security = &report.config.admin_security;
            let scheme =
                if security.requires_tls || security.requires_certificate { "https" } else { "http" };
            let admin = report.config.admin.as_ref();
            admin.map_or("off\n".to_owned(), |admin| format!("{scheme} {}\n", admin.listen.port))
        }
        (FourLetterWord::Envi, _) => text::envi(report),
        (FourLetterWord::Gtmk, _) => report.trace_mask.to_string(),
        (FourLetterWord::Stmk, _) => return WordAnswer::TraceMask,
        (FourLetterWord::InSync(scope), _) => return WordAnswer::InSync(scope),
        (FourLetterWord::Isro, Serving::No) => "null".to_owned(),
        (FourLetterWord::Isro, Serving::ReadOnly) => "ro".to_owned(),
        (FourLetterWord::Isro, Serving::ReadWrite) => "rw".to_owned(),
        (FourLetterWord::Hash, Serving::No) => NOT_SERVING.to_owned(),
        (_, Serving::No) => format!("{NOT_SERVING}\n"),
        (FourLetterWord::Watching(format), _) => return WordAnswer::Watching(format),
        (FourLetterWord::Dump, _) => return WordAnswer::Dump,
        (FourLetterWord::Crst, _) => {
            return WordAnswer::Action(OperatorAction::ResetConnections, "Connection stats reset.\n");
        }
        (FourLetterWord::Srst, _) => {
            return WordAnswer::Action(OperatorAction::ResetStats, "Server stats reset.\n");
        }
        (FourLetterWord::Hash | FourLetterWord::Ruok, _) => String::new(),
        (FourLetterWord::Conf, _) => text::conf(report),
        (FourLetterWord::Cons, _) => text::cons(report),
        (FourLetterWord::Dirs, _) => text::dirs(report),
        (FourLetterWord::Mntr, _) => text::mntr(report),
        (FourLetterWord::Srvr, _) => text::srvr(report),
        (FourLetterWord::Stat, _) => text::stat(report),
    })
}

#[cfg(test)]
mod tests;
