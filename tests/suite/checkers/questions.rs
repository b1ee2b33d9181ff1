//! Checks the verdicts of `corral explain` on 10,000 questions whose true answers are known.
//!
//! An *incident* is something that an operator might ask about, such as an expired session or a
//! missing event. The test causes each one itself, so it knows the true answer. Each round:
//!
//! 1. Causes one incident of each kind, while all members are healthy.
//! 2. Injects a [`Fault`] into one member, the victim.
//! 3. Changes some of the true answers through another member.
//! 4. Asks random members about all incidents so far. A verdict may be `unknown`, but never false.
//! 5. Ends the fault.

use std::collections::BTreeMap;

use fastrand::Rng;
use harness::connection::ConnectRequest;
use harness::op::flags::{EPHEMERAL, EPHEMERAL_SEQUENTIAL, PERSISTENT};
use harness::permissions::ALL_PERMISSIONS;
use harness::watches::{ANY_WATCHER_TYPE, Watch};
use harness::{Connection, Ensemble, EnsembleOptions, Op, test_seed, wait};
use serde_json::Value;

const QUESTIONS: usize = 10_000;

/// Timeouts of the sessions that must outlive the test, and of those that must expire.
const LONG_MS: i32 = 3_600_000;
const EXPIRING_MS: i32 = 6_000;

/// The number of questions in a normal round, and in a round in which each question waits for a
/// paused member.
const QUICK_ROUND: usize = 1_000;
const SLOW_ROUND: usize = 70;

/// The number of concurrent questions. It is below a member's limit, so that none is refused.
const ASKERS: usize = 7;

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    Kill,
    /// The victim is disconnected from the other members.
    CutOff,
    Pause,
    RollingRestart,
    /// Load overwrites the ring buffers in which the victim's flight recorder keeps its records.
    WrapRings,
    /// Writes displace all earlier changes from the history that watches replay.
    WrapHistory,
}

/// The acceptable verdicts for a question, and the session that the answer must name.
#[derive(Clone, Debug)]
struct Truth {
    verdicts: &'static [&'static str],
    /// The session id, or empty if the answer may name any session.
    session: String,
}

#[derive(Default)]
struct Incidents {
    /// The true answers, keyed by the route and query of the question.
    truths: BTreeMap<String, Truth>,
    /// Clients that are kept connected for as long as their member allows.
    clients: Vec<Connection>,
    /// The znode of the lock's holder.
    holder: Option<String>,
}

#[test]
fn no_verdict_is_false_under_faults_restarts_and_wrapped_rings() {
    let options =
        EnsembleOptions::members(3).with_relays().with_admin().with_config_line("corral.recorderMiB=2");
    let mut ensemble = Ensemble::start(
        &options.with_config_line("maxSessionTimeout=3600000").with_config_line("maxClientCnxns=0"),
    );

    let mut random = Rng::with_seed(test_seed());
    let mut incidents = Incidents::default();
    let mut faults = [
        Fault::Kill,
        Fault::CutOff,
        Fault::Pause,
        Fault::RollingRestart,
        Fault::WrapRings,
        Fault::WrapHistory,
        Fault::None,
    ];
    random.shuffle(&mut faults);
    let mut asked = 0;
    // The numbers of `unknown` verdicts and of all verdicts: by fault, by route, and in total.
    let mut counts = BTreeMap::<String, [usize; 2]>::new();

    for (round, fault) in [Fault::None].into_iter().chain(faults.into_iter().cycle()).enumerate() {
        if asked >= QUESTIONS {
            break;
        }

        incidents.cause(&ensemble, round, &mut random);
        let victim = random.usize(1..=3);
        let healthy = inject(&mut ensemble, fault, victim);
        incidents.change(&ensemble, healthy, round);

        let mut members: Vec<usize> = ensemble.ids().collect();
        members.retain(|id| *id != victim || !matches!(fault, Fault::Kill | Fault::Pause));
        let count = if matches!(fault, Fault::Pause) { SLOW_ROUND } else { QUICK_ROUND };
        let truths = Vec::from_iter(&incidents.truths);
        let questions =
            (0..count).map(|_| (*random.choice(&members).unwrap(), *random.choice(&truths).unwrap()));

        for (route, verdict) in ask_all(
            &ensemble,
            &Vec::from_iter(questions),
            &format!("round {round}, {fault:?} of member {victim}"),
        ) {
            for key in [format!("{fault:?}"), route, "all".to_owned()] {
                let [unknown, all] = counts.entry(key).or_default();
                *unknown += usize::from(verdict == "unknown");
                *all += 1;
            }
        }
        asked += count;

        match fault {
            Fault::Kill => ensemble.start_member(victim),
            Fault::CutOff => ensemble.heal_network(),
            Fault::Pause => ensemble.resume(victim),
            _ => {}
        }
        ensemble.wait_until_serving();
    }

    eprintln!("unknown, of all: {counts:?}");
    let [unknown, all] = counts["all"];
    assert!(unknown < all * 2 / 3, "too few verdicts: {counts:?}");
}

/// Injects a fault, and returns a member that serves.
fn inject(ensemble: &mut Ensemble, fault: Fault, victim: usize) -> usize {
    match fault {
        Fault::None => {}
        Fault::Kill => ensemble.kill(victim),
        Fault::CutOff => ensemble.disconnect(victim),
        Fault::Pause => ensemble.pause(victim),
        Fault::RollingRestart => {
            for id in ensemble.ids() {
                ensemble.stop(id);
                ensemble.start_and_wait(id);
            }
        }
        Fault::WrapRings => {
            let mut client = ensemble.open(victim);
            let paths = Vec::from_iter((0..500).map(|number| format!("/busy-{number}")));
            let multis =
                [create, Op::delete].map(|op| Op::multi(&Vec::from_iter(paths.iter().map(|path| op(path)))));
            for _ in 0..12 {
                paths.iter().for_each(|path| drop(client.call(&Op::exists(path, true))));
                run(&mut client, &multis);
                (0..50).for_each(|_| run(&mut ensemble.open(victim), &[Op::close_session()]));
            }
        }
        Fault::WrapHistory => {
            let mut client = ensemble.open(victim);
            let long = format!("/{}", "x".repeat(500_000));
            run(&mut client, &[create(&long)]);
            (0..=proto::limits::HISTORY_BYTES_MAX / 500_000).for_each(|_| run(&mut client, &[set(&long)]));
            run(&mut client, &[Op::delete(&long)]);
        }
    }
    victim % 3 + 1
}

impl Incidents {
    /// Records the true answer to a question, in place of any earlier one.
    fn set_truth(&mut self, question: String, verdicts: &'static [&'static str], session: &str) {
        self.truths.insert(question, Truth { verdicts, session: session.to_owned() });
    }

    /// Causes one incident of each kind.
    fn cause(&mut self, ensemble: &Ensemble, round: usize, random: &mut Rng) {
        let mut open = |timeout_ms| {
            let (client, response) = Connection::open(ensemble.address(random.usize(1..=3)), timeout_ms);
            (client, format!("{:#x}", response.session))
        };

        // Two sessions will expire: one client falls silent, and the other disconnects.
        let [(paused, silent), (leaving, gone)] = [EXPIRING_MS; 2].map(&mut open);
        leaving.disconnect();

        let (mut watcher, id) = open(LONG_MS);
        let (mut closing, closed) = open(LONG_MS);
        run(&mut closing, &[Op::close_session()]);
        self.set_truth(format!("explain/session/{closed}"), &["closed"], "");

        // For each verdict about an event, the requests that lead to it.
        let data = |path: &str| Op::get_data(path, true);
        type Steps<'a> = &'a dyn Fn(&str) -> Vec<Op>;
        let events: [(&'static [&'static str], Steps<'_>); 6] = [
            (&["sent"], &|path| vec![data(path), Op::delete(path)]),
            (&["watch_used_up"], &|path| vec![data(path), set(path), set(path)]),
            (&["watch_too_late"], &|path| vec![set(path), data(path)]),
            (&["watch_removed"], &|path| {
                vec![
                    Watch::Persistent.set_request(path),
                    Op::remove_watches(path, ANY_WATCHER_TYPE),
                    set(path),
                ]
            }),
            (&["wrong_watch"], &|path| vec![Op::get_children(path, true), set(path)]),
            (&["no_watch"], &|path| vec![set(path)]),
        ];
        for (verdicts, steps) in events {
            let path = format!("/{}-{round}", verdicts[0]);
            run(&mut watcher, &[vec![create(&path)], steps(&path)].concat());
            self.set_truth(format!("explain/event?path={path}&session={id}"), verdicts, "");
        }

        // One znode each is deleted, created again, written, and given a new ACL.
        let [deleted, again, written, guarded] =
            ["deleted", "again", "written", "guarded"].map(|name| format!("/{name}-{round}"));
        run(&mut watcher, &[&deleted, &again, &written, &guarded].map(|path| create(path)));
        run(&mut watcher, &[Op::delete(&deleted), Op::delete(&again), create(&again), set(&written)]);
        run(&mut watcher, &[Op::set_acl(&guarded, ALL_PERMISSIONS, "world", "anyone")]);
        for (path, verdicts) in
            [(deleted, &["deleted"]), (again, &["created"]), (written, &["changed"]), (guarded, &["changed"])]
        {
            self.set_truth(format!("explain/znode?path={path}"), verdicts, &id);
        }
        self.set_truth(format!("explain/session/{id}"), &["connected", "disconnected"], "");

        // Wait for the two expiries.
        for id in [&silent, &gone] {
            let question = format!("explain/session/{id}");
            let answer = || ask(ensemble, 1, &question);
            let text = wait::until("the session had expired", || {
                Some(answer()["text"].to_string()).filter(|text| text.contains("expired at"))
            });
            // A stall of the whole machine is also a valid cause.
            let cause: &[_] = if *id == silent { &["silent"] } else { &["never_returned"] };
            self.set_truth(
                question,
                if text.contains("was paused") { &["member_failed"] } else { cause },
                "",
            );
        }
        self.clients.extend([watcher, paused]);
    }

    /// Hands the lock to a new session, and creates or deletes a znode. The victim of the fault
    /// does not see these changes.
    fn change(&mut self, ensemble: &Ensemble, member: usize, round: usize) {
        let request = ConnectRequest::new(LONG_MS);
        let (mut client, response) = wait::until("a member served", || {
            Connection::try_connect(ensemble.address(member), &request, wait::TIMEOUT).ok()
        });
        let id = format!("{:#x}", response.session);

        run(&mut client, &[self.holder.take().map_or_else(|| create("/lock"), |held| Op::delete(&held))]);
        self.holder = Some(client.call(&Op::create("/lock/lock-", b"", EPHEMERAL_SEQUENTIAL)).path());
        self.set_truth("explain/lock?path=/lock".to_owned(), &["held"], &id);

        let (toggle, verdict, state): (_, &[_], &[_]) = match round % 2 {
            0 => (Op::create("/leader", b"", EPHEMERAL), &["created"], &["held"]),
            _ => (Op::delete("/leader"), &["deleted"], &["free"]),
        };
        run(&mut client, &[toggle]);
        self.set_truth("explain/znode?path=/leader".to_owned(), verdict, &id);
        self.set_truth("explain/lock?path=/leader".to_owned(), state, &id);
        self.set_truth("ensemble?".to_owned(), &["healthy", "degraded"], "");
        self.clients.push(client);
    }
}

/// Asks the questions concurrently, and panics on a false answer. Returns the kind and the verdict
/// of each question.
fn ask_all(
    ensemble: &Ensemble,
    questions: &[(usize, (&String, &Truth))],
    context: &str,
) -> Vec<(String, String)> {
    let check = |(member, (question, truth)): &(usize, (&String, &Truth))| {
        let answer = ask(ensemble, *member, question);
        let verdict = answer["verdict"].as_str().unwrap_or("none");

        let text = answer["text"].to_string();
        // Matches both `Session` and `session`.
        let has_right_name = !text.contains("ession 0x") || text.contains(&truth.session);
        let is_true = verdict == "unknown" || truth.verdicts.contains(&verdict) && has_right_name;
        assert!(is_true, "{context}: {question} at {member} should be {truth:?}: {answer:#}");
        // The route ends before the query, or before a session id such as `0x1a`.
        (question.split(['?', '0']).next().unwrap().to_owned(), verdict.to_owned())
    };

    std::thread::scope(|scope| {
        let parts = questions.chunks(questions.len().div_ceil(ASKERS));
        let askers = Vec::from_iter(parts.map(|part| scope.spawn(|| Vec::from_iter(part.iter().map(check)))));
        askers.into_iter().flat_map(|asker| asker.join().unwrap()).collect()
    })
}

/// Asks over HTTP, because starting the command line would take most of the time.
fn ask(ensemble: &Ensemble, member: usize, question: &str) -> Value {
    let (server, token) = (ensemble.admin_address(member).unwrap(), ensemble.token_header(member));
    let (_, body) = harness::http::call(server, &format!("GET /api/v1/{question}"), &[&token], "");
    serde_json::from_str(&body).unwrap()
}

fn run(client: &mut Connection, requests: &[Op]) {
    for request in requests {
        assert_eq!(client.call_with_events(request).1.err, 0, "{request:?}");
    }
}

fn create(path: &str) -> Op {
    Op::create(path, b"", PERSISTENT)
}

fn set(path: &str) -> Op {
    Op::set_data(path, b"new", -1)
}
