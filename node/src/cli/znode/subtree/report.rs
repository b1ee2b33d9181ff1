//! Prints what a dump, a load or a copy has done or would do, and what it could not bring back.
use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::Result;
use node_remote::text::visible;
use serde_json::{Value, json};

use super::Existing;
use super::image::{Image, Origin};
use super::plan::{AclMatch, Plan, Presence};
use crate::cli::output::{print, print_json, print_note};
use crate::cli::znode::target::without_chroot;

/// Exit code if nothing is known to differ, but not all could be read. `corral compare` has it too.
const EXIT_INCOMPLETE: u8 = 3;

/// What there is to say about a znode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Missing,
    Equal,
    Differs,
    Unfinished,
    Unreadable,
    Extra,
    Ephemeral,
    CounterAdvanced,
    CounterBehind,
}

impl Finding {
    const ALL: [Self; 9] = [
        Self::Missing,
        Self::Equal,
        Self::Differs,
        Self::Unfinished,
        Self::Unreadable,
        Self::Extra,
        Self::Ephemeral,
        Self::CounterAdvanced,
        Self::CounterBehind,
    ];

    /// Its permanent word, and what becomes of such znodes.
    const fn describe(self, existing: Existing) -> (&'static str, &'static str) {
        match (self, existing) {
            (Self::Missing, _) => ("missing", "created"),
            (Self::Equal, _) => ("equal", "left as they are"),
            (Self::Differs, Existing::Refuse) => ("differs", "a reason to refuse"),
            (Self::Differs, Existing::Keep) => ("differs", "left as they are"),
            (Self::Differs, Existing::Overwrite) => ("differs", "overwritten"),
            (Self::Unfinished, _) => ("unfinished", "parents that lose the ACL entry of an interrupted run"),
            (Self::Unreadable, _) => ("unreadable", "left as they are: their ACLs hide whether they differ"),
            (Self::Extra, _) => ("extra", "only in the target, and left with their subtrees"),
            (Self::Ephemeral, _) => ("ephemeral", "left out: only their own sessions can create them"),
            (Self::CounterAdvanced, _) => {
                ("counter_advanced", "parents that continue their sequence numbers")
            }
            (Self::CounterBehind, _) => {
                ("counter_behind", "parents that would use sequence numbers again, unless --counters all")
            }
        }
    }
}

/// The result of a load or a copy.
pub(super) struct Report {
    existing: Existing,
    is_dry_run: bool,
    counts: BTreeMap<Finding, usize>,
    /// For a dry run: each finding with its path, and with the parts that differ.
    differences: Vec<(Finding, String, Vec<&'static str>)>,
    notes: Vec<String>,
    /// For a dry run: why the command would write nothing.
    pub(super) refusal: Option<anyhow::Error>,
}

impl Report {
    /// Describes a plan.
    pub(super) fn new(plan: &Plan<'_>, chroot: &str) -> Self {
        let is_dry_run = plan.options.dry_run;
        let (mut counts, mut differences) = (BTreeMap::new(), Vec::new());
        let mut add = |finding, path: &str, parts| {
            *counts.entry(finding).or_default() += 1;
            if is_dry_run && finding != Finding::Equal {
                differences.push((finding, without_chroot(chroot, path).to_owned(), parts));
            }
        };
        for (index, presence) in plan.presences.iter().enumerate() {
            let path = plan.path(index);
            let finding = match presence {
                Presence::Missing => Finding::Missing,
                Presence::Skipped => Finding::Ephemeral,
                _ if presence.differs() => Finding::Differs,
                Presence::Present(found) if found.acl == AclMatch::Unfinished => Finding::Unfinished,
                _ if presence.is_uncertain() => Finding::Unreadable,
                _ => Finding::Equal,
            };
            add(finding, &path, different_parts(*presence));
            match (plan.advances_counter[index], plan.counter_lags[index]) {
                (true, _) => add(Finding::CounterAdvanced, &path, Vec::new()),
                (false, 1..) => add(Finding::CounterBehind, &path, Vec::new()),
                (false, 0) => {}
            }
        }
        plan.extra.iter().for_each(|path| add(Finding::Extra, path, Vec::new()));
        let mut notes = notes(&plan.image.origin);
        notes.push("Versions, zxids, times and quotas are not restored.".to_owned());
        Self { existing: plan.options.existing, is_dry_run, counts, differences, notes, refusal: None }
    }

    /// Prints the report, and returns the exit code or the refusal.
    pub(super) fn print(self, is_json: bool) -> Result<ExitCode> {
        if is_json {
            print_json(&self.json());
        } else {
            self.print_text();
        }
        let is_incomplete = self.counts.contains_key(&Finding::Unreadable) && self.existing != Existing::Keep;
        match self.refusal {
            Some(refusal) => Err(refusal.context("nothing would be written")),
            None => Ok(ExitCode::from(if is_incomplete { EXIT_INCOMPLETE } else { 0 })),
        }
    }

    fn word(&self, finding: Finding) -> &'static str {
        finding.describe(self.existing).0
    }

    fn json(&self) -> Value {
        let counts =
            Finding::ALL.map(|it| (self.word(it), self.counts.get(&it).copied().unwrap_or_default()));
        let mut json =
            json!({"dry_run": self.is_dry_run, "counts": Value::from_iter(counts), "notes": self.notes});
        if self.is_dry_run {
            let differences = self.differences.iter();
            json["differences"] = differences
                .map(|(finding, path, parts)| json!({"path": path, "finding": self.word(*finding), "parts": parts}))
                .collect();
        }
        json
    }

    fn print_text(&self) {
        for (finding, path, parts) in &self.differences {
            let parts = if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) };
            print(format_args!("{:17}{}{parts}", self.word(*finding), visible(path)));
        }
        if self.is_dry_run {
            print("\nThis is a dry run. Without it:");
        }
        for (finding, count) in &self.counts {
            let (word, consequence) = finding.describe(self.existing);
            print(format_args!("{word:17}{count:>8}  {consequence}"));
        }
        self.notes.iter().for_each(|note| print(visible(note)));
    }
}

fn different_parts(presence: Presence) -> Vec<&'static str> {
    let Presence::Present(found) = presence else { return Vec::new() };
    let parts =
        [(found.has_other_data, "data"), (found.acl == AclMatch::Other, "acl"), (found.is_ephemeral, "kind")];
    parts.into_iter().filter_map(|(differs, part)| differs.then_some(part)).collect()
}

/// Says what a dump contains. If the dump itself is on standard output, this goes beside it.
pub(super) fn print_dumped(image: &Image, is_streamed: bool, is_json: bool) {
    let (count, notes) = (image.znodes.len(), notes(&image.origin));
    if is_json && !is_streamed {
        return print_json(&json!({"znodes": count, "omitted": image.origin.omitted, "notes": notes}));
    }
    for line in [format!("znodes saved: {count}")].iter().chain(&notes) {
        if is_streamed { print_note(visible(line)) } else { print(visible(line)) }
    }
}

/// What the source could not tell.
fn notes(Origin { root, time, has_kinds, is_stale, omitted }: &Origin) -> Vec<String> {
    let mut notes = vec![format!("The source is {root} as of {time}.")];
    if *is_stale {
        notes.push("Its backup was saved without a leader: acknowledged writes may be missing.".to_owned());
    }
    if !has_kinds {
        notes.push("Containers and TTL znodes become persistent: only a backup tells them apart.".to_owned());
    }
    notes.extend(
        omitted.iter().map(|path| format!("{path} is left out with its subtree, because its ACL hides it.")),
    );
    notes
}
