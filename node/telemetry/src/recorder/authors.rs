//! Records when and by whom each transaction was made.
//!
//! The paths that a transaction changed are not stored here, because the history has them.
//!
//! Many transactions have the same author, so there are two ring buffers. One has the [`Author`]s,
//! numbered in the order in which they were added. The other has a small [`Stamp`] for each
//! transaction: its zxid, its time and the number of its author.
use std::sync::Arc;

use hashbrown::HashMap;
use machine::{Action, Applied, ChangeKind, Command, Machine, Millis, Operation, Outcome};
use proto::limits::RECORDED_USERS_CHARS_MAX;
use proto::request::Write;
use proto::{Attachment, Id, SessionId, ZnodePath, Zxid};
use runtime::random::Hashing;
use serde::{Deserialize, Serialize};

use super::archive::Archive;
pub use super::author::Author;
use super::moment::Moment;
use super::ring::{ALLOCATION_BYTES, HeapSize, Ring};

/// The bits of a [`Stamp`] that hold the author's number. The other 42 hold the time, which is
/// enough until 2109.
const AUTHOR_BITS: u32 = 22;
const AUTHOR_MASK: u64 = (1 << AUTHOR_BITS) - 1;

/// A transaction that has changed a znode or its ACL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The zxid and the time of the transaction.
    pub at: Moment,
    /// `None` if the record of the author was dropped.
    pub author: Option<Author>,
}

/// A transaction packed into 16 bytes, because there are about as many as the history has changes.
#[derive(Debug)]
pub(super) struct Stamp {
    pub(super) zxid: Zxid,
    pub(super) time_and_author: u64,
}

/// The author under which a session's writes are recorded.
#[derive(Debug)]
struct KnownWriter {
    /// The attachment and the number of identities. A connection only gains identities, so their
    /// number shows whether they have changed.
    key: (Attachment, usize),
    /// The number of the author's record.
    number: u64,
}

/// The authors of the latest transactions.
#[derive(Debug)]
pub struct Authors {
    pub(super) stamps: Ring<Stamp>,
    pub(super) authors: Ring<Arc<Author>>,
    /// The current author of each session that has written.
    writers: HashMap<SessionId, KnownWriter, Hashing>,
}

impl Authors {
    /// Creates empty records. `share` is the unit in which the recorder divides its bytes.
    pub(super) fn new(share: usize) -> Self {
        // Each new author comes with a stamp. With this limit on the stamps, no two authors that
        // they refer to have the same low bits.
        let stamps_bytes = (16 * share).min(size_of::<Stamp>() << AUTHOR_BITS);
        Self { stamps: Ring::new(stamps_bytes), authors: Ring::new(3 * share), writers: HashMap::default() }
    }

    /// Records the author of an applied command, if the command has changed a znode or an ACL.
    pub(super) fn applied(
        &mut self,
        machine: &Machine,
        at: Moment,
        command: &Command,
        applied: &Applied,
        archive: &Archive,
    ) {
        if let Outcome::Closed { session, .. } = &applied.outcome {
            self.writers.remove(session);
        }

        let acl_path = changed_acl(command, applied);
        if applied.changes.is_empty() && acl_path.is_none() {
            return;
        }

        let number = self.author_of(machine, command, applied);
        self.stamps.push(Stamp::new(at, number));

        // Most transactions have nothing for the archive, and need not lock its inbox.
        let mut deleted =
            applied.changes.iter().filter(|change| change.kind == ChangeKind::Deleted).peekable();
        if deleted.peek().is_none() && acl_path.is_none() {
            return;
        }

        let Some(author) = self.authors.get(number) else { return };
        let mut inbox = archive.inbox();
        for change in deleted {
            let is_deletion = true;
            inbox.add_change(at, &change.path, is_deletion, author);
        }
        if let Some(path) = &acl_path {
            let is_deletion = false;
            inbox.add_change(at, path, is_deletion, author);
        }
    }

    /// Forgets the writers, because a snapshot may have ended their sessions.
    pub(super) fn forget_sessions(&mut self) {
        self.writers = HashMap::default();
    }

    /// The transaction with this zxid, if it is recorded.
    pub fn get(&self, zxid: Zxid) -> Option<Transaction> {
        let stamp = self.stamps.iter_from(|stamp| stamp.zxid < zxid).next()?;
        if stamp.zxid != zxid {
            return None;
        }

        // The stamp has only the low bits of the author's number, so count back from the newest.
        let newest = self.authors.added().checked_sub(1)?;
        let age = newest.wrapping_sub(stamp.time_and_author) & AUTHOR_MASK;
        let author = newest.checked_sub(age).and_then(|number| self.authors.get(number));
        Some(Transaction { at: stamp.moment(), author: author.map(|author| Author::clone(author)) })
    }

    /// The first recorded transaction after this time.
    pub fn first_after(&self, time: Millis) -> Option<Moment> {
        self.stamps.iter_from(|stamp| stamp.moment().time <= time).next().map(Stamp::moment)
    }

    /// The oldest recorded transaction, if older ones were dropped.
    pub fn cut_at(&self) -> Option<Moment> {
        self.stamps.cut_at(Stamp::moment, Moment::default())
    }

    /// Records the author of a command, and returns its number.
    fn author_of(&mut self, machine: &Machine, command: &Command, applied: &Applied) -> u64 {
        match (&command.action, &applied.outcome) {
            (_, Outcome::Closed { session, seq, ended, .. }) => {
                let address = ended.address.to_string();
                self.add(Author::SessionEnd { session: *session, address, is_expiry: seq.is_none() })
            }
            (Action::Write { session, attachment, identities, .. }, _) => {
                self.writer(machine, *session, *attachment, identities)
            }
            (_, Outcome::ZnodeExpired) => self.add(Author::Cleanup),
            _ => self.add(Author::Reconfiguration),
        }
    }

    /// The number of the author of a write. The session's record is reused as long as it is
    /// accurate.
    fn writer(&mut self, machine: &Machine, session: SessionId, attachment: Attachment, ids: &[Id]) -> u64 {
        let key = (attachment, ids.len());
        if let Some(known) = self.writers.get(&session)
            && known.key == key
            && self.authors.get(known.number).is_some()
        {
            return known.number;
        }

        let address = machine.session(session).map(|live| live.address.to_string()).unwrap_or_default();
        let number = self.add(Author::Client { session, address, users: user_names(ids) });
        self.writers.insert(session, KnownWriter { key, number });
        number
    }

    fn add(&mut self, author: Author) -> u64 {
        self.authors.push(Arc::new(author));
        self.authors.added() - 1
    }
}

/// The znode whose ACL a command has set. The history does not record ACL changes.
fn changed_acl(command: &Command, applied: &Applied) -> Option<ZnodePath> {
    match (&command.action, &applied.outcome) {
        (
            Action::Write { operation: Operation { write: Some(Write::SetAcl { path, .. }), .. }, .. },
            Outcome::Answered { result: Ok(_), .. },
        ) => ZnodePath::parse(path).ok(),
        _ => None,
    }
}

/// The users of a connection, without the password hash that a `digest` identity contains. Anyone
/// can claim a `digest` name, so those come last, where they cannot push an authenticated name past
/// the length limit.
pub(crate) fn user_names(identities: &[Id]) -> String {
    let with_scheme = |scheme: &'static str| identities.iter().filter(move |id| id.scheme == scheme);
    let proven = with_scheme("x509").chain(with_scheme("sasl")).map(Id::to_string);
    let claimed = with_scheme("digest").map(|id| id.id.split(':').next().unwrap_or_default());
    let names: Vec<String> = proven.chain(claimed.map(|name| format!("claimed digest:{name}"))).collect();
    names.join(", ").chars().take(RECORDED_USERS_CHARS_MAX).collect()
}

impl Stamp {
    const fn new(at: Moment, author: u64) -> Self {
        let time_bits = at.time.cast_unsigned() << AUTHOR_BITS;
        let author_bits = author & AUTHOR_MASK;
        Self { zxid: at.zxid, time_and_author: time_bits | author_bits }
    }

    const fn moment(&self) -> Moment {
        Moment { zxid: self.zxid, time: (self.time_and_author >> AUTHOR_BITS).cast_signed() }
    }
}

impl HeapSize for Stamp {
    const HAS_HEAP: bool = false;

    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for Arc<Author> {
    fn heap_bytes(&self) -> usize {
        let text = match &**self {
            Author::Client { address, users, .. } => address.len() + users.capacity(),
            Author::SessionEnd { address, .. } => address.len(),
            Author::Cleanup | Author::Reconfiguration => 0,
        };
        size_of::<Author>() + 2 * ALLOCATION_BYTES + text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authors_are_found_after_their_numbers_have_wrapped() {
        let mut authors = Authors::new(1 << 10);
        let author = |number| if number % 3 == 0 { Author::Cleanup } else { Author::Reconfiguration };
        let at = |number| Moment { zxid: Zxid::new(number), time: 7 };

        for number in 0..AUTHOR_MASK + 4 {
            let added = authors.add(author(number));
            authors.stamps.push(Stamp::new(at(number), added));
        }

        for number in AUTHOR_MASK - 4..AUTHOR_MASK + 4 {
            assert_eq!(
                authors.get(Zxid::new(number)),
                Some(Transaction { at: at(number), author: Some(author(number)) })
            );
        }
    }

    #[test]
    fn user_names_have_no_hash_and_proven_ones_come_first() {
        let long = format!("{}:hash", "x".repeat(1_000));
        let identities = [Id::new("digest", "bob:hash"), Id::new("super", ""), Id::new("sasl", "alice")];
        assert_eq!(user_names(&identities), "sasl:alice, claimed digest:bob");

        let names = user_names(&[Id::new("digest", long), Id::new("x509", "CN=app")]);
        assert!(
            names.starts_with("x509:CN=app, claimed digest:x") && names.len() == RECORDED_USERS_CHARS_MAX
        );
    }
}
