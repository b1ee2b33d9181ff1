//! Limits the connections and requests that this member accepts.
//!
//! [`budget`](crate::overload::budget) has the overview of all overload control.

pub(crate) mod connections;
pub(crate) mod full_disks;
pub(crate) mod limit_error;
pub(crate) mod recent_writers;
pub(crate) mod requests;
