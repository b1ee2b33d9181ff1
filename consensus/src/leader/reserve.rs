//! Lets clients that have added little data keep writing when others have filled the memory.
//!
//! The *reserve* is some memory above the limit. It keeps one leaking application from blocking the
//! writes of all others:
//!
//! 1. Shortly below the limit, every member starts to count the bytes that each *writer* adds. A
//!    writer is a client address within one top-level subtree. So a new session is the same writer,
//!    and two applications on one host are different writers.
//! 2. While the state is full, the leader flags its entries with `MEMORY_FULL`, which rejects
//!    writes that add data. But it omits the flag for a write that stays within its writer's
//!    *share*.
//! 3. When a znode is deleted, its bytes are refunded to the writer that created it.
//!
//! A leak from many addresses, or into many subtrees, would have many shares. So each write from
//! the reserve is *charged* to three *accounts*: its writer, its address and its subtree. With a
//! limit of 1 GiB, the reserve has 16 MiB, a writer may add 256 KiB, and an address or a subtree 4
//! MiB.
//!
//! Apply never depends on the counts, so they may differ between members, and a restart resets
//! them.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use machine::{Action, Applied, ChangeKind, INDEXED_BYTES, Machine, PARENT_BYTES, ZNODE_BYTES};
use proto::limits::{MEMORY_RESERVE_BYTES, RESERVE_ZNODES_MAX};
use proto::request::Write;
use proto::{ZnodePath, path};

/// The shares of a writer, an address and a subtree are `Reserve::span` divided by these.
const SHARE_DIVISORS: [u64; 3] = [64, 4, 4];

/// Bytes that are charged to a writer, and possibly to its address and its subtree.
#[derive(Clone, Copy, Debug)]
pub(super) struct Charge {
    /// The hashes of the writer, the address and the subtree.
    accounts: [u64; 3],
    /// Whether the bytes are from the reserve. Otherwise only the writer is charged.
    is_from_reserve: bool,
    bytes: i64,
}

impl Charge {
    /// Whether both are charged to the same accounts.
    fn is_like(self, other: Self) -> bool {
        self.accounts == other.accounts && self.is_from_reserve == other.is_from_reserve
    }
}

/// What each account has added.
#[derive(Debug)]
pub(super) struct Reserve {
    /// The memory limit.
    max: u64,
    /// The bytes of each account, by its hash.
    added: HashMap<u64, u64>,
    /// Who was charged for each znode. A lock is deleted when its session ends, and a queue item by
    /// its consumer, but both are refunded to their creator. The same goes for a value that grows
    /// and then shrinks again.
    creators: HashMap<ZnodePath, Charge>,
    /// The most that the admitted writes in flight can add.
    in_flight: u64,
}

impl Reserve {
    /// Creates the reserve above this limit.
    pub(super) fn new(max: u64) -> Self {
        Self { max, added: HashMap::new(), creators: HashMap::new(), in_flight: 0 }
    }

    /// Accounts for an applied command. `before` is the size of the state before it.
    pub(super) fn applied(&mut self, machine: &Machine, before: u64, action: &Action, applied: &Applied) {
        let after = machine.state_bytes();
        let is_far_below_limit = after + self.span() < self.max;
        if is_far_below_limit {
            if !self.added.is_empty() || !self.creators.is_empty() {
                self.added = HashMap::new();
                self.creators = HashMap::new();
            }
            return;
        }

        // Refund deleted znodes to their creators, and charge the rest to the writer.
        let refunded = self.refund_deleted(applied);
        let bytes = after.cast_signed() - before.cast_signed() + refunded;
        let Some(accounts) = accounts(machine, action) else { return };

        // The creator was also charged for what its znode shares with others, such as an ACL. That
        // may outlive the znode, but the deleting client must not pay for it.
        let bytes = if may_add_data(action) { bytes } else { bytes.min(0) };
        let charge = Charge { accounts, is_from_reserve: before > self.max, bytes };

        if let [change] = &applied.changes[..]
            && change.kind == ChangeKind::DataChanged
        {
            self.value_changed(&change.path, charge);
        } else {
            self.count(charge);
            self.record_creator(machine, applied, charge);
        }
    }

    /// Credits the bytes of deleted znodes to the accounts of their creators. Returns their sum.
    fn refund_deleted(&mut self, applied: &Applied) -> i64 {
        let mut refunded = 0;
        for path in changed_paths(applied, ChangeKind::Deleted) {
            let Some(charge) = self.creators.remove(path) else { continue };
            self.count(Charge { bytes: -charge.bytes, ..charge });
            refunded += charge.bytes;
        }
        refunded
    }

    /// Divides the charge of a write evenly among the znodes that it has created.
    fn record_creator(&mut self, machine: &Machine, applied: &Applied, charge: Charge) {
        if charge.bytes <= 0 {
            return;
        }

        // A multi can delete a znode that it has created.
        let created: Vec<_> =
            changed_paths(applied, ChangeKind::Created).filter(|path| machine.contains(path)).collect();
        for path in created.iter().take(RESERVE_ZNODES_MAX - self.creators.len()) {
            let bytes = charge.bytes.unsigned_abs().div_ceil(created.len() as u64).cast_signed();
            self.creators.insert((*path).clone(), Charge { bytes, ..charge });
        }
    }

    /// Admits a write to the reserve if it fits. The caller releases the result once it is applied.
    pub(super) fn claim(&mut self, machine: &Machine, action: &Action) -> Option<Charge> {
        let accounts = accounts(machine, action)?;
        let bytes = growth_max(machine, action)?;

        let fits =
            |(account, divisor)| self.added.get(&account).unwrap_or(&0) + bytes <= self.span() / divisor;
        let has_room = machine.state_bytes() + self.in_flight + bytes <= self.max + MEMORY_RESERVE_BYTES;
        if !has_room || !accounts.into_iter().zip(SHARE_DIVISORS).all(fits) {
            return None;
        }

        let charge = Charge { accounts, is_from_reserve: true, bytes: bytes.cast_signed() };
        self.in_flight += bytes;
        self.count(charge);
        Some(charge)
    }

    /// Releases a charge from [`Self::claim`].
    pub(super) fn release(&mut self, charge: Charge) {
        self.in_flight -= charge.bytes.unsigned_abs();
        self.count(Charge { bytes: -charge.bytes, ..charge });
    }

    /// Accounts for a changed value. If it shrank, the writer that enlarged it is refunded first.
    fn value_changed(&mut self, path: &ZnodePath, mut charge: Charge) {
        let has_room = self.creators.len() < RESERVE_ZNODES_MAX;
        match self.creators.get_mut(path) {
            // The value has shrunk: refund the earlier charge, but no more than it was.
            Some(earlier) if charge.bytes <= 0 => {
                let repaid = Charge { bytes: charge.bytes.max(-earlier.bytes), ..*earlier };
                earlier.bytes += repaid.bytes;
                charge.bytes -= repaid.bytes;
                self.count(repaid);
            }
            // It has grown: remember who has paid, if that is the same writer or the only one.
            Some(earlier) if earlier.is_like(charge) => earlier.bytes += charge.bytes,
            Some(earlier) if earlier.bytes == 0 => *earlier = charge,
            None if charge.bytes > 0 && has_room => drop(self.creators.insert(path.clone(), charge)),
            _ => {}
        }
        self.count(charge);
    }

    /// How many bytes below the limit counting begins.
    fn span(&self) -> u64 {
        MEMORY_RESERVE_BYTES.min(self.max / 10)
    }

    /// Adds a charge to its accounts. Negative bytes are a refund.
    fn count(&mut self, Charge { accounts, is_from_reserve, bytes }: Charge) {
        // Below the limit, only the first account is charged: that of the writer.
        let charged = if is_from_reserve { &accounts[..] } else { &accounts[..1] };
        for account in charged {
            let sum = self.added.remove(account).unwrap_or(0).saturating_add_signed(bytes);
            if sum > 0 && self.added.len() < RESERVE_ZNODES_MAX {
                self.added.insert(*account, sum);
            }
        }
    }
}

fn changed_paths(applied: &Applied, kind: ChangeKind) -> impl Iterator<Item = &ZnodePath> {
    applied.changes.iter().filter(move |change| change.kind == kind).map(|change| &change.path)
}

/// Whether the flag `MEMORY_FULL` can change the outcome of a command.
pub(super) fn may_add_data(action: &Action) -> bool {
    operations(action).iter().any(|write| {
        write.as_create().is_some() || matches!(write, Write::SetData { .. } | Write::SetAcl { .. })
    })
}

/// The operations of a client's write.
fn operations(action: &Action) -> &[Write] {
    let Action::Write { operation, .. } = action else { return &[] };
    match &operation.write {
        Some(Write::Multi(all)) => all,
        single => single.as_slice(),
    }
}

/// The accounts of a write, by its first path. The children of the root count as one subtree.
fn accounts(machine: &Machine, action: &Action) -> Option<[u64; 3]> {
    let Action::Write { session, .. } = action else { return None };
    let path = operations(action).iter().find_map(|write| match write {
        Write::SetData { path, .. } | Write::SetAcl { path, .. } | Write::Delete { path, .. } => Some(path),
        write => write.as_create().map(|create| &create.path),
    })?;
    let address = &*machine.session(*session)?.address;
    let subtree = path::parent(path)?.split('/').nth(1)?;

    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    // "/" stands for any subtree, or for any address.
    Some([(address, subtree), (address, "/"), ("/", subtree)].map(|account| hasher.hash_one(account)))
}

/// The most that a write can add; `None` if it is not a write.
fn growth_max(machine: &Machine, action: &Action) -> Option<u64> {
    let Action::Write { identities, .. } = action else { return None };

    let length = |data: &Option<bytes::Bytes>| data.as_ref().map_or(0, bytes::Bytes::len);
    let own = Vec::from_iter(identities.iter().map(|id| proto::Acl { id: id.clone(), ..proto::Acl::open() }));
    let acl = |entries: &Option<Vec<proto::Acl>>| {
        let entries = entries.as_deref().unwrap_or_default();
        // Each `auth` entry is replaced by all identities of the client.
        let auth_entries = entries.iter().filter(|entry| entry.id.scheme == "auth").count() as u64;
        machine::acl_bytes(entries) + machine::acl_bytes(&own) * auth_entries
    };

    let growth = |write: &Write| match (write, write.as_create()) {
        (_, Some(create)) => {
            let payload = (create.path.len() + length(&create.data)) as u64;
            ZNODE_BYTES + INDEXED_BYTES + PARENT_BYTES + payload + acl(&create.acl)
        }
        (Write::SetData { path, data, .. }, _) => {
            length(data).saturating_sub(machine.data_bytes_at(path)) as u64
        }
        (Write::SetAcl { acl: entries, .. }, _) => acl(entries),
        _ => 0,
    };
    Some(operations(action).iter().map(growth).sum())
}
