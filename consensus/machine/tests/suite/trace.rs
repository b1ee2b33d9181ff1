//! Runs golden traces: scripts that specify the behaviour of the state machine for operators.
//!
//! The scripts are in `tests/data/traces/machine`, in one directory for each feature level. Those
//! of released levels are frozen: members of all later builds must give the same output. They also
//! run at the newest level, and the few whose output differs there have a copy in
//! `changed-at-newest-level`. Each command is a line that begins with `>`:
//!
//! ```text
//! > s1 open                  opens a session from a new connection; member=2 address=10.0.0.7
//!                            timeout=500
//! > s1 open again            applies the same open twice, as after a leader change
//! > s1 attach                reconnects from a new connection; again password=wrong member=
//!                            address= timeout=
//! > s1 expire                expires the session, as the leader does; attachment=1
//! > s1 close                 closes the session
//! > ensemble server.1=a:1:2  publishes a member list, as the leader does
//! > s1 auth digest:al:hash   authenticates the client for its next requests
//! > s1 create /a data        creates a znode; ephemeral sequential flags=4 ttl=9 container stat
//!                            acl=world:anyone:r,ip:10.0.0.0/8:cdrwa
//! > s1 delete /a version=0
//! > s1 set /a data version=0
//! > s1 setacl /a acl=... version=0
//! > s1 multi create /a x | check /b version=0
//! > s1 reconfig leaving=3    requests a reconfiguration; joining=server.4=... members=...
//!                            config=5, the version of the member list to replace
//! > s1 reconfigured          finishes the reconfiguration, as the leader does; refused
//! > s1 malformed             sends a write whose body cannot be parsed
//! > s1 exists /a             reads; also get, getacl, ls, ls2, ephemerals, count
//! > s1 multiread get /a | ls /b
//! > s1 rmr /a limit=9        ClickHouse Keeper's writes; also ensure (as create), absent /a
//!                            version=0, checkstat /a version=0 children=2 mzxid=3
//! > s1 list /a filter=1      Keeper's list; stats data, or details for neither
//! > s1 keeperread get /a     Keeper's multiRead
//! > s1 setwatches since=3    sends watch lists after a reconnect; data=/a,/b exist=/c child=/d
//!                            persistent=/e recursive=/f. The zxid counts as right, as in `apply`
//! > s1 setwatches more ...   sends another list over the same connection, which receives no event
//!                            twice
//! > s1 watch at=3 data=/a    reports watches that the client has set; attachment= number= seen=
//! > s1 unwatch at=3 child=/d reports watches that the client has removed; attachment= number=
//! > s1 missed since=3        prints the missed events of the session's replicated watches
//! > s1 idle                  confirms that the client has received all events so far
//! > s1 sent until=3          reports that the client was sent the deletions up to that zxid
//! > watches                  prints the replicated watches and tombstones of all sessions
//! > room 5                   limits the watches of a session; bytes=1000, and for tombstones
//!                            removed=2 removed-bytes=1000
//! > time 1000                sets the leader's clock for all later commands
//! > reap /a never-used=1000  deletes an expired container or TTL znode, as the leader does
//! > quotas                   prints the limits and usage of all quotas
//! > history 3                limits the number of changes in the history; bytes=1000, and for the
//!                            older deletions deletions=1000
//! > rules sasl x509          sets the entry flags for all later commands; no-digest reconfig
//!                            no-standalone quota no-ttl full
//! > name 1f                  sets the cluster id, as the first leader does
//! > level 1                  raises the feature level, as the leader does
//! > restore                  converts the state to records and restores it from them
//! > census                   prints statistics
//! ```
//!
//! Every write accepts `seq=` and `attachment=` to override the correct values. `full` prints all
//! fields of a Stat. Data is a word, `null`, or `""`; a `\0` in a word is the character NUL.
//!
//! The invariants are checked after each command. At the end of a script, the state is restored
//! twice, from its records and from all changes of records, and compared with the original.
//! `UPDATE_GOLDENFILES=1 cargo test -p machine` writes the output into the scripts of unreleased
//! levels and into those copies; review the diff afterwards.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use machine::{
    Action, Applied, ChangeId, ChangeKind, Command, ConnectionId, DeliveredEvents, EntryFlags, FeatureLevel,
    HistoryLimits, Identities, Machine, Operation, Outcome, OverQuota, PASSWORD_BYTES, Quota, QuotaLimit,
    QuotaLimits, Reconfiguration, Record, RecordKey, StateStats, UpdateId, WatchChange, WatchKind,
    WatchLimits, WatchTombstone,
};
use proto::request::{Create, Details, KeeperWrite, List, Read, Reconfig, SetWatches, Write};
use proto::{
    Acl, ArcSlice, Attachment, ClusterId, Code, Id, MemberId, OpCode, Permissions, Reply, Seq, SessionId,
    Stat, Text, Version, ZnodePath, Zxid,
};

use crate::replay::{CatchUp, recipient};

/// The scripts of released levels that have another output at the newest level, each with the
/// cause.
const CHANGED_BY_LATER_LEVELS: &[(&str, &str)] = &[
    ("catch_up_beyond_the_history", "from level 3, an old deletion needs a replicated watch as its witness"),
    ("quota_counts_znodes_and_bytes", "level 4 refuses limits that cannot be read"),
    ("quota_rejects_excess_writes", "level 4 refuses limits that cannot be read"),
    ("set_watches_compares_stats", "from level 3, an old deletion needs a replicated watch as its witness"),
    ("watches_are_bounded", "level 4 replicates persistent watches beyond the limits"),
    ("member_zero", "it shows a refusal before its own raise"),
    ("keeper_create_if_not_exists", "level 3 asks only for the right to read an existing znode"),
    ("keeper_writes_need_the_level", "it shows a refusal before its own raise"),
    ("counters_are_raised", "it shows a refusal before its own raise"),
    ("deletions_beyond_the_history_need_a_witness", "at level 4, the watchers of a path share one log"),
    ("keeper_create_if_not_exists_below_a_closed_root", "it shows a refusal before its own raise"),
    ("noted_deletions_survive_the_raise", "it shows what its own raise does to noted deletions"),
    ("persistent_watches_have_no_limit", "it shows a limit before its own raise"),
];

fn traces() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/traces/machine")
}

fn scripts_of(level: u32) -> BTreeSet<PathBuf> {
    let entries = std::fs::read_dir(traces().join(format!("level-{level}")));
    let entries = entries.expect("each level has a directory with scripts");
    let scripts = BTreeSet::from_iter(entries.map(|entry| entry.expect("its entries are readable").path()));
    assert!(!scripts.is_empty(), "level {level} has no scripts");
    scripts
}

#[test]
fn golden_traces_match() {
    for level in 0..=FeatureLevel::NEWEST.number() {
        for script in scripts_of(level) {
            println!("{}", script.display());
            if level > FeatureLevel::LAST_RELEASED.number() {
                goldenscript::run(&mut Runner::default(), script)
                    .expect("the script runs and its output matches");
                continue;
            }
            let expected = std::fs::read_to_string(&script).expect("the script is readable");
            let output = goldenscript::generate(&mut Runner::default(), &expected).expect("the script runs");
            assert_eq!(output, expected, "a released level has another outcome in {}", script.display());
        }
    }
}

/// Members serve only the last levels, so the older scripts must specify those too.
#[test]
fn traces_of_released_levels_hold_at_the_newest_level() {
    let mut changed = Vec::new();
    for script in (0..=FeatureLevel::LAST_RELEASED.number()).flat_map(scripts_of) {
        println!("{}", script.display());
        let expected = std::fs::read_to_string(&script).expect("the script is readable");
        let output =
            goldenscript::generate(&mut Runner::at_newest_level(), &expected).expect("the script runs");
        if without_session_times(&output) == without_session_times(&expected) {
            continue;
        }

        let name = script.file_name().expect("a script has a name").to_string_lossy().into_owned();
        let copy = traces().join("changed-at-newest-level").join(&name);
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(&copy, &output).expect("the copy is writable");
        }
        assert_eq!(output, std::fs::read_to_string(&copy).unwrap_or_default(), "{}", copy.display());
        changed.push(name);
    }
    assert_eq!(changed, Vec::from_iter(CHANGED_BY_LATER_LEVELS.iter().map(|(name, _)| *name)));
}

/// Masks all of a session id but its member, because later levels put the time into it.
fn without_session_times(output: &str) -> String {
    let mask = |word: &str| match word.rsplit_once("0x") {
        Some((before, id)) if id.trim_end().len() == 15 => format!("{before}0x{}…{}", &id[..1], &id[15..]),
        _ => word.to_owned(),
    };
    output.split_inclusive([' ', '\n']).map(mask).collect()
}

#[derive(Default)]
/// Runs one script. It holds the state, and the settings that the script has made.
struct Runner {
    machine: Machine,
    /// The records as they would be on disk, built from the changes after each command.
    stored: BTreeMap<RecordKey, Record>,
    clients: BTreeMap<String, Client>,
    /// The number of the last connection.
    connections: u64,
    time: i64,
    flags: EntryFlags,
    history_limits: HistoryLimits,
    watch_limits: WatchLimits,
    /// Whether the script has begun at the newest level, so that its own raises are skipped.
    skips_raises: bool,
}

/// A client, which has a name in the script, with the state of its session.
#[derive(Clone, Debug, Default)]
struct Client {
    session: Option<SessionId>,
    connection: Option<ConnectionId>,
    attachment: Attachment,
    seq: Seq,
    address: Text,
    identities: Vec<Id>,
    delivered: Rc<RefCell<DeliveredEvents>>,
}

type Fallible<T> = Result<T, Box<dyn Error>>;

/// Parses the name of an entry flag.
fn parse_flag(name: &str) -> Fallible<EntryFlags> {
    Ok(match name {
        "sasl" => EntryFlags::SASL_ENABLED,
        "x509" => EntryFlags::X509_ENABLED,
        "no-digest" => EntryFlags::DIGEST_DISABLED,
        "reconfig" => EntryFlags::RECONFIG_ENABLED,
        "no-standalone" => EntryFlags::STANDALONE_DISABLED,
        "quota" => EntryFlags::QUOTA_ENFORCED,
        "no-ttl" => EntryFlags::EXTENDED_TYPES_DISABLED,
        "full" => EntryFlags::MEMORY_FULL,
        _ => return Err(format!("unknown flag {name}").into()),
    })
}

impl goldenscript::Runner for Runner {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &Self::Command, _: &goldenscript::Context) -> Fallible<String> {
        let mut words = Words::parse(&command.name);
        let output = match words.next()?.as_str() {
            "time" => {
                self.time = words.next()?.parse()?;
                String::new()
            }
            "ensemble" => {
                let lines = std::iter::from_fn(|| words.next().ok()).map(Text::from).collect();
                let applied = self.apply(Action::SetMemberList { lines });
                self.format_outcome("-", &applied, false)
            }
            "name" => {
                let number = u64::from_str_radix(&words.next()?, 16)?;
                let cluster = ClusterId::new(number).ok_or("a cluster id is not zero")?;
                let applied = self.apply(Action::SetClusterId { cluster });
                self.format_outcome("-", &applied, false)
            }
            "level" if self.skips_raises => {
                words.next()?;
                format!("{} - feature level raised\n", self.machine.last_zxid())
            }
            "level" => {
                let to = FeatureLevel::from_number(words.next()?.parse()?).ok_or("no such level")?;
                let applied = self.apply(Action::RaiseFeatureLevel { to });
                self.format_outcome("-", &applied, false)
            }
            "reap" => {
                let path = ZnodePath::parse(&words.next()?).map_err(|_| "illegal path")?;
                let never_used_ms = words.number("never-used")?.unwrap_or(0);
                let applied = self.apply(Action::ExpireZnode { path, never_used_ms });
                self.format_outcome("reaper", &applied, false)
            }
            "quotas" => self.quotas(),
            "history" => {
                let bytes = words.number("bytes")?.unwrap_or(self.history_limits.bytes);
                let deletions_bytes =
                    words.number("deletions")?.unwrap_or(self.history_limits.deletions_bytes);
                self.history_limits =
                    HistoryLimits { changes: words.next()?.parse()?, bytes, deletions_bytes };
                self.machine.set_history_limits(self.history_limits);
                String::new()
            }
            "room" => {
                let bytes = words.number("bytes")?.unwrap_or(self.watch_limits.bytes);
                let tombstones_per_session =
                    words.number("removed")?.unwrap_or(self.watch_limits.tombstones_per_session);
                let tombstones_bytes =
                    words.number("removed-bytes")?.unwrap_or(self.watch_limits.tombstones_bytes);
                let per_session = words.next()?.parse()?;
                self.watch_limits =
                    WatchLimits { per_session, bytes, tombstones_per_session, tombstones_bytes };
                self.machine.set_watch_limits(self.watch_limits);
                String::new()
            }
            "watches" => self.watches(),
            "restore" => {
                self.machine = Machine::restore(self.machine.records())?;
                self.machine.set_history_limits(self.history_limits);
                self.machine.set_watch_limits(self.watch_limits);
                String::new()
            }
            "rules" => {
                self.flags = EntryFlags::default();
                while let Ok(name) = words.next() {
                    self.flags = self.flags | parse_flag(&name)?;
                }
                String::new()
            }
            "census" => format_statistics(&self.machine.stats()),
            name => {
                let verb = words.next()?;
                let full = words.flag("full");
                self.act(name, &verb, &mut words, full)?
            }
        };

        words.end()?;
        self.machine.assert_invariants();
        for (key, record) in self.machine.take_changes() {
            match record {
                Some(record) => drop(self.stored.insert(key, record)),
                None => self.stored.retain(|other, _| !key.covers(other)),
            }
        }
        Ok(output)
    }

    fn end_script(&mut self) -> Fallible<()> {
        for (source, records) in [
            ("records", self.machine.records().collect::<Vec<_>>()),
            ("changes", self.stored.values().cloned().collect()),
        ] {
            let restored = Machine::restore(records)?;
            restored.assert_invariants();
            assert_eq!(restored.digest(), self.machine.digest(), "restored from {source}");
            assert_eq!(restored.stats(), self.machine.stats(), "restored from {source}");
        }
        Ok(())
    }
}

impl Runner {
    fn at_newest_level() -> Self {
        let mut runner = Self { skips_raises: true, ..Self::default() };
        for to in std::iter::successors(FeatureLevel::FIRST.next(), |level| level.next()) {
            runner.apply(Action::RaiseFeatureLevel { to });
        }
        runner
    }

    /// Runs the command `verb` of the client `name`. `full` prints all fields of a Stat.
    fn act(&mut self, name: &str, verb: &str, words: &mut Words, full: bool) -> Fallible<String> {
        let mut client = self.clients.entry(name.to_owned()).or_default().clone();
        let output = match verb {
            "open" | "attach" => {
                let again = words.flag("again");
                let member = words.number("member")?.unwrap_or(1);
                let timeout_ms = words.number("timeout")?.unwrap_or(4_000);
                let seen = Zxid::new(words.number("seen")?.unwrap_or(0));
                let address: Text = words.value("address").unwrap_or_else(|| "10.0.0.1".to_owned()).into();
                let password = match words.value("password") {
                    None => vec![b'p'; PASSWORD_BYTES],
                    Some(other) => other.into_bytes(),
                };

                if !again {
                    self.connections += 1;
                    let connection = self.connections;
                    client.connection =
                        Some(ConnectionId { member: MemberId::new(member), boot: 1, number: connection });
                    client.address = address.clone();
                }

                let connection = client.connection.ok_or("the client has no session")?;
                let action = match (verb, client.session) {
                    ("open", _) => {
                        let password =
                            password.try_into().map_err(|_| "a new session needs a password of 16 bytes")?;
                        Action::Open { connection, password, timeout_ms, address }
                    }
                    (_, session) => {
                        let session = session.unwrap_or(SessionId::from_wire(0x77));
                        Action::Attach {
                            connection,
                            session,
                            password: password.into(),
                            timeout_ms,
                            seen,
                            address,
                        }
                    }
                };

                let applied = self.apply(action);
                match &applied.outcome {
                    Outcome::Opened { session, .. } => {
                        client.session = Some(*session);
                        client.attachment = Attachment::new(1);
                        client.seq = Seq::new(1);
                    }
                    Outcome::Attached { attachment, .. } => {
                        client.attachment = *attachment;
                        client.seq = Seq::new(1);
                    }
                    _ => {}
                }
                self.format_outcome(name, &applied, full)
            }
            "reconfigured" => {
                let pending =
                    self.machine.pending_reconfiguration().cloned().ok_or("no reconfiguration is pending")?;
                let Reconfiguration { session, attachment, seq, .. } = pending;
                let error = words.flag("refused").then_some(Code::NewConfigNoQuorum);
                let applied = self.apply(Action::FinishReconfig { session, attachment, seq, error });
                self.format_outcome(name, &applied, full)
            }
            "expire" => {
                let session = client.session.ok_or("the client has no session")?;
                let attachment = words.number("attachment")?.map_or(client.attachment, Attachment::new);
                let applied = self.apply(Action::ExpireSession { session, attachment });
                self.format_outcome(name, &applied, full)
            }
            "auth" => {
                let word = words.next()?;
                let (scheme, id) = word.split_once(':').ok_or("an id is scheme:id")?;
                client.identities.push(Id::new(scheme.to_owned(), id.to_owned()));
                String::new()
            }
            "watch" | "unwatch" => {
                let session = client.session.ok_or("the client has no session")?;
                let attachment = words.number("attachment")?.map_or(client.attachment, Attachment::new);
                let zxid = words.number("at")?.map_or(self.machine.last_zxid(), Zxid::new);
                let seen = Zxid::new(words.number("seen")?.unwrap_or(0));
                let next = self.machine.session(session).map_or(1, |session| session.last_watch_update + 1);
                let number = words.number("number")?.unwrap_or(next);

                let mut changes = Vec::new();
                for (kind, name) in WatchKind::ALL.into_iter().zip(KINDS) {
                    for path in words.list(name) {
                        let path = ZnodePath::parse(&path).map_err(|_| "illegal path")?;
                        changes.push(WatchChange { path, kind, zxid, is_set: verb == "watch" });
                    }
                }

                let applied =
                    self.apply(Action::UpdateWatches { session, attachment, number, changes, seen });
                self.format_outcome(name, &applied, full)
            }
            "idle" => {
                let session = client.session.ok_or("the client has no session")?;
                let applied = self.apply(Action::ConfirmEvents {
                    id: 0,
                    received: vec![(session, self.machine.last_zxid())],
                    sent: Vec::new(),
                });
                self.format_outcome(name, &applied, full)
            }
            "sent" => {
                let session = client.session.ok_or("the client has no session")?;
                let zxid = words.number("until")?.map_or(self.machine.last_zxid(), Zxid::new);
                let sent = vec![(session, ChangeId { zxid: zxid.next(), ordinal: 0 })];
                let applied = self.apply(Action::ConfirmEvents { id: 0, received: Vec::new(), sent });
                self.format_outcome(name, &applied, full)
            }
            "missed" => {
                let session = client.session.ok_or("the client has no session")?;
                client.delivered = Rc::default();
                let seen = Zxid::new(words.number("since")?.unwrap_or(0));
                let identities = Identities { address: &client.address, authenticated: &client.identities };
                let missed = CatchUp::of_session(
                    &self.machine,
                    recipient(session, identities),
                    seen,
                    &mut client.delivered.borrow_mut(),
                );
                format_catch_up(&missed)
            }
            "setwatches" => {
                let more = words.flag("more");
                let watches = SetWatches {
                    relative_zxid: Zxid::new(words.number("since")?.unwrap_or(0)),
                    data: words.list("data"),
                    exist: words.list("exist"),
                    child: words.list("child"),
                    persistent: words.list("persistent"),
                    recursive: words.list("recursive"),
                };
                if !more {
                    client.delivered = Rc::default();
                }
                self.catch_up(&watches, &client)
            }
            "create" | "delete" | "set" | "setacl" | "check" | "multi" | "reconfig" | "close"
            | "malformed" | "rmr" | "raise" | "ensure" | "absent" | "checkstat" => {
                let attachment = words.number("attachment")?.map_or(client.attachment, Attachment::new);
                let seq = words.number("seq")?.map_or(client.seq, Seq::new);
                let operation = match verb {
                    "malformed" => Operation { op: OpCode::SetData, write: None },
                    "multi" => {
                        let operations = words.split().into_iter().map(|mut words| {
                            let verb = words.next()?;
                            let write = write(&verb, &mut words)?;
                            words.end().map(|()| write)
                        });
                        let operations = operations.collect::<Fallible<Vec<_>>>()?;
                        Operation { op: OpCode::Multi, write: Some(Write::Multi(operations)) }
                    }
                    verb => Operation { op: OpCode::Create, write: Some(write(verb, words)?) },
                };

                let session = client.session.ok_or("the client has no session")?;
                let identities = client.identities.clone();
                let applied = self.apply(Action::Write { session, attachment, seq, identities, operation });
                if let Outcome::Answered { .. } | Outcome::ReconfigStarted { .. } = &applied.outcome {
                    client.seq = seq.next();
                }
                self.format_outcome(name, &applied, full)
            }
            verb => {
                let read = match verb {
                    "multiread" | "keeperread" => {
                        (if verb == "multiread" { Read::MultiRead } else { Read::KeeperMultiRead })(
                            words
                                .split()
                                .into_iter()
                                .map(|mut words| {
                                    let verb = words.next()?;
                                    read(&verb, &mut words)
                                })
                                .collect::<Fallible<_>>()?,
                        )
                    }
                    verb => read(verb, words)?,
                };

                let session = client.session.unwrap_or(SessionId::NONE);
                let identities = Identities { address: &client.address, authenticated: &client.identities };
                let result = self.machine.read(&read, session, identities);
                format!(
                    "{} {name} ← {}\n",
                    self.machine.last_zxid(),
                    format_result(&result, Some(&read), full)
                )
            }
        };

        self.clients.insert(name.to_owned(), client);
        Ok(output)
    }

    fn apply(&mut self, action: Action) -> Applied {
        self.machine.apply(&Command { time: self.time, flags: self.flags, action })
    }

    /// Formats the outcome of a command.
    fn format_outcome(&self, name: &str, applied: &Applied, full: bool) -> String {
        let mut out = String::new();
        let zxid = applied.zxid;
        for change in &applied.changes {
            let path = &change.path;
            let kind = change.kind.event();
            let acls = match (format_acl(&change.acl), format_acl(&change.parent_acl)) {
                (own, parent) if own == "world:anyone:cdrwa" && parent == own => String::new(),
                (own, _) if change.kind == ChangeKind::DataChanged => format!(" (its acl {own})"),
                (own, parent) => format!(" (its acl {own}, its parent's {parent})"),
            };
            let _ = writeln!(out, "{zxid} ! {kind} {path}{acls}");
        }

        let outcome = match &applied.outcome {
            Outcome::Opened { session, connection, timeout_ms, .. } => {
                format!("opened {session} at {connection} timeout={timeout_ms}")
            }
            Outcome::Attached { session, attachment, connection, previous, timeout_ms, .. } => {
                format!(
                    "attached {session} at {connection} after {previous} attachment={attachment} \
                     timeout={timeout_ms}"
                )
            }
            Outcome::AttachRejected { connection, session } => {
                format!("not attached {session} at {connection}")
            }
            Outcome::Answered { result, .. } => format!("← {}", format_result(result, None, full)),
            Outcome::Closed { session, attachment, seq, .. } => {
                let why = seq.map_or("expired".to_owned(), |seq| format!("closed by write {seq}"));
                format!("{why}: {session} attachment={attachment}")
            }
            Outcome::Fenced { attachment, seq, .. } => format!("fenced attachment={attachment} seq={seq}"),
            Outcome::WatchesUpdated { late_watches: late, rejected, .. } => {
                let mut text = "noted".to_owned();
                if *rejected > 0 {
                    let _ = write!(text, ", {rejected} left out");
                }
                if let Some(late) = late {
                    let _ = write!(text, ", late since {}:", late.relative_zxid);
                    for (name, paths) in KINDS.iter().zip(lists(late)) {
                        if !paths.is_empty() {
                            let _ = write!(text, " {name} {}", paths.join(" "));
                        }
                    }
                }
                text
            }
            Outcome::Duplicate => "repeat".to_owned(),
            Outcome::OutOfOrder => "gap".to_owned(),
            Outcome::ZnodeExpired => "reaped".to_owned(),
            Outcome::EventsConfirmed => "confirmed".to_owned(),
            Outcome::FeatureLevelRaised => "feature level raised".to_owned(),
            Outcome::Obsolete => "outlived".to_owned(),
            Outcome::ReconfigStarted { .. } => "the leader is to see to it".to_owned(),
            Outcome::MemberListSet => "the members are written down".to_owned(),
            Outcome::ClusterIdSet => "the ensemble has a name".to_owned(),
        };

        if let Some(OverQuota { path, resource, limit }) = applied.over_quota.as_deref() {
            let hardness = if limit.hard { "hard" } else { "soft" };
            let _ = writeln!(
                out,
                "{zxid} over the quota of {path}: {hardness} limit of {} {resource}",
                limit.max
            );
        }

        let _ = writeln!(out, "{zxid} {name} {outcome}");
        out
    }

    fn catch_up(&self, watches: &SetWatches, client: &Client) -> String {
        let identities = Identities { address: &client.address, authenticated: &client.identities };
        let recipient = recipient(client.session.unwrap_or(SessionId::NONE), identities);
        format_catch_up(&CatchUp::of_list(
            &self.machine,
            recipient,
            watches,
            &mut client.delivered.borrow_mut(),
        ))
    }

    fn quotas(&self) -> String {
        let limit = |limit: Option<QuotaLimit>| match limit {
            None => "unlimited".to_owned(),
            Some(QuotaLimit { max, hard: true }) => format!("{max} at most"),
            Some(QuotaLimit { max, hard: false }) => format!("{max} without a warning"),
        };
        let format_quota = |quota: Quota| {
            let QuotaLimits { count, bytes } = quota.limits;
            let count_limit = limit(count);
            let bytes_limit = limit(bytes);
            format!(
                "{} in {}: {} znodes, {count_limit}; {} bytes, {bytes_limit}\n",
                quota.path,
                quota.namespace(),
                quota.count,
                quota.bytes
            )
        };

        let mut lines: Vec<String> = self.machine.quotas().map(format_quota).collect();
        lines.sort();
        lines.concat()
    }

    fn watches(&self) -> String {
        let mut lines: Vec<String> = Vec::new();
        for record in self.machine.watches() {
            let name = self.clients.iter().find(|(_, client)| client.session == Some(record.session));
            let name = name.map_or("nobody", |(name, _)| name);
            for watch in &record.watches {
                let kind = KINDS[watch.kind as usize - 1];
                let fired = watch
                    .fired
                    .map_or(String::new(), |fired| format!(" spent {} {}", fired.zxid, fired.kind));
                lines.push(format!("{name} {} {kind} armed {}{fired}\n", record.path, watch.set_at));
            }
            for WatchTombstone { kind, by } in record.tombstones {
                let kind = KINDS[kind as usize - 1];
                let UpdateId { attachment, number } = by;
                let by = format!("attachment={attachment} number={number}");
                lines.push(format!("{name} {} {kind} taken away by {by}\n", record.path));
            }
        }

        lines.sort();
        lines.concat()
    }
}

/// The script's names for [`WatchKind::ALL`], in the same order.
const KINDS: [&str; 5] = ["data", "exist", "child", "persistent", "recursive"];

fn lists(watches: &SetWatches) -> [&Vec<Text>; 5] {
    [&watches.data, &watches.exist, &watches.child, &watches.persistent, &watches.recursive]
}

fn format_catch_up(catch_up: &CatchUp) -> String {
    let mut out = String::new();
    for event in &catch_up.events {
        let zxid = event.zxid.map_or("-1".to_owned(), |zxid| zxid.to_string());
        let _ = writeln!(out, "{zxid} ! {} {}", event.kind, event.path);
    }
    if catch_up.has_failed {
        out.push_str("a deletion is forgotten: the session must expire\n");
    }
    if catch_up.predates_logs {
        out.push_str("deletions from before the logs may be missing\n");
    }
    if catch_up.has_skipped_unconfirmed {
        out.push_str("deletions that were sent before cannot be repeated\n");
    }
    if !catch_up.is_complete {
        out.push_str("not the whole story\n");
    }
    for (kind, paths) in KINDS.iter().zip(lists(&catch_up.waiting)) {
        if !paths.is_empty() {
            let _ = writeln!(out, "waiting {kind} {}", paths.join(" "));
        }
    }
    out
}

fn write(verb: &str, words: &mut Words) -> Fallible<Write> {
    let version = Version::new(words.number("version")?.unwrap_or(-1));
    let acl = match words.value("acl").as_deref() {
        None => Some(vec![Acl::open()]),
        Some("null") => None,
        Some("empty") => Some(Vec::new()),
        Some(list) => Some(list.split(',').map(acl).collect::<Fallible<_>>()?),
    };

    Ok(match verb {
        "create" | "ensure" => {
            let kind = i32::from(words.flag("ephemeral")) + 2 * i32::from(words.flag("sequential"));
            let flags = words.number("flags")?.unwrap_or(kind);
            let ttl = words.number("ttl")?;
            let container = words.flag("container");
            let with_stat = words.flag("stat");
            let create = Create {
                path: words.next()?.into(),
                data: words.data(),
                acl,
                flags,
                ttl,
                container,
                with_stat,
            };
            if verb == "create" {
                Write::Create(create)
            } else {
                Write::Keeper(KeeperWrite::CreateIfNotExists(create))
            }
        }
        "absent" => Write::Keeper(KeeperWrite::CheckNotExists { path: words.next()?.into(), version }),
        "rmr" => {
            let znodes_max = words.number("limit")?.unwrap_or(u32::MAX);
            Write::Keeper(KeeperWrite::RemoveRecursive { path: words.next()?.into(), znodes_max })
        }
        "checkstat" => {
            let mut field = |name| words.number::<i64>(name).map(|value| value.unwrap_or(-1));
            let stat = Box::new(Stat {
                czxid: field("czxid")?,
                mzxid: field("mzxid")?,
                ctime: field("ctime")?,
                mtime: field("mtime")?,
                version: field("dversion")?.try_into()?,
                cversion: field("cversion")?.try_into()?,
                aversion: field("aversion")?.try_into()?,
                ephemeral_owner: field("owner")?,
                data_length: field("bytes")?.try_into()?,
                num_children: field("children")?.try_into()?,
                pzxid: field("pzxid")?,
            });
            Write::Keeper(KeeperWrite::CheckStat { path: words.next()?.into(), version, stat })
        }
        "raise" => {
            let mut number = |name| words.number(name).map(Option::unwrap_or_default);
            let version = number("dversion")?;
            let aversion = number("aversion")?;
            let sequence = number("sequence")?;
            let counters =
                |path: &str| proto::request::ZnodeCounters { path: path.into(), version, aversion, sequence };
            Write::RaiseCounters(words.next()?.split(',').map(counters).collect())
        }
        "delete" => Write::Delete { path: words.next()?.into(), version },
        "set" => Write::SetData { path: words.next()?.into(), data: words.data(), version },
        "setacl" => Write::SetAcl { path: words.next()?.into(), acl, version },
        "check" => Write::Check { path: words.next()?.into(), version },
        "reconfig" => Write::Reconfig(Reconfig {
            joining: words.value("joining").map(Text::from),
            leaving: words.value("leaving").map(Text::from),
            members: words.value("members").map(Text::from),
            version: words.number("config")?.unwrap_or(-1),
        }),
        "close" => Write::CloseSession,
        other => return Err(format!("no command {other}").into()),
    })
}

fn read(verb: &str, words: &mut Words) -> Fallible<Read> {
    Ok(match verb {
        "ephemerals" => Read::GetEphemerals { prefix: words.next().ok().map(Text::from) },
        "exists" => Read::Exists { path: words.next()?.into(), watch: false },
        "get" => Read::GetData { path: words.next()?.into(), watch: false },
        "getacl" => Read::GetAcl { path: words.next()?.into() },
        "ls" => Read::GetChildren { path: words.next()?.into(), watch: false },
        "ls2" => Read::GetChildren2 { path: words.next()?.into(), watch: false },
        "list" => {
            let details = Details { stats: words.flag("stats"), data: words.flag("data") };
            let details = (words.flag("details") || details != Details::default()).then_some(details);
            let ephemeral = words.number::<u8>("filter")?.map(|filter| filter == 2);
            Read::List(List { path: words.next()?.into(), watch: false, ephemeral, details })
        }
        "count" => Read::GetAllChildrenNumber { path: words.next()?.into() },
        other => return Err(format!("no command {other}").into()),
    })
}

/// Parses `scheme:id:cdrwa`, the format in which ACLs are printed.
fn acl(text: &str) -> Fallible<Acl> {
    let (scheme, rest) = text.split_once(':').ok_or("an ACL is scheme:id:permissions")?;
    let (id, letters) = rest.rsplit_once(':').ok_or("an ACL is scheme:id:permissions")?;
    let permission = |letter| match letter {
        'c' => Ok(Permissions::CREATE),
        'd' => Ok(Permissions::DELETE),
        'r' => Ok(Permissions::READ),
        'w' => Ok(Permissions::WRITE),
        'a' => Ok(Permissions::ADMIN),
        other => Err(format!("no permission {other}")),
    };
    let none = Ok(Permissions::from_bits(0));
    let permissions = letters.chars().map(permission).fold(none, |all, one| Ok::<_, String>(all? | one?))?;
    Ok(Acl { permissions, id: Id::new(scheme.to_owned(), id.to_owned()) })
}

fn format_result(result: &Result<Reply, Code>, read: Option<&Read>, full: bool) -> String {
    let format_error = |code: &Code| format!("{code:?} ({})", code.to_wire());
    let stat = |stat: &Stat, short: String| if full { format_stat(stat) } else { short };
    let version = |znode_stat: &Stat| stat(znode_stat, format!("version={}", znode_stat.version));
    let data = |data: &Option<ArcSlice<u8>>| match data {
        None => "null".to_owned(),
        Some(data) => format!("{:?}", String::from_utf8_lossy(data)),
    };
    let names = |names: &proto::Names| {
        let Some(
            Read::GetChildren { path, .. } | Read::GetChildren2 { path, .. } | Read::List(List { path, .. }),
        ) = read
        else {
            unreachable!()
        };
        names
            .iter()
            .map(|name| format!("{}/{name}", path.trim_end_matches('/')))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let paths = |paths: &[ZnodePath]| paths.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");

    match result {
        Err(code) => format_error(code),
        Ok(reply) => match reply {
            Reply::Empty => "done".to_owned(),
            Reply::Path(path) => path.to_string(),
            Reply::PathStat(path, znode_stat) => format!("{path} {}", version(znode_stat)),
            Reply::Stat(znode_stat) => {
                stat(znode_stat, format!("version={} aversion={}", znode_stat.version, znode_stat.aversion))
            }
            Reply::Data(value, stat) => format!("{} {}", data(value), version(stat)),
            Reply::Children(children) => format!("[{}]", names(children)),
            Reply::ChildrenStat(children, znode_stat) => {
                format!(
                    "[{}] {}",
                    names(children),
                    stat(znode_stat, format!("cversion={}", znode_stat.cversion))
                )
            }
            Reply::Acl(acl, znode_stat) => {
                format!(
                    "{} {}",
                    format_acl(acl),
                    stat(znode_stat, format!("aversion={}", znode_stat.aversion))
                )
            }
            Reply::Listing(listing) => {
                let details = listing.stats.iter().map(version).chain(listing.data.iter().map(data));
                format!("[{}] [{}]", names(&listing.names), details.collect::<Vec<_>>().join(" "))
            }
            Reply::Multi(results) | Reply::KeeperMultiRead(results) => {
                let one = |(index, (op, result)): (usize, &(OpCode, _))| {
                    let read = if let Some(Read::MultiRead(reads) | Read::KeeperMultiRead(reads)) = read {
                        reads.get(index)
                    } else {
                        None
                    };
                    format!("\n    {op:?} {}", format_result(result, read, full))
                };
                format!("all of {}{}", results.len(), results.iter().enumerate().map(one).collect::<String>())
            }
            Reply::MultiFailed { operations, failed_index, code } => {
                format!("none of {operations}: operation {failed_index} {}", format_error(code))
            }
            Reply::Ephemerals(ephemerals) => format!("[{}]", paths(ephemerals)),
            Reply::Count(count) => count.to_string(),
            other => format!("{other:?}"),
        },
    }
}

/// Formats the statistics with the names that the scripts contain.
fn format_statistics(stats: &StateStats) -> String {
    let counts = [
        ("znodes", stats.znodes as u64),
        ("ephemerals", stats.ephemerals as u64),
        ("data_bytes", stats.data_bytes),
        ("sessions", stats.sessions as u64),
        ("history_changes", stats.history_changes as u64),
        ("history_bytes", stats.history_bytes),
        ("watches", stats.watches as u64),
        ("watched_paths", stats.watched_paths as u64),
        ("watchers", stats.watchers as u64),
        ("watches_bytes", stats.watches_bytes),
        ("world_bytes", stats.state_bytes + stats.watches_bytes),
    ];
    let counts = counts.map(|(name, count)| format!("{name}: {count}")).join(", ");
    format!("Census {{ {counts} }}\n")
}

fn format_stat(stat: &Stat) -> String {
    let Stat { czxid, mzxid, ctime, mtime, version, cversion, aversion, .. } = stat;
    let Stat { ephemeral_owner, data_length, num_children, pzxid, .. } = stat;
    format!(
        "czxid={czxid:#x} mzxid={mzxid:#x} pzxid={pzxid:#x} ctime={ctime} mtime={mtime} version={version} \
         cversion={cversion} aversion={aversion} owner={ephemeral_owner:#x} bytes={data_length} children={num_children}"
    )
}

fn format_acl(acl: &[Acl]) -> String {
    acl.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// The words of a command. Reading a word removes it.
struct Words(Vec<String>);

impl Words {
    fn parse(line: &str) -> Self {
        Self(line.split_whitespace().map(|word| word.trim_matches('"').replace("\\0", "\0")).collect())
    }

    fn next(&mut self) -> Fallible<String> {
        if self.0.is_empty() { Err("a word is missing".into()) } else { Ok(self.0.remove(0)) }
    }

    /// Reads data: `null` for none, and empty data if no word is left.
    fn data(&mut self) -> Option<Bytes> {
        match self.next().unwrap_or_default() {
            null if null == "null" => None,
            data => Some(data.into()),
        }
    }

    fn flag(&mut self, name: &str) -> bool {
        let found = self.0.iter().position(|word| word == name);
        found.map(|index| self.0.remove(index)).is_some()
    }

    fn value(&mut self, key: &str) -> Option<String> {
        let index =
            self.0.iter().position(|word| word.split_once('=').is_some_and(|(name, _)| name == key))?;
        self.0.remove(index).split_once('=').map(|(_, value)| value.to_owned())
    }

    fn number<T: std::str::FromStr>(&mut self, key: &str) -> Fallible<Option<T>>
    where
        T::Err: Error + 'static,
    {
        Ok(self.value(key).map(|value| value.parse()).transpose()?)
    }

    fn list(&mut self, key: &str) -> Vec<Text> {
        let value = self.value(key).unwrap_or_default();
        value.split(',').filter(|path| !path.is_empty()).map(Text::from).collect()
    }

    /// The operations between vertical bars.
    fn split(&mut self) -> Vec<Self> {
        let words = std::mem::take(&mut self.0);
        words
            .split(|word| word == "|")
            .filter(|words| !words.is_empty())
            .map(|operation| Self(operation.to_vec()))
            .collect()
    }

    fn end(&self) -> Fallible<()> {
        if self.0.is_empty() { Ok(()) } else { Err(format!("unexpected words {:?}", self.0).into()) }
    }
}
