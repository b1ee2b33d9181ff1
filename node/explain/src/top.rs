//! Answers `corral top`, which lists the sessions, addresses and paths that cause the most load.
//!
//! Connections count their own requests. The paths of writes come from the history, and those of
//! reads from a sample, so the rates per path are estimates.
//!
//! Each member sums up the load of its own clients in a [`MemberLoad`], and [`top`] merges these.
//! Throughout the file, `by` is the rate to sort by, and `depth` is the number of path components
//! by which paths are grouped: at depth 2, `/app/jobs/17` counts as `/app/jobs`.
use std::collections::BTreeMap;
use std::net::IpAddr;

use machine::Millis;
use node_core::context::ServerContext;
use node_telemetry::recorder::connections::Load;
use proto::limits::{PAGE_ROWS_MAX, READS_PER_SAMPLE, TOP_CHANGES_MAX};
use proto::{SessionId, Zxid};
use serde::{Deserialize, Serialize};

use crate::answer::{Answer, Block, Cell, Conclusion, Evidence, Link, Tone, format};
use crate::history::search_history;
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection};
use crate::question::Question;

/// The values of the parameter `by`. `requests` are reads and writes together.
const ORDERS: [&str; 6] = ["requests", "reads", "writes", "bytes", "errors", "events"];

const RATE_COLUMNS: [&str; 5] =
    ["reads_per_second", "writes_per_second", "errors_per_second", "events_per_second", "bytes_per_second"];

/// The fields of a [`Load`] as rates per second, in the order of [`RATE_COLUMNS`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Rates([f32; 5]);

/// The load of one member's clients.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MemberLoad {
    total: Rates,
    /// When its records begin, if that is within the window.
    #[serde(default)]
    begins: Option<Millis>,
    /// The busiest sessions, each with its client's address.
    sessions: Vec<((SessionId, IpAddr), Rates)>,
    /// The busiest client addresses.
    addresses: Vec<(IpAddr, Rates)>,
    /// The groups of paths with the most sampled reads.
    paths: Vec<(String, Rates)>,
}

impl MemberLoad {
    /// Aggregates the records from `since` on. If a ring buffer has dropped some of them, its rates
    /// cover only the time that it has. A restart does not shorten the window, because the member
    /// had no clients while it was down.
    pub(super) fn of(context: &ServerContext, since: Millis, by: &str, depth: usize) -> Self {
        let now = runtime::wall();
        // The seconds that a ring covers, given the time at which it begins. At least 100 ms.
        let seconds_since =
            |ring_start: Option<Millis>| (now - since.max(ring_start.unwrap_or(since))).max(100) as f32 / 1e3;

        let mut loads = context.stats.unrecorded_loads();
        let records = context.recorder.connections();
        loads.extend(records.loads.iter().copied());
        let begins = records.loads.cut_at(|load| load.time, now).filter(|time| *time > since);
        let seconds = seconds_since(begins);
        let per_sample = READS_PER_SAMPLE as f32 / seconds_since(records.reads.cut_at(|read| read.time, now));
        let reads: Vec<_> =
            records.reads.iter_from(|read| read.time < since).map(|read| read.path.clone()).collect();
        drop(records);

        let loads = loads
            .iter()
            .filter(|entry| entry.time >= since)
            .map(|entry| (entry, Rates::of(entry.load, seconds)));
        let reads = reads.iter().map(|path| (group(path, depth), Rates([per_sample, 0.0, 0.0, 0.0, 0.0])));
        Self {
            begins,
            total: loads.clone().fold(Rates::default(), |sum, (_, rates)| sum.plus(rates)),
            sessions: ranked(
                loads.clone().map(|(entry, rates)| ((entry.session, entry.address), rates)),
                by,
                PAGE_ROWS_MAX,
            ),
            addresses: ranked(loads.map(|(entry, rates)| (entry.address, rates)), by, PAGE_ROWS_MAX),
            paths: ranked(reads, "reads", PAGE_ROWS_MAX),
        }
    }
}

/// Answers `corral top`.
pub(super) fn top(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Answer, Rejection> {
    let by = parameters.choice("by", &ORDERS)?;
    let window = parameters.number("window", 1..=600)?.unwrap_or(10);
    let depth = parameters.number("depth", 1..=64)?.unwrap_or(2);
    let rows = parameters.number("limit", 1..=PAGE_ROWS_MAX as i64)?.unwrap_or(10) as usize;
    let since = inquiry.now - window * 1_000;
    let members =
        inquiry.gather::<MemberLoad>(&Question::Load { since, by: by.to_owned(), depth: depth as usize });

    let [window_text, depth_text] = [window, depth].map(|number| number.to_string());
    let mut answer =
        Answer::new("Load", &["top", "--by", by, "--window", &window_text, "--depth", &depth_text]);
    answer.controls = controls(&Link::to("top").with("by", by).with("window", window).with("depth", depth));
    if !inquiry.context.recorder.is_on() {
        return Ok(Answer { conclusion: Some(Conclusion::unknown("`corral.recorderMiB` is 0")), ..answer });
    }

    let total = members.values().fold(Rates::default(), |sum, member| sum.plus(member.total));
    let [reads, writes, _, events, _] = total.0.map(Cell::Rate);
    let span = format::counted(window as usize, "second");
    let text = format!("{reads} reads, {writes} writes and {events} events a second in the last {span}.");
    let text = text + " A multi counts as one write, whatever the number of its changes.";
    let shortened = members.iter().filter_map(|(id, member)| {
        let span = format::millis(inquiry.now - member.begins?);
        Some(Evidence::recorded(None, format!("The rates of member {id} cover only the last {span}.")))
    });
    answer.conclusion = Some(Conclusion::new("measured", Tone::Neutral, text).because(shortened));

    let sessions = members.values().flat_map(|member| member.sessions.iter().copied());
    let sessions = busiest(inquiry, sessions, by, rows, "sessions")
        .map(|((id, address), rates)| rates.row(vec![Cell::Session(id), Cell::Address(address.to_string())]));
    answer.add_table("sessions", &[&["session", "address"][..], &RATE_COLUMNS].concat(), sessions.collect());

    let addresses = members.values().flat_map(|member| member.addresses.iter().copied());
    let addresses = busiest(inquiry, addresses, by, rows, "addresses")
        .map(|(address, rates)| rates.row(vec![Cell::Address(address.to_string())]));
    answer.add_table("addresses", &[&["address"][..], &RATE_COLUMNS].concat(), addresses.collect());

    // The members have sampled the reads, and the history has the writes.
    let read_paths = members.into_values().flat_map(|member| member.paths);
    let paths = read_paths.chain(changed_paths(inquiry, since, depth as usize));
    let path_order = if matches!(by, "reads" | "writes") { by } else { "requests" };
    let paths =
        busiest(inquiry, paths, path_order, rows, "paths").map(|(group, rates)| path_row(&group, rates));
    answer.add_table("paths", &["path", "sampled_reads_per_second", "changes_per_second"], paths.collect());
    answer.mark_excerpts();
    Ok(answer)
}

/// The links that change the window, the order and the depth. `link` is the present page.
fn controls(link: &Link) -> Vec<Block> {
    let windows = [("10 seconds", 10), ("1 minute", 60), ("10 minutes", 600)];
    let windows = windows.map(|(name, seconds)| (name.to_owned(), link.clone().with("window", seconds)));
    let orders = ORDERS.map(|order| (order.to_owned(), link.clone().with("by", order)));
    let depths = [1, 2, 3, 8].map(|depth| (format!("depth {depth}"), link.clone().with("depth", depth)));

    vec![
        Block::Choices(windows.into(), link.clone()),
        Block::Choices(orders.into(), link.clone()),
        Block::Choices(depths.into(), link.clone()),
    ]
}

/// The row of a group of paths. A group with a `*` links to the znode above it.
fn path_row(group: &str, Rates([reads, changes, ..]): Rates) -> Vec<Cell> {
    let znode = match group.split_once('*') {
        Some((before, _)) => proto::path::parent(before).unwrap_or("/"),
        None => group,
    };
    let link = Cell::Link(group.to_owned(), Link::to("znode").with("path", znode));
    vec![link, Cell::Rate(reads), Cell::Rate(changes)]
}

/// Evidence naming the session with the most writes in the last 10 seconds.
pub(super) fn busiest_writer(inquiry: &mut Inquiry<'_>) -> Option<Evidence> {
    let question = Question::Load { since: inquiry.now - 10_000, by: "writes".to_owned(), depth: 1 };
    let sessions = inquiry.gather::<MemberLoad>(&question).into_values().flat_map(|member| member.sessions);
    let ((id, address), rates) = ranked(sessions, "writes", 1).pop()?;
    let rate = Cell::Rate(rates.by("writes"));
    Some(
        Evidence::recorded(
            None,
            format!("The busiest writer is session {id} from {address}: {rate} a second."),
        )
        .about(id),
    )
}

/// The rate of changes for each group of paths, from the newest changes since a time.
fn changed_paths(inquiry: &mut Inquiry<'_>, since: Millis, depth: usize) -> Vec<(String, Rates)> {
    let records = inquiry.context.recorder.applied_records();
    let Some(first) = records.authors.first_after(since) else { return Vec::new() };
    let records_begin = records.complete_after(records.authors.cut_at()).map_or(since, |start| start.time);
    drop(records);

    let mut paths = Vec::new();
    let mut oldest = Zxid::ZERO;
    search_history(inquiry, "/", None, |change| {
        let is_wanted = change.zxid >= first.zxid && paths.len() < TOP_CHANGES_MAX;
        if is_wanted {
            paths.push(change.path);
            oldest = change.zxid;
        }
        is_wanted
    });

    let oldest =
        inquiry.context.recorder.applied_records().authors.get(oldest).map(|transaction| transaction.at.time);
    // If the search stopped at its limit, the changes cover a shorter time.
    let since =
        if paths.len() == TOP_CHANGES_MAX { oldest.unwrap_or(since) } else { since.max(records_begin) };

    // Each change counts as one write in that time.
    let each = Rates([0.0, 1e3 / (inquiry.now - since).max(100) as f32, 0.0, 0.0, 0.0]);
    paths.iter().map(|path| (group(path, depth), each)).collect()
}

/// The first `depth` components of a path. A name that ends in a sequence number becomes `*`.
fn group(path: &str, depth: usize) -> String {
    let names = path.split('/').skip(1).take(depth);
    let folded = names.map(|name| if proto::path::sequence_number(name).is_some() { "*" } else { name });
    // Truncate, so that a member's reply stays small however long its clients' paths are.
    folded.flat_map(|name| ['/'].into_iter().chain(name.chars())).take(200).collect()
}

/// Like [`ranked`], and notes in the answer if there are more.
fn busiest<K: Ord>(
    inquiry: &mut Inquiry<'_>,
    items: impl Iterator<Item = (K, Rates)>,
    by: &str,
    rows: usize,
    noun: &str,
) -> std::vec::IntoIter<(K, Rates)> {
    let mut ranked = ranked(items, by, rows + 1);
    if ranked.len() > rows {
        inquiry.omissions.push(format!("Only the {rows} busiest {noun} are listed."));
    }
    ranked.truncate(rows);
    ranked.into_iter()
}

/// Sums the rates by key, and returns the highest ones.
fn ranked<K: Ord>(items: impl Iterator<Item = (K, Rates)>, by: &str, rows: usize) -> Vec<(K, Rates)> {
    let mut sums = BTreeMap::<K, Rates>::new();
    for (key, rates) in items {
        let sum = sums.entry(key).or_default();
        *sum = sum.plus(rates);
    }

    let mut ranked: Vec<_> = sums.into_iter().filter(|(_, rates)| rates.by(by) > 0.0).collect();
    ranked.sort_by(|(_, one), (_, other)| other.by(by).total_cmp(&one.by(by)));
    ranked.truncate(rows);
    ranked
}

impl Rates {
    fn of(Load { reads, writes, errors, events, bytes }: Load, seconds: f32) -> Self {
        Self([reads, writes, errors, events, bytes].map(|count| count as f32 / seconds))
    }

    fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] + other.0[at]))
    }

    fn by(self, order: &str) -> f32 {
        let [reads, writes, errors, events, bytes] = self.0;
        match order {
            "reads" => reads,
            "writes" => writes,
            "errors" => errors,
            "events" => events,
            "bytes" => bytes,
            _ => reads + writes,
        }
    }

    fn row(self, mut cells: Vec<Cell>) -> Vec<Cell> {
        let [counts @ .., bytes] = self.0;
        cells.extend(counts.map(Cell::Rate).into_iter().chain([Cell::Bytes(bytes as u64)]));
        cells
    }
}

#[test]
fn paths_are_grouped_by_depth_and_without_sequence_numbers() {
    assert_eq!(group("/a/b/c", 2), "/a/b");
    assert_eq!(group("/locks/_c_4f1e-lock-0000000007", 8), "/locks/*");
    assert_eq!([group("/", 2), group("no path", 2)], ["/", ""]);
}
