//! Decides which server lines in this member's configuration override the addresses in the log.
//!
//! The log owns the addresses, but they can change there only while there is a leader. A file that
//! differs from the log is either out of date, or was edited because the members have moved or are
//! copies. The two cases look alike, so the member remembers its lines from one start to the next:
//!
//! * A line that was not edited is out of date, and the log wins.
//! * An edited line wins until the log agrees with it, or gets a later address. The leader writes a
//!   line to the log once a majority has the same edit.
//! * If all peers have new addresses at a start, the member has *moved*. It then contacts no member
//!   that its file does not list, because such a member belongs to the original ensemble: it is
//!   *left behind*.
//!
//! For example, the log has the hosts `a b c`, and so had the last file. With the file `a b z`, the
//! third line wins. With `x y`, the member has moved and leaves the third member behind. But if the
//! file is unchanged and the log has `a b z`, the log wins.

use std::collections::{BTreeMap, BTreeSet};

use proto::MemberId;
use proto::log;
use proto::server_line::ServerLine;
use proto::server_list::ServerList;

use super::logged_nodes::{LoggedNodes, logged_address, parse_node};

/// The lines of the file, and the members for which they override the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FileEdits {
    pub(super) lines: ServerList,
    /// The edited members, and those that were left behind. The value is the address in the log
    /// that the edit overrides, so that any other address there ends the edit. It is `None` until
    /// this member is first in sync, because until then an arriving address may be older than the
    /// edit.
    edits: BTreeMap<MemberId, Option<String>>,
    /// Whether this member has moved, and has not been in sync since.
    pub(super) has_moved: bool,
}

impl FileEdits {
    /// Compares the file of this start with the record of the last one.
    pub(super) fn at_start(own: MemberId, file: ServerList, last: Option<Self>, log: &LoggedNodes) -> Self {
        // Whether a line has an address from the log or from the last file.
        let is_known = |id: &MemberId| {
            let last = last.as_ref().and_then(|last| last.lines.address(*id));
            [logged_address(log, *id), last].contains(&file.address(*id))
        };
        let listed = || file.0.keys().filter(|id| file.address(**id).is_some());
        let has_old_peer = listed().any(|id| *id != own && is_known(id));
        let has_new_address = listed().any(|id| !is_known(id) && (last.is_some() || log.contains_key(id)));

        // A restore leaves no record. A file that still lists an old peer is then merely outdated.
        let mut edits = last.unwrap_or_else(|| {
            let mut unedited = Self { lines: file.clone(), ..Self::default() };
            unedited.lines.0.retain(|id, _| has_old_peer || !log.contains_key(id));
            unedited
        });
        edits.has_moved |= has_new_address && !has_old_peer;
        edits.replace_lines(file, log);
        edits
    }

    /// Replaces the lines. Each line that has changed is an edit.
    pub(super) fn replace_lines(&mut self, file: ServerList, log: &LoggedNodes) {
        // An edit ends with its line, because an edit without a line leaves its member behind.
        self.edits.retain(|id, _| file.address(*id).is_some() || !self.lines.contains(*id));
        for (id, line) in file.0.iter().filter(|(_, line)| !line.address().is_wildcard()) {
            if !self.lines.0.get(id).is_some_and(|old| has_same_addresses(old, line)) {
                self.edits.insert(*id, None);
            }
        }

        self.lines = file;
        self.follow(log);
    }

    /// Follows a change of the log: drops the edits that it agrees with or has superseded. After a
    /// move, each member that the file lacks is left behind.
    pub(super) fn follow(&mut self, log: &LoggedNodes) {
        if self.has_moved {
            let left_behind = log.keys().filter(|id| !self.lines.contains(**id));
            self.edits.extend(left_behind.map(|id| (*id, None)));
        }

        self.edits.retain(|id, overruled| {
            let logged = logged_address(log, *id);
            let agrees = match (self.lines.0.get(id), log.get(id).and_then(|text| parse_node(text))) {
                (Some(line), Some(logged)) => has_same_addresses(line, &logged),
                _ => self.lines.address(*id) == logged,
            };
            let is_overtaken =
                overruled.as_ref().is_some_and(|overruled| *overruled != logged.unwrap_or_default());
            !agrees && !is_overtaken
        });
    }

    /// Records that this member is in sync, so that each further address is later than the edits.
    pub(super) fn settle(&mut self, log: &LoggedNodes) {
        self.has_moved = false;
        for (id, overruled) in &mut self.edits {
            overruled.get_or_insert_with(|| logged_address(log, *id).unwrap_or_default());
        }
    }

    /// Whether [`Self::settle`] would change nothing.
    pub(super) fn is_settled(&self) -> bool {
        !self.has_moved && self.edits.values().all(Option::is_some)
    }

    /// The members for which the file overrides the log.
    pub(super) fn members(&self) -> BTreeSet<MemberId> {
        self.edits.keys().copied().collect()
    }

    /// Whether the file overrides the log for this member.
    pub(super) fn overrules(&self, id: MemberId) -> bool {
        self.edits.contains_key(&id)
    }

    /// The record for the next start.
    pub(super) fn encode(&self) -> log::FileEdits {
        let edit = |(id, overruled): (&MemberId, &Option<String>)| log::FileEdit {
            member: id.get(),
            overruled: overruled.clone(),
        };
        let edits = self.edits.iter().map(edit).collect();
        log::FileEdits { lines: self.lines.lines(), edits, has_moved: self.has_moved }
    }

    pub(super) fn decode(log::FileEdits { lines, edits, has_moved }: log::FileEdits) -> Self {
        let edits = edits.into_iter().map(|edit| (MemberId::new(edit.member), edit.overruled)).collect();
        Self { lines: ServerList::parse(&lines), edits, has_moved }
    }
}

/// Whether two lines differ at most in the role.
pub(crate) fn has_same_addresses(one: &ServerLine, other: &ServerLine) -> bool {
    (one.addresses(), &one.client, &one.secure) == (other.addresses(), &other.client, &other.secure)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `a b c` as the hosts of the members 1, 2 and 3. `*` is the wildcard.
    fn file(hosts: &str) -> ServerList {
        let line = |(id, host): (u64, &str)| format!("server.{id}={}:1:2", host.replace('*', "0.0.0.0"));
        ServerList::parse(&(1..).zip(hosts.split(' ')).map(line).collect::<Vec<_>>())
    }

    fn log(hosts: &str) -> LoggedNodes {
        file(hosts).0.into_iter().map(|(id, line)| (id, line.to_string())).collect()
    }

    /// Member 1 has run with the file `last`, or has no record of its file.
    fn start(last: Option<&str>, now: &str, logged: &str) -> FileEdits {
        let last =
            last.map(|last| FileEdits::at_start(MemberId::new(1), file(last), None, &LoggedNodes::new()));
        FileEdits::at_start(MemberId::new(1), file(now), last, &log(logged))
    }

    fn overruled(edits: &FileEdits) -> Vec<u64> {
        edits.members().into_iter().map(MemberId::get).collect()
    }

    #[test]
    fn only_edited_lines_overrule_the_log() {
        // The last file, this one, the log, and the members for which the file wins.
        let rows: [(Option<&str>, &str, &str, &[u64]); 12] = [
            (Some("a b c"), "a b c", "a y z d", &[]),
            (Some("a b c"), "a y z", "a y z d", &[]),
            (Some("a b c"), "a b z", "a b c d", &[3]),
            (Some("a b c"), "x b c", "a b c d", &[1]),
            (Some("a b c"), "a b c w", "a b c d", &[4]),
            // It has moved, and leaves member 4 behind.
            (Some("a b c"), "x y z", "a b c d", &[1, 2, 3, 4]),
            (Some("* b c"), "* y z", "a b c d", &[2, 3, 4]),
            (Some("a b c"), "x", "a b c", &[1, 2, 3]),
            (None, "x y z", "a b c d", &[1, 2, 3, 4]),
            (None, "* y z", "a b c", &[2, 3]),
            (None, "a b z", "a b c d", &[]),
            (None, "a", "a b c", &[]),
        ];
        for (last, now, logged, expected) in rows {
            assert_eq!(overruled(&start(last, now, logged)), expected, "{last:?}, {now}, {logged}");
        }
    }

    #[test]
    fn edit_outlasts_restarts_and_an_old_log() {
        let edits = start(Some("a b c"), "x y z", "a b c");
        let mut edits = FileEdits::at_start(
            MemberId::new(1),
            file("x y z"),
            Some(FileEdits::decode(edits.encode())),
            &log("a b c"),
        );

        edits.follow(&log("a b q d"));
        assert_eq!(overruled(&edits), [1, 2, 3, 4], "these changes were made before the move");

        edits.follow(&log("x y z *"));
        assert_eq!(overruled(&edits), [0; 0]);
    }

    #[test]
    fn later_address_in_the_log_ends_an_edit() {
        let mut edits = start(Some("a b c"), "x y z", "a b c");
        edits.settle(&log("a b c"));
        edits.follow(&log("a b q d"));
        assert_eq!(overruled(&edits), [1, 2]);
    }
}
