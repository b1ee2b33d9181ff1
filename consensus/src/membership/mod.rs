//! Knows which ensemble this member belongs to, and the addresses, incarnations and builds of its
//! members.

pub(crate) mod addresses;
pub(crate) mod announcements;
pub(crate) mod cluster_id;
pub(crate) mod feature_levels;
pub(crate) mod incarnations;
pub(crate) mod server_list;
