//! Simulates DNS: names that lead to the wrong machine, and lookups that fail or hang.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

/// The time after which glibc gives up on a name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The time that a slow name server takes.
const SLOW_LOOKUP: Duration = Duration::from_millis(200);

/// How the name service answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Lookups {
    #[default]
    Succeed,
    /// Each lookup succeeds, but later than a member waits for it.
    Slow,
    /// Each lookup fails at once.
    Fail,
    /// Each lookup fails after a long time, as with a dead name server.
    Hang,
}

/// The names of all members. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameService(Arc<Mutex<Records>>);

#[derive(Debug, Default)]
struct Records {
    lookups: Lookups,
    /// The machine that a caller finds under the name of a member, by caller and member. Without an
    /// entry it is the machine with the member's number.
    machines: BTreeMap<(u64, u64), u64>,
}

impl NameService {
    /// Changes what `caller` finds under the name of `member`. Open connections stay as they are.
    pub(crate) fn set_record(&self, caller: u64, member: u64, machine: u64) {
        self.0.lock().machines.insert((caller, member), machine);
    }

    /// The machine that the first machine finds under the name of `member`.
    pub(crate) fn leads_to(&self, member: u64) -> u64 {
        self.0.lock().machines.get(&(1, member)).copied().unwrap_or(member)
    }

    /// Points each name back to the machine with the member's number.
    pub(crate) fn reset_records(&self) {
        self.0.lock().machines.clear();
    }

    pub(crate) fn set_lookups(&self, lookups: Lookups) {
        self.0.lock().lookups = lookups;
    }

    /// The machine that `caller` finds under the name of `member`.
    pub(super) async fn look_up(self, caller: u64, member: u64) -> io::Result<u64> {
        let lookups = self.0.lock().lookups;
        match lookups {
            Lookups::Succeed | Lookups::Slow => {
                if lookups == Lookups::Slow {
                    sleep(SLOW_LOOKUP).await;
                }
                return Ok(self.0.lock().machines.get(&(caller, member)).copied().unwrap_or(member));
            }
            Lookups::Fail => {}
            Lookups::Hang => sleep(LOOKUP_TIMEOUT).await,
        }
        Err(io::Error::other("the name server does not answer"))
    }
}
