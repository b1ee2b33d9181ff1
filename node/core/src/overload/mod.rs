//! Controls overload: decides which connections and requests wait, and which are refused.
//!
//! There are two kinds of limits:
//!
//! | limit | kind | when it is reached | module |
//! |---|---|---|---|
//! | rate of new connections | ZooKeeper's keys | the connection is closed | [`throttle`] |
//! | requests in flight | ZooKeeper's keys | the request waits | [`throttle`] |
//! | bytes of large requests | ZooKeeper's keys | the connection is closed | [`throttle`] |
//! | disk space | of the ensemble | the write is rejected | [`throttle`] |
//! | memory of requests and replies | always on | the connection waits | [`budget`] |
//! | CPU time of a busy connection | always on | it yields to the others | [`budget`] |
//!
//! [`throttle`] limits the member as a whole. [`budget`] divides what the member has among its
//! connections, so that one client cannot starve the others.

pub(crate) mod budget;
pub(crate) mod throttle;
