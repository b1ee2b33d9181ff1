//! Lets a `closeSession` wait for its turn while many large sessions end.
//!
//! When the instances of a service stop together, thousands of short requests remove millions of
//! watches. If all entered the log at once, the next write of any other client would wait for them.
use std::pin::Pin;

use tokio::sync::{AcquireError, OwnedSemaphorePermit};

use super::Connection;

/// Watches and ephemeral znodes that cost about as much as an ordinary write, and so need no turn.
const ITEMS_WITHOUT_TURN_MAX: usize = 16;

/// The turn of a session to end.
#[derive(Default)]
pub(super) enum EndTurn {
    /// It has not asked for one, or is done.
    #[default]
    None,
    Waiting(Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>),
    /// Its end is in flight.
    Taken {
        _permit: Option<OwnedSemaphorePermit>,
    },
}

impl EndTurn {
    /// Returns whether the `closeSession` waits.
    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    /// Returns when a waiting session has got its turn. The caller must propose its end at once,
    /// because other sessions wait for that. Waits for ever in the other states.
    pub(super) async fn granted(&mut self) {
        let Self::Waiting(acquire) = self else { return std::future::pending().await };
        *self = Self::Taken { _permit: acquire.await.ok() };
    }
}

impl Connection<'_> {
    /// Returns whether the next request is a `closeSession` that must wait for its turn.
    pub(super) fn waits_for_end_turn(&mut self) -> bool {
        if self.pipeline.closes_next() && matches!(self.end_turn, EndTurn::None) {
            let items = self.context.consensus.read(|machine| machine.items_of_session(self.client.session));
            if items > ITEMS_WITHOUT_TURN_MAX {
                let (permits, count) =
                    (self.context.ending_permits.clone(), u32::try_from(items).unwrap_or(0));
                self.end_turn = EndTurn::Waiting(Box::pin(permits.acquire_many_owned(count)));
            }
        }
        self.end_turn.is_waiting()
    }
}
