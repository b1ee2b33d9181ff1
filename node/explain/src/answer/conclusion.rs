//! Defines the verdict of an answer, with its evidence and advice.

use machine::Millis;
use proto::SessionId;

/// One sentence, its evidence, and what to do.
#[derive(Clone, Debug, PartialEq)]
pub struct Conclusion {
    /// A word for scripts, which stays the same in later releases.
    pub verdict: &'static str,
    /// How good the news is.
    pub tone: Tone,
    /// The state of the ensemble in a few words. `text` begins with them, followed by a colon.
    pub headline: Option<&'static str>,
    /// The verdict in a sentence.
    pub text: String,
    /// The facts on which it rests.
    pub evidence: Vec<Evidence>,
    /// What the operator can do.
    pub advice: Vec<String>,
}

/// How good something is. Pages show it as a colour, beside the words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    /// All is well.
    Good,
    /// It is neither good nor bad.
    Neutral,
    /// It needs attention.
    Warning,
    /// Something is wrong.
    Bad,
}

/// One fact that supports a conclusion.
#[derive(Clone, Debug, PartialEq)]
pub struct Evidence {
    /// When it happened, if that is known.
    pub time: Option<Millis>,
    /// Whether it follows from other facts. Otherwise a member has recorded it.
    pub(crate) is_inferred: bool,
    /// The fact in a sentence.
    pub text: String,
    /// A session that the text names.
    pub session: Option<SessionId>,
}

impl Conclusion {
    /// A conclusion without evidence and advice.
    pub fn new(verdict: &'static str, tone: Tone, text: impl Into<String>) -> Self {
        Self { verdict, tone, headline: None, text: text.into(), evidence: Vec::new(), advice: Vec::new() }
    }

    /// The records cannot decide, for this reason.
    pub(crate) fn unknown(reason: impl std::fmt::Display) -> Self {
        Self::new("unknown", Tone::Neutral, format!("Unknown: {reason}."))
    }

    /// The question is about the present, and this member's state may be old.
    pub(crate) fn old_state() -> Self {
        Self::unknown("the queried member has no current data").advise(
            "List all members in `--server`, so that a healthy one can answer. `corral status` shows their health.",
        )
    }

    /// Adds a piece of advice.
    #[must_use]
    pub(crate) fn advise(mut self, advice: impl Into<String>) -> Self {
        self.advice.push(advice.into());
        self
    }

    /// Adds evidence, and orders all of it by time. Evidence without a time comes last.
    #[must_use]
    pub(crate) fn because(mut self, evidence: impl IntoIterator<Item = Evidence>) -> Self {
        self.evidence.extend(evidence);
        self.evidence.sort_by_key(|evidence| evidence.time.unwrap_or(Millis::MAX));
        self
    }
}

impl Evidence {
    /// A fact that a member has recorded, or that is part of the state.
    pub(crate) fn recorded(time: impl Into<Option<Millis>>, text: impl Into<String>) -> Self {
        Self { time: time.into(), is_inferred: false, text: text.into(), session: None }
    }

    /// A fact that follows from others.
    pub(crate) fn inferred(time: impl Into<Option<Millis>>, text: impl Into<String>) -> Self {
        Self { is_inferred: true, ..Self::recorded(time, text) }
    }

    /// Lets the evidence lead to a session.
    #[must_use]
    pub(crate) fn about(self, session: impl Into<Option<SessionId>>) -> Self {
        Self { session: session.into(), ..self }
    }

    /// `recorded` or `inferred`.
    pub const fn source(&self) -> &'static str {
        if self.is_inferred { "inferred" } else { "recorded" }
    }
}
