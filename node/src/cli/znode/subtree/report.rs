//! Prints what a dump, load or copy did or would do, and what it could not restore.
//!
//! The [`Plan`] has compared each znode of the source (the *image*) with the target. Each znode
//! gets one [`Finding`] for its content, and may get others for its sequence counter and its
//! version. The report counts the findings, and a dry run also lists them.
use std::collections::BTreeMap;
use std::fmt;
use std::process::ExitCode;

use node_remote::text::{visible, visible_json};
use serde_json::{Value, json};

use super::image::{Image, Origin};
use super::plan::{AclMatch, Existing, Plan, Presence};
use crate::cli::output::{print, print_json, print_note};
use crate::cli::znode::target::without_chroot;

/// The exit code if nothing is known to differ, but some znodes could not be read. `corral compare`
/// uses the same code.
const EXIT_INCOMPLETE: u8 = 3;

/// What the comparison found for a znode. [`Finding::describe`] has the meaning of each.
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
    VersionRaised,
    VersionBehind,
}

impl Finding {
    const ALL: [Self; 11] = [
        Self::Missing,
        Self::Equal,
        Self::Differs,
        Self::Unfinished,
        Self::Unreadable,
        Self::Extra,
        Self::Ephemeral,
        Self::CounterAdvanced,
        Self::CounterBehind,
        Self::VersionRaised,
        Self::VersionBehind,
    ];

    /// Returns the finding's stable name, and what happens to such znodes.
    const fn describe(self, existing: Existing) -> (&'static str, &'static str) {
        match (self, existing) {
            (Self::Missing, _) => ("missing", "created"),
            (Self::Equal, _) => ("equal", "left as they are"),
            (Self::Differs, Existing::Refuse) => ("differs", "blocks the load"),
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
            (Self::VersionRaised, _) => ("version_raised", "znodes that get the version of the source"),
            (Self::VersionBehind, _) => ("version_behind", "znodes with a lower version than in the source"),
        }
    }
}

/// The result of a load or a copy.
pub(super) struct Report<'a> {
    plan: &'a Plan<'a>,
    chroot: String,
    counts: BTreeMap<Finding, usize>,
}

/// A finding with its path, and with the parts that differ.
type Difference = (Finding, String, Vec<&'static str>);

impl<'a> Report<'a> {
    /// Describes a plan.
    pub(super) fn new(plan: &'a Plan<'a>, chroot: &str) -> Self {
        let mut counts = BTreeMap::new();
        findings(plan).for_each(|(finding, ..)| *counts.entry(finding).or_default() += 1);
        Self { plan, chroot: chroot.to_owned(), counts }
    }

    /// Warns about what the server cannot restore. Call this before the first write.
    pub(super) fn warn(&self) {
        if !self.plan.server.raises_counters
            && let Some(count) = self.counts.get(&Finding::VersionBehind)
        {
            print_note(format_args!(
                "this server cannot set versions, unlike Corral; znodes that get a \
                 lower one: {count}"
            ));
        }
    }

    /// Prints the report, and returns the exit code.
    pub(super) fn print(&self, is_json: bool) -> ExitCode {
        let mut notes = notes(&self.plan.image.origin);
        let not_restored = if self.plan.raises_counters() {
            "Zxids, times and quotas are not restored."
        } else {
            "Versions, zxids, times and quotas are not restored."
        };
        notes.push(not_restored.to_owned());

        if is_json {
            self.print_json(&notes);
        } else {
            self.print_text(&notes);
        }

        let is_incomplete =
            self.counts.contains_key(&Finding::Unreadable) && self.plan.options.existing != Existing::Keep;
        ExitCode::from(if is_incomplete { EXIT_INCOMPLETE } else { 0 })
    }

    fn word(&self, finding: Finding) -> &'static str {
        finding.describe(self.plan.options.existing).0
    }

    fn differences(&self) -> impl Iterator<Item = Difference> {
        let different = findings(self.plan).filter(|(finding, ..)| *finding != Finding::Equal);
        different
            .map(|(finding, path, parts)| (finding, without_chroot(&self.chroot, &path).to_owned(), parts))
    }

    fn print_json(&self, notes: &[String]) {
        let is_dry_run = self.plan.options.dry_run;
        let counts = Finding::ALL
            .map(|finding| (self.word(finding), self.counts.get(&finding).copied().unwrap_or_default()));
        let summary = json!({"dry_run": is_dry_run, "counts": Value::from_iter(counts), "notes": notes});
        if !is_dry_run {
            return print_json(&summary);
        }

        // Stream the differences, because there may be millions.
        let differences = fmt::from_fn(|out| {
            self.differences().enumerate().try_for_each(|(place, (finding, path, parts))| {
                let one = json!({"path": path, "finding": self.word(finding), "parts": parts});
                write!(out, "{}{}", if place == 0 { "" } else { "," }, visible_json(&one.to_string()))
            })
        });
        let summary = visible_json(&summary.to_string());
        print(format_args!(
            r#"{},"differences":[{differences}]}}"#,
            summary.strip_suffix('}').unwrap_or_default()
        ));
    }

    fn print_text(&self, notes: &[String]) {
        if self.plan.options.dry_run {
            for (finding, path, parts) in self.differences() {
                let parts = if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) };
                print(format_args!("{:17}{}{parts}", self.word(finding), visible(&path)));
            }
            print("\nThis is a dry run. Without it:");
        }

        for (finding, count) in &self.counts {
            let (word, consequence) = finding.describe(self.plan.options.existing);
            print(format_args!("{word:17}{count:>8}  {consequence}"));
        }
        notes.iter().for_each(|note| print(visible(note)));
    }
}

/// The findings for each znode of the image, followed by the subtrees that only the target has.
fn findings(plan: &Plan<'_>) -> impl Iterator<Item = Difference> {
    let of_image = plan.presences.iter().enumerate().flat_map(move |(index, presence)| {
        let finding = match presence {
            Presence::Missing => Finding::Missing,
            Presence::Skipped => Finding::Ephemeral,
            _ if presence.differs() => Finding::Differs,
            Presence::Present(found) if found.acl == AclMatch::Unfinished => Finding::Unfinished,
            _ if presence.is_uncertain() => Finding::Unreadable,
            _ => Finding::Equal,
        };

        let counter =
            if plan.advances_counter[index] { Finding::CounterAdvanced } else { Finding::CounterBehind };
        let version = if plan.raises_counters() { Finding::VersionRaised } else { Finding::VersionBehind };
        let counter_and_version = [
            (plan.counter_lags[index] > 0).then_some(counter),
            plan.has_lower_version(index).then_some(version),
        ];
        let counter_and_version = counter_and_version
            .into_iter()
            .flatten()
            .map(move |finding| (finding, plan.path(index), Vec::new()));
        [(finding, plan.path(index), different_parts(*presence))].into_iter().chain(counter_and_version)
    });
    of_image.chain(plan.extra.iter().map(|path| (Finding::Extra, path.clone(), Vec::new())))
}

fn different_parts(presence: Presence) -> Vec<&'static str> {
    let Presence::Present(found) = presence else { return Vec::new() };
    let parts =
        [(found.has_other_data, "data"), (found.acl == AclMatch::Other, "acl"), (found.is_ephemeral, "kind")];
    parts.into_iter().filter_map(|(differs, part)| differs.then_some(part)).collect()
}

/// Prints a summary of a dump. It goes to standard error if the dump itself is on standard output.
pub(super) fn print_dumped(image: &Image, is_streamed: bool, is_json: bool) {
    let count = image.znodes.len();
    let notes = notes(&image.origin);
    if is_json && !is_streamed {
        return print_json(&json!({"znodes": count, "omitted": image.origin.omitted, "notes": notes}));
    }
    for line in [format!("znodes saved: {count}")].iter().chain(&notes) {
        if is_streamed { print_note(visible(line)) } else { print(visible(line)) }
    }
}

/// Notes about the source, and about what it could not provide.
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
