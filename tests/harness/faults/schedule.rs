//! Injects one fault after another for a given time.

use std::time::{Duration, Instant};

use fastrand::Rng;

use super::inject::{choose_member, inject};
use super::kind::FaultKind;
use crate::Ensemble;

/// A fault that was injected.
#[derive(Clone, Debug)]
pub struct InjectedFault {
    /// Its kind.
    pub kind: FaultKind,
    /// The affected member, or the first one of several.
    pub member: usize,
    /// The affected members and the duration.
    pub description: String,
    /// When it began, since the start of the schedule.
    pub started_at: Duration,
    /// Time from its beginning until all members served clients again.
    pub recovery_time: Duration,
}

/// Injects faults for `time` and leaves all members serving clients. The seed shuffles the order of
/// the kinds. `on_fault` is called after each fault.
///
/// # Panics
/// If the members do not serve clients in time after a fault was removed.
pub fn inject_faults(
    ensemble: &mut Ensemble,
    kinds: &[FaultKind],
    rng: &mut Rng,
    time: Duration,
    mut on_fault: impl FnMut(&InjectedFault),
) -> Vec<InjectedFault> {
    let began = Instant::now();
    let mut faults = Vec::new();
    let mut remaining = Vec::new();

    while began.elapsed() < time {
        let pause = Duration::from_millis(rng.u64(50..1_500));
        std::thread::sleep(pause.min(time.saturating_sub(began.elapsed())));

        if remaining.is_empty() {
            remaining = kinds.to_vec();
            rng.shuffle(&mut remaining);
        }
        let Some(kind) = remaining.pop() else { continue };

        let mut inject_next = |kind, rng: &mut Rng| {
            let member = choose_member(ensemble, rng);
            let started_at = began.elapsed();
            let description = inject(kind, member, ensemble, rng);
            InjectedFault { kind, member, description, started_at, recovery_time: Duration::ZERO }
        };
        let mut injected = vec![inject_next(kind, rng)];
        // Sometimes a member is killed before the ensemble has recovered from the previous fault.
        if rng.u8(..5) == 0 && !matches!(kind, FaultKind::RollingRestart | FaultKind::KillAll) {
            injected.push(inject_next(FaultKind::Kill, rng));
        }

        ensemble.wait_until_serving();
        for mut fault in injected {
            fault.recovery_time = began.elapsed().saturating_sub(fault.started_at);
            on_fault(&fault);
            faults.push(fault);
        }
    }
    faults
}
