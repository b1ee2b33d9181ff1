//! Defines the conclusion of an answer: a verdict with its evidence and advice.

use machine::Millis;
use proto::SessionId;

/// A one-sentence verdict, the evidence for it, and what the operator should do.
#[derive(Clone, Debug, PartialEq)]
pub struct Conclusion {
    /// A machine-readable keyword, which is stable across releases.
    pub verdict: &'static str,
    /// The severity of the verdict.
    pub tone: Tone,
    /// The state of the ensemble in a few words. `text` starts with this headline and a colon.
    pub headline: Option<&'static str>,
    /// The verdict in a sentence.
    pub text: String,
    /// The facts that support the verdict.
    pub evidence: Vec<Evidence>,
    /// What the operator can do.
    pub advice: Vec<String>,
}

/// The severity of a verdict or a state. The console shows it as a colour next to the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    /// All is well.
    Good,
    /// Neither good nor bad.
    Neutral,
    /// Needs attention.
    Warning,
    /// Something is wrong.
    Bad,
}

/// One fact that supports a conclusion.
#[derive(Clone, Debug, PartialEq)]
pub struct Evidence {
    /// When it happened, if that is known.
    pub time: Option<Millis>,
    /// Whether the fact was inferred from other facts, rather than recorded by a member.
    pub(crate) is_inferred: bool,
    /// The fact in a sentence.
    pub text: String,
    /// The session that the text mentions, if any.
    pub session: Option<SessionId>,
}

impl Conclusion {
    /// A conclusion without evidence and advice.
    pub fn new(verdict: &'static str, tone: Tone, text: impl Into<String>) -> Self {
        Self { verdict, tone, headline: None, text: text.into(), evidence: Vec::new(), advice: Vec::new() }
    }

    /// The conclusion when the records are not sufficient for a verdict.
    pub(crate) fn unknown(reason: impl std::fmt::Display) -> Self {
        Self::new("unknown", Tone::Neutral, format!("Unknown: {reason}."))
    }

    /// The conclusion when the question is about the present, but this member's state may be stale.
    pub(crate) fn old_state() -> Self {
        Self::unknown("the queried member has no current data").advise(
            "Ask a healthy member, or list all in a command's `--server`. `corral status` shows their health.",
        )
    }

    /// Adds a piece of advice.
    #[must_use]
    pub(crate) fn advise(mut self, advice: impl Into<String>) -> Self {
        self.advice.push(advice.into());
        self
    }

    /// Adds evidence, and sorts all evidence by time. Evidence without a time comes last.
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

    /// Links the evidence to a session.
    #[must_use]
    pub(crate) fn about(self, session: impl Into<Option<SessionId>>) -> Self {
        Self { session: session.into(), ..self }
    }

    /// `recorded` or `inferred`.
    pub const fn source(&self) -> &'static str {
        if self.is_inferred { "inferred" } else { "recorded" }
    }
}
