//! Schedules what happens in each hour of the simulated month.
//!
//! Workdays have ten busy hours, a bulk job for the caches in the morning, and a write every half
//! second at night. On weekends only the kazoo clients and the caches are active.
//!
//! A backup is taken each night, and the members compare their data every hour on their own.
//! Member 1 never restarts, so nothing hides its growth. Member 2 restarts each Tuesday. Member 3
//! is killed each Thursday, and catches up from a snapshot a day later.
//!
//! When the work of an hour is done, the members' clocks *leap* forward over the rest of it.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use harness::{Ensemble, Op, output_text, run_corral, wait};
use proto::limits::{HISTORY_CHANGES_MAX, PERSIST_DELAY_MAX};

use crate::caches::Caches;
use crate::trends::{Trends, cpu_time};
use crate::workload::{Client, Workload};
use crate::young_ensemble::YoungEnsemble;

const HOUR: Duration = Duration::from_hours(1);

/// Weekdays, as `day % 7`.
const MONDAY: u32 = 0;
const TUESDAY: u32 = 1;
const THURSDAY: u32 = 3;
const FRIDAY: u32 = 4;

/// The clocks leap this far at once, and then the members have a moment for their heartbeats.
const LEAP: Duration = Duration::from_mins(5);
const LEAP_PAUSE: Duration = Duration::from_millis(120);

/// How long a simulated hour lasts on the real clock.
const REAL_HOUR: Duration = Duration::from_secs(10);

/// Writes in a busy hour.
const BUSY_WRITES: usize = 6_000;

/// Writes in a quiet hour with leaps. The night after each Monday has many more: as many as two
/// real hours. More such nights would take too long, because each write waits for its fsync.
const QUIET_WRITES: usize = 20;
const LONG_NIGHT_WRITES: usize = 1_200;

/// Writes of 1 MB that exceed the default of `corral.logMaxMiB`.
const LARGE_WRITES: usize = 1_100;

/// The ensemble and its time.
pub(crate) struct Calendar {
    ensemble: Ensemble,
    workload: Workload,
    /// `None` before the members serve, and after the last day.
    caches: Option<Caches>,
    pub(crate) trends: Trends,
    /// How far the members' clocks are ahead; `None` on the real clock.
    ahead: Option<Duration>,
}

impl Calendar {
    /// Starts the members, and fills their bounded stores.
    pub(crate) fn start(mut ensemble: Ensemble, real_clock: bool) -> Self {
        ensemble.ids().for_each(|id| ensemble.start_member(id));
        let ahead = (!real_clock).then_some(Duration::ZERO);
        let mut calendar =
            Self { ensemble, workload: Workload::default(), caches: None, trends: Trends::default(), ahead };

        calendar.wait_until_serving();
        calendar.ensemble.wait_until_recovered();

        calendar.client(0).run(&calendar.workload.create());
        calendar.caches = Some(Caches::start(calendar.ensemble.address(1)));
        scope(|threads| {
            for number in 0..16 {
                let calendar = &calendar;
                threads.spawn(move || (0..700).for_each(|_| calendar.client(number).visit()));
            }
        });

        for number in 0..=HISTORY_CHANGES_MAX / BUSY_WRITES {
            calendar.client(number).run(&calendar.workload.churn(BUSY_WRITES));
        }
        calendar
    }

    /// Runs one day. Day 0 is a Monday.
    pub(crate) fn run_day(&mut self, day: u32) {
        let mut young = None;
        for hour in 0..24 {
            let began = Instant::now();
            let ahead_at_start = self.ahead;
            let time = f64::from(day) + f64::from(hour) / 24.0;

            self.operate(day % 7, hour);
            match (day % 7, hour) {
                (MONDAY..=FRIDAY, 8..18) => {
                    self.busy_hour(time, young.get_or_insert_with(YoungEnsemble::start));
                }
                (MONDAY, 18..) | (TUESDAY, ..8) => self.quiet_hour(began, LONG_NIGHT_WRITES),
                (MONDAY..=FRIDAY, _) => self.quiet_hour(began, QUIET_WRITES),
                _ => {}
            }

            if let Some(start) = ahead_at_start {
                while self.ahead < Some(start + HOUR) {
                    self.leap(LEAP);
                    sleep(LEAP_PAUSE);
                }
            } else {
                sleep(REAL_HOUR.saturating_sub(began.elapsed()));
            }

            self.trends.sample(time, &self.ensemble);
            self.wait_for_leader();
        }

        let memory: Vec<_> = self
            .running()
            .map(|id| (self.ensemble.memory_mib(id), self.ensemble.peak_memory_mib(id)))
            .collect();
        println!("day {}: memory and its peak in MiB: {memory:?}", day + 1);
    }

    /// Checks that no write is lost, and that the members agree.
    pub(crate) fn check_data(&mut self) {
        if self.ensemble.pid(3).is_none() {
            self.ensemble.start_member(3);
            self.wait_until_serving();
        }

        let caches = self.caches.take().expect("the month ends once");
        caches.finish(self.client(0), self.ensemble.address(1), self.ensemble.address(3));

        self.ensemble.addresses().into_iter().for_each(|member| self.workload.check(member));
        wait::until("the members had equal digests", || self.ensemble.compare_digests().ok());

        let count = |id, line| self.ensemble.log(id).matches(line).count();
        let comparisons = count(1, "computed the state digest");
        let snapshots = count(3, "replaced by a snapshot");
        println!("{comparisons} comparisons, {snapshots} snapshots");
        assert!(comparisons > 1 && snapshots > 0, "the month has left something out");
        assert!(self.ensemble.ids().all(|id| count(id, "differs from") == 0), "the members have differed");
    }

    /// Does what an operator has scheduled for this hour.
    fn operate(&mut self, weekday: u32, hour: u32) {
        match (weekday, hour) {
            (_, 7) => self.back_up(),
            (MONDAY..=FRIDAY, 6) => {
                let mut client = self.client(0);
                self.caches.iter_mut().for_each(|caches| caches.run_jobs(&mut client));
            }
            (TUESDAY, 12) => {
                assert!(self.ensemble.stop(2).success());
                self.ensemble.start_member(2);
                self.wait_until_serving();
            }
            (THURSDAY, 12) => {
                self.ensemble.kill(3);
                self.wait_until_serving();
            }
            (THURSDAY, 17) => {
                self.client(0).run(&vec![Op::set_data("/large", &vec![7; 1_000_000], -1); LARGE_WRITES]);
            }
            (FRIDAY, 12) => {
                self.ensemble.start_member(3);
                self.wait_until_serving();
            }
            _ => {}
        }
    }

    /// Runs a busy hour, and compares its CPU time with that of the same writes on new members.
    fn busy_hour(&mut self, time: f64, young: &mut YoungEnsemble) {
        (0..20).for_each(|number| self.client(number).visit());
        let ops = self.workload.churn(BUSY_WRITES);
        // At the leader, so that a write takes the same path every week.
        let mut client = self.client(self.ensemble.wait_for_leader() - 1);
        let spent = cpu_time(&self.ensemble, || client.run(&ops));
        if self.running().count() == self.ensemble.ids().count() {
            self.trends.add_cpu_times(time, spent, young.measure(BUSY_WRITES));
        }
    }

    fn quiet_hour(&mut self, began: Instant, writes: usize) {
        let mut client = self.client(0);
        for _ in 0..writes {
            client.run(&[self.workload.count()]);
            match self.ahead {
                Some(_) => self.leap(PERSIST_DELAY_MAX),
                None if began.elapsed() + PERSIST_DELAY_MAX < REAL_HOUR => sleep(PERSIST_DELAY_MAX),
                None => break,
            }
        }
    }

    fn back_up(&self) {
        let server = self.ensemble.admin_address(1).expect("the members have an AdminServer").to_string();
        let directory = self.ensemble.directory(1).join("backups");
        let output =
            run_corral(&["backup", "--server", &server, "--keep", "1", &directory.to_string_lossy()]);
        assert!(output.status.success(), "{}", output_text(&output));
    }

    fn wait_until_serving(&mut self) {
        self.wait_for_leader();
        self.ensemble.wait_until_serving();
    }

    /// An election needs leaps too, because of its long timeouts.
    fn wait_for_leader(&mut self) {
        wait::until("a member led", || {
            self.ensemble.leader().or_else(|| {
                self.leap(LEAP / 5);
                sleep(LEAP_PAUSE);
                None
            })
        });
    }

    fn leap(&mut self, time: Duration) {
        self.ahead = self.ahead.map(|ahead| ahead + time);
        self.ahead.inspect(|ahead| self.ensemble.set_clocks_ahead(*ahead));
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        self.ensemble.ids().filter(|id| self.ensemble.pid(*id).is_some())
    }

    /// Opens a session. Consecutive numbers connect first to consecutive members.
    fn client(&self, number: usize) -> Client {
        let mut members: Vec<_> = self.running().map(|id| self.ensemble.address(id)).collect();
        let first = number % members.len();
        members.rotate_left(first);
        Client::open(&members)
    }
}
