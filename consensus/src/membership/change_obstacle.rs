//! Explains why the server lines have no effect, in the leader's log and in `corral status`.

use proto::MemberId;

/// Why the leader does not make the change that some server lines request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeObstacle {
    /// The voters' files list different members, as this text says.
    #[error("the server lines differ: {0}")]
    FilesDiffer(String),
    /// A majority of the files lists a single voter.
    #[error("the server lines list only one voter, but an ensemble keeps at least two")]
    TooFewVoters,
    /// These members would get a vote.
    #[error("the new voters {0:?} are not in sync")]
    NewVotersNotInSync(Vec<MemberId>),
    /// These members would keep their vote, and the others are not a majority.
    #[error("the voters {0:?} are not in sync, and would be needed for the quorum")]
    VotersNotInSync(Vec<MemberId>),
    /// A voter's file lists these members, but the log overrules the files.
    #[error(
        "one voter's file has the members {0}, but after a reconfig the files no longer change the members"
    )]
    Reconfigured(String),
    /// An observer at this address asks to be added with the id of another machine.
    #[error("the observer at {1} has the id {0}, which belongs to another address")]
    IdTaken(MemberId, String),
}

impl ChangeObstacle {
    /// What to do with a member that the ensemble waits for, but has never given a vote.
    pub const START_NEW_MEMBER: &str = "Start each new member with empty directories, or remove its server line and reload. Never start it \
         with old data from before a forced new ensemble, because the old ensemble would take over. If it is \
         running, check the address in its server line.";

    /// What the operator can do, in complete sentences.
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::FilesDiffer(_) => {
                "Give all members that stay the same server lines, and reload them. They must be a majority of \
                 the current voters, so start those that are down, and remove many voters in several steps."
            }
            Self::TooFewVoters => "Put the server line of a second voter back, and reload.",
            Self::NewVotersNotInSync(_) => Self::START_NEW_MEMBER,
            Self::VotersNotInSync(_) => "Keep the other voters running, and start these with their own data.",
            Self::Reconfigured(_) => {
                "Change members with `corral member add LINE` and `corral member remove ID`. Copy the lines of \
                 `corral member list` to every `zoo.cfg`, and reload."
            }
            Self::IdTaken(..) => "Stop that observer, and give it an unused id and empty directories.",
        }
    }
}
