//! Derives bounds for zxids from real time.
//!
//! A write that is sent after another operation has completed must have a higher zxid. So the
//! replies in a history bound the ensemble's zxid at any instant. For example, if a reply with zxid
//! 30 arrived before that instant, and a write that was sent after it got zxid 35, then
//! [`ZxidBounds::shown_before`] is at least 30, and [`ZxidBounds::happened_by`] at most 34.

use super::history::{History, Micros, Request};

/// Zxid bounds for each instant.
#[derive(Debug, Default)]
pub(super) struct ZxidBounds {
    /// Time of each reply, with the highest zxid of all replies until then.
    shown_by: Vec<(Micros, i64)>,
    /// Time at which each write or sync was sent, with an upper bound for the zxid of everything
    /// that happened before. The bound is the lowest one of all later operations.
    happened_before: Vec<(Micros, i64)>,
}

impl ZxidBounds {
    pub(super) fn of(history: &History) -> Self {
        let replies = || history.ops().filter_map(|(_, op)| op.reply.as_ref().map(|reply| (op, reply)));

        let mut shown_by: Vec<_> = replies().map(|(_, reply)| (reply.at, reply.zxid)).collect();
        shown_by.sort_unstable();
        let mut highest = 0;
        for (_, zxid) in &mut shown_by {
            highest = highest.max(*zxid);
            *zxid = highest;
        }

        let mut happened_before: Vec<_> = replies()
            .filter_map(|(op, reply)| match op.request {
                Request::Sync(_) => Some((op.invoked, reply.zxid)),
                _ if op.request.is_write() => Some((op.invoked, reply.zxid - 1)),
                _ => None,
            })
            .collect();
        happened_before.sort_unstable();
        let mut lowest = i64::MAX;
        for (_, zxid) in happened_before.iter_mut().rev() {
            lowest = lowest.min(*zxid);
            *zxid = lowest;
        }

        Self { shown_by, happened_before }
    }

    /// Highest zxid that any client knew before this instant. A write that is sent at this instant
    /// has a higher one.
    pub(super) fn shown_before(&self, at: Micros) -> i64 {
        let position = self.shown_by.partition_point(|(returned, _)| *returned < at);
        if position == 0 { 0 } else { self.shown_by[position - 1].1 }
    }

    /// Upper bound for the zxid of everything that happened until this instant.
    pub(super) fn happened_by(&self, at: Micros) -> i64 {
        let position = self.happened_before.partition_point(|(invoked, _)| *invoked <= at);
        self.happened_before.get(position).map_or(i64::MAX, |(_, zxid)| *zxid)
    }
}
