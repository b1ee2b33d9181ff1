//! Runs a golden trace with real members and clients, and prints what the clients received.
//!
//! A trace is a script of commands, such as `ann get /a watch` or `kill home`, each followed by its
//! expected output. `home` names the member of most clients. `main.rs` lists all commands.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use harness::codes::{NO_AUTH, NO_NODE, NO_WATCHER};
use harness::connection::Reply;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::permissions::ALL_PERMISSIONS;
use harness::watches::{ANY_WATCHER_TYPE, ReconnectBehavior, Watch};
use harness::{Ensemble, EnsembleOptions, Op, wait};

use crate::Fallible;
use crate::client::{Client, Received};

#[derive(Default)]
pub(crate) struct TraceRunner {
    ensemble: Option<Ensemble>,
    /// Members by their names in the script.
    roles: BTreeMap<String, usize>,
    clients: BTreeMap<String, Client>,
    /// Zxids of the successful writes, in order.
    writes: Vec<i64>,
    /// Number of snapshots that `home` has received so far.
    snapshots: usize,
    /// Whether the log is compacted so early that even a short downtime requires a snapshot.
    lagging: bool,
    /// Zxid of the last write before a member was disconnected.
    disconnect_zxid: i64,
}

/// Upper bound on a script's log entries that are not client writes.
const OTHER_ENTRIES_MAX: i64 = 100;

impl goldenscript::Runner for TraceRunner {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &Self::Command, _: &goldenscript::Context) -> Fallible<String> {
        let mut words = Words(command.name.split_whitespace().map(str::to_owned).collect());
        let first = words.next()?;
        let actors = match first.as_str() {
            "members" => self.members(&mut words).map(|()| Vec::new()),
            "home" if self.roles.is_empty() => self.assign_roles(&mut words).map(|()| Vec::new()),
            "home" => self.wait_for_snapshot(&mut words).map(|()| Vec::new()),
            "kill" | "start" | "stop" | "pause" | "continue" | "cut-off" | "disconnect" | "rejoin" => {
                self.run_fault(&first, &mut words).map(|()| Vec::new())
            }
            names => self.run_clients(names, &mut words),
        }?;

        words.end()?;
        Ok(self.print_received(&actors))
    }

    fn end_script(&mut self) -> Fallible<()> {
        for (name, client) in &mut self.clients {
            let rest = client.take_received();
            assert!(rest.is_empty(), "packets of {name} were not printed: {rest:?}");
        }
        Ok(())
    }
}

impl TraceRunner {
    fn members(&mut self, words: &mut Words) -> Fallible<()> {
        let mut options = EnsembleOptions::members(3);
        if words.flag("wired") {
            options = options.with_relays();
        }
        self.lagging = words.flag("lagging");
        if self.lagging {
            options =
                options.with_config_line("corral.snapshotEvery=50").with_config_line("corral.logKeep=10");
        }

        self.ensemble = Some(Ensemble::start(&options));
        Ok(())
    }

    fn assign_roles(&mut self, words: &mut Words) -> Fallible<()> {
        let ensemble = self.ensemble()?;
        let leader = ensemble.wait_for_leader();
        let mut others = ensemble.ids().filter(|id| *id != leader);
        let roles = match words.next()?.as_str() {
            "leads" => vec![("home", Some(leader)), ("second", others.next()), ("third", others.next())],
            "follows" => vec![("leader", Some(leader)), ("home", others.next()), ("third", others.next())],
            other => return Err(format!("unknown role of home: {other}").into()),
        };

        let roles =
            roles.into_iter().map(|(name, id)| Ok((name.to_owned(), id.ok_or("fewer than three members")?)));
        self.roles = roles.collect::<Fallible<_>>()?;
        Ok(())
    }

    fn run_fault(&mut self, fault: &str, words: &mut Words) -> Fallible<()> {
        let role = words.next()?;
        let members = match role.as_str() {
            "all" => self.roles.values().copied().collect(),
            role => vec![self.member(role)?],
        };

        if fault == "disconnect" {
            self.disconnect_zxid = self.writes.last().copied().unwrap_or_default();
        }
        let compacted_to = self.disconnect_zxid + OTHER_ENTRIES_MAX;
        let needs_snapshot = self.lagging && fault == "rejoin";
        let ensemble = self.ensemble()?;
        if needs_snapshot {
            // Raft keeps the entries that it is sending to a member until it notices that the
            // member is gone. The leader may change meanwhile.
            wait::until("the log that home needs was compacted", || {
                let purged = ensemble.metric_if_serving(ensemble.leader()?, "corral_log_purged")?;
                (purged > compacted_to).then_some(())
            });
        }

        for member in members {
            match fault {
                "kill" => ensemble.kill(member),
                "start" => ensemble.start_member(member),
                "stop" => drop(ensemble.stop(member)),
                "pause" => ensemble.pause(member),
                "continue" => ensemble.resume(member),
                "cut-off" => ensemble.isolate(member),
                "disconnect" => ensemble.disconnect(member),
                _ => ensemble.reconnect(member),
            }
        }
        Ok(())
    }

    fn wait_for_snapshot(&mut self, words: &mut Words) -> Fallible<()> {
        for word in ["has", "it", "from", "a", "snapshot"] {
            words.expect(word)?;
        }

        let home = self.member("home")?;
        let previous = self.snapshots;
        let ensemble = self.ensemble()?;
        self.snapshots = wait::until("home received another snapshot", || {
            let count = ensemble.log(home).matches("the state was replaced by a snapshot").count();
            (count > previous).then_some(count)
        });
        Ok(())
    }

    /// Runs a command for each named client in turn. Returns their names.
    fn run_clients(&mut self, names: &str, words: &mut Words) -> Fallible<Vec<String>> {
        let verb = words.next()?;
        let arguments = std::mem::take(&mut words.0);
        let actors: Vec<String> = names.split(',').map(str::to_owned).collect();

        for name in &actors {
            words.0.clone_from(&arguments);
            if verb == "opens" {
                let member = self.member(&words.next()?)? - 1;
                let behavior = parse_behavior(&words.next_or("nothing"))?;
                let timeout_ms = words.number("timeout")?.unwrap_or(60_000);
                let client = Client::open(&self.ensemble()?.addresses(), member, behavior, timeout_ms)?;
                self.clients.insert(name.clone(), client);
                continue;
            }
            self.run_client(name, &verb, words)?;
        }
        Ok(actors)
    }

    /// Runs one command of one client. `words` has its arguments.
    fn run_client(&mut self, name: &str, verb: &str, words: &mut Words) -> Fallible<()> {
        if verb == "reads" {
            return self.reads_while_another_sets(name, words);
        }

        let of = words.value("of");
        let mut of: Option<Vec<String>> = of.map(|paths| paths.split(',').map(str::to_owned).collect());
        let full = words.flag("full");
        let member = if verb == "returns" { Some(self.member(&words.next()?)? - 1) } else { None };
        let client = self.clients.get_mut(name).ok_or_else(|| format!("unknown client: {name}"))?;
        if full {
            of.get_or_insert_default().extend(client.fill_watch_list());
        }

        match verb {
            "get" | "exists" | "ls" => {
                let path = words.next()?;
                let watch = words.flag("watch");
                let op = match verb {
                    "get" => Op::get_data(&path, watch),
                    "exists" => Op::exists(&path, watch),
                    _ => Op::get_children(&path, watch),
                };
                let reply = client.call(&op)?;
                let kind = match verb {
                    "get" => Watch::Data,
                    "exists" => Watch::Exists,
                    _ => Watch::Child,
                };
                if watch && let Some(kind) = kind.after_reply(reply.err) {
                    client.watches.insert((kind, path));
                }
                client.record_reply(describe(verb, &reply));
            }
            "watches" => {
                let watch = parse_watch(&words.next()?)?;
                let path = words.next()?;
                let reply = client.call(&watch.set_request(&path))?;
                client.watches.insert((watch, path));
                client.record_reply(describe(verb, &reply));
            }
            "remembers" => {
                client.watches.insert((parse_watch(&words.next()?)?, words.next()?));
            }
            "unwatches" => {
                let only = if words.flag("any") { None } else { Some(parse_watch(&words.next()?)?) };
                let path = words.next()?;
                let reply = client.call(&match only {
                    Some(watch) => watch.remove_request(&path),
                    None => Op::remove_watches(&path, ANY_WATCHER_TYPE),
                })?;
                client.watches.retain(|(watch, watched)| {
                    *watched != path || only.is_some_and(|only| only != watch.slot())
                });
                client.record_reply(describe(verb, &reply));
            }
            "creates" => {
                let flags = if words.flag("ephemeral") { EPHEMERAL } else { PERSISTENT };
                let path = words.next()?;
                let data = words.next_or("");
                let reply = client.call(&Op::create(&path, data.as_bytes(), flags))?;
                client.record_write(&reply, describe(verb, &reply));
            }
            "sets" => {
                let times: Option<u32> = words.number("times")?;
                let bytes: usize = words.number("bytes")?.unwrap_or(0);
                let path = words.next()?;
                let data = words.next_or(&"x".repeat(bytes));
                for _ in 1..times.unwrap_or(1) {
                    client.call(&Op::set_data(&path, data.as_bytes(), -1))?;
                }
                let reply = client.call(&Op::set_data(&path, data.as_bytes(), -1))?;
                client.record_write(&reply, describe(verb, &reply));
            }
            "deletes" => {
                let reply = client.call(&Op::delete(&words.next()?))?;
                client.record_write(&reply, describe(verb, &reply));
            }
            "shuts" | "frees" => {
                let (scheme, id) = if verb == "shuts" { ("auth", "") } else { ("world", "anyone") };
                let reply = client.call(&Op::set_acl(&words.next()?, ALL_PERMISSIONS, scheme, id))?;
                client.record_write(&reply, describe(verb, &reply));
            }
            "proves" => {
                let reply = client.call(&Op::auth("digest", words.next()?.as_bytes()))?;
                client.record_reply(describe(verb, &reply));
            }
            "hears" => {
                client.call(&Op::sync("/"))?;
                client.call(&Op::ping())?;
                client.record_if_nothing();
            }
            "pings" => {
                client.call(&Op::ping())?;
                client.record_if_nothing();
            }
            "awaits" => {
                for _ in 0..words.next_or("1").parse()? {
                    client.await_event()?;
                }
            }
            "leaves" => client.disconnect(),
            "loses" => {
                client.read_until_disconnected()?;
                client.record_reply("disconnected".to_owned());
            }
            "closes" => {
                let reply = client.call(&Op::close_session())?;
                client.record_write(&reply, describe(verb, &reply));
                client.disconnect();
            }
            "returns" => {
                if client.reconnect(member.ok_or("a member to return to is missing")?)? {
                    client.record_reply("connected".to_owned());
                    client.set_watches(of.as_deref())?;
                } else {
                    client.record_reply("session expired".to_owned());
                }
            }
            "adds" => client.set_watches(of.as_deref())?,
            other => return Err(format!("unknown command: {other}").into()),
        }
        Ok(())
    }

    /// One client reads with a watch and with many requests in flight, while another writes. The
    /// event of each change must arrive between the last read without the change and the first one
    /// with it.
    fn reads_while_another_sets(&mut self, name: &str, words: &mut Words) -> Fallible<()> {
        let path = words.next()?;
        words.expect("while")?;
        let writer = words.next()?;
        words.expect("sets")?;
        let times: i32 = words.number("times")?.ok_or("`times` is missing")?;

        let mut writing = self.clients.remove(&writer).ok_or("unknown writer")?;
        let client = self.clients.get_mut(name).ok_or("unknown reader")?;
        let read = Op::get_data(&path, true);
        let set = Op::set_data(&path, b"", -1);
        let mut version = client.call(&read)?.data().1.version;
        client.watches.insert((Watch::Data, path.clone()));
        let last = version + times;

        let written = std::thread::spawn(move || {
            for _ in 0..times {
                let reply = writing.call(&set).map_err(|error| error.to_string())?;
                assert_eq!(reply.err, 0, "the write failed");
            }
            Ok::<_, String>(writing)
        });

        let mut in_flight = VecDeque::new();
        let mut replies = 0;
        let mut changes = 0;
        while version < last || !in_flight.is_empty() {
            while version < last && in_flight.len() < READS_IN_FLIGHT {
                // The reply to a ping has a zxid too.
                in_flight.push_back((client.send(&read)?, client.send(&Op::ping())?));
            }
            let (read, ping) = in_flight.pop_front().ok_or("no request is in flight")?;
            let new_version = client.reply_to(read)?.data().1.version;

            let events = client.take_received();
            let late = events.iter().any(|event| matches!(event, Received::Event { late: true, .. }));
            if late || events.len() != usize::from(new_version != version) {
                return Err(format!(
                    "events between version {version} and version {new_version}: {events:?}"
                )
                .into());
            }

            client.watches.insert((Watch::Data, path.clone()));
            version = new_version;
            replies += 1;
            changes += events.len();
            client.reply_to(ping)?;
        }

        if changes < 10 {
            return Err(format!("{replies} replies showed only {changes} of {times} changes").into());
        }

        client.record_reply(format!("version {version}, each change told in front of what showed it"));
        let writing = written.join().map_err(|_| "the writer failed")??;
        self.clients.insert(writer, writing);
        Ok(())
    }

    fn print_received(&mut self, actors: &[String]) -> String {
        let mut groups: Vec<(Vec<&str>, Vec<Received>)> = Vec::new();
        for name in actors {
            let Some(client) = self.clients.get_mut(name) else { continue };
            let packets = client.take_received();
            self.writes.extend(packets.iter().filter_map(|packet| match packet {
                Received::Reply { zxid, .. } => *zxid,
                Received::Event { .. } | Received::Nothing => None,
            }));
            match groups.iter_mut().find(|(_, other)| *other == packets) {
                Some((names, _)) => names.push(name),
                None => groups.push((vec![name], packets)),
            }
        }

        let mut out = String::new();
        for (names, packets) in groups {
            let names = names.join(",");
            for packet in packets {
                let _ = writeln!(out, "{}", self.format_received(&names, &packet));
            }
        }
        out
    }

    fn format_received(&self, names: &str, received: &Received) -> String {
        match received {
            Received::Reply { zxid: Some(zxid), text } => {
                format!("{} {names} ← {text}", self.write_number(*zxid))
            }
            Received::Reply { zxid: None, text } => format!("{names} ← {text}"),
            Received::Nothing => format!("{names} heard nothing"),
            Received::Event { zxid, kind, path, late, expected } => {
                let late = if *late { ", late" } else { "" };
                let unasked = if *expected { "" } else { ", unasked" };
                format!("{} {names} ! {kind} {path}{late}{unasked}", self.write_number(*zxid))
            }
        }
    }

    /// Returns the number of a write, or that of the write before it if no client of the script
    /// requested this one.
    fn write_number(&self, zxid: i64) -> String {
        if zxid < 0 {
            return zxid.to_string();
        }
        let before = self.writes.partition_point(|known| *known < zxid);
        match self.writes.get(before) {
            Some(known) if *known == zxid => (before + 1).to_string(),
            _ => format!("{before}+"),
        }
    }

    fn ensemble(&mut self) -> Fallible<&mut Ensemble> {
        self.ensemble.as_mut().ok_or_else(|| "the script has started no members".into())
    }

    fn member(&self, role: &str) -> Fallible<usize> {
        self.roles.get(role).copied().ok_or_else(|| format!("unknown member: {role}").into())
    }
}

/// Number of reads that a client has in flight.
const READS_IN_FLIGHT: usize = 16;

fn parse_behavior(word: &str) -> Fallible<ReconnectBehavior> {
    match word {
        "set-watches-2" => Ok(ReconnectBehavior::SetWatches2),
        "set-watches" => Ok(ReconnectBehavior::SetWatches),
        "nothing" => Ok(ReconnectBehavior::Nothing),
        other => Err(format!("unknown reconnect behaviour: {other}").into()),
    }
}

fn parse_watch(word: &str) -> Fallible<Watch> {
    match word {
        "data" => Ok(Watch::Data),
        "child" => Ok(Watch::Child),
        "persistent" => Ok(Watch::Persistent),
        "recursive" => Ok(Watch::Recursive),
        other => Err(format!("unknown kind of watch: {other}").into()),
    }
}

fn describe(verb: &str, reply: &Reply) -> String {
    match (reply.err, verb) {
        (0, "get") => {
            let (data, stat) = reply.data();
            format!("{:?} version {}", String::from_utf8_lossy(&data.unwrap_or_default()), stat.version)
        }
        (0, "exists") => format!("version {}", reply.stat().version),
        (0, "sets") => format!("version {}", reply.stat().version),
        (0, "ls") => format!("[{}]", reply.children().join(" ")),
        (0, "creates") => reply.path(),
        (0, _) => "done".to_owned(),
        (NO_NODE, _) => "no node".to_owned(),
        (NO_AUTH, _) => "not allowed".to_owned(),
        (NO_WATCHER, _) => "no watch".to_owned(),
        (err, _) => format!("error {err}"),
    }
}

/// The words of a command, consumed one by one.
struct Words(Vec<String>);

impl Words {
    fn next(&mut self) -> Fallible<String> {
        if self.0.is_empty() { Err("an argument is missing".into()) } else { Ok(self.0.remove(0)) }
    }

    fn next_or(&mut self, default: &str) -> String {
        self.next().unwrap_or_else(|_| default.to_owned())
    }

    fn expect(&mut self, word: &str) -> Fallible<()> {
        let next = self.next()?;
        if next == word { Ok(()) } else { Err(format!("expected `{word}`, got `{next}`").into()) }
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
        T::Err: std::error::Error + 'static,
    {
        Ok(self.value(key).map(|value| value.parse()).transpose()?)
    }

    fn end(&self) -> Fallible<()> {
        if self.0.is_empty() { Ok(()) } else { Err(format!("unexpected arguments: {:?}", self.0).into()) }
    }
}
