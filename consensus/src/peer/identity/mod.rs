//! Identifies the caller and the callee in the metadata of each call, and checks both.
//!
//! An address proves nothing, and an answer from the wrong party must not count toward a quorum.
//! The caller adds the metadata ([`CallIdentity`]), and the callee checks it in this order
//! ([`IdentityCheck`]):
//!
//! | check | rejects |
//! |---|---|
//! | member ids | a call for another member, or from this member's own id |
//! | cluster id | a member of another ensemble |
//! | version, feature levels | a build that is too old for this one or for the ensemble |
//! | incarnations, which order a member's logs | a machine whose log a newer one has replaced |
//! | process id | a second process that runs on a copy of the caller's disk |

use std::sync::Arc;

use proto::{ClusterId, MemberId};
use runtime::log_limiter::LogLimiter;
use storage::cluster_id::KnownClusterId;
use storage::incarnations::{Incarnation, Incarnations};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};
use tracing::warn;

use crate::membership::feature_levels::{FeatureLevels, ReportedLevels};
use crate::membership::processes::{ProcessId, Processes};
use crate::peer::fence::IncarnationFence;
use crate::peer::transport::PeerChannel;

/// A connection that adds the caller's identity to each call.
pub(crate) type IdentifiedChannel = InterceptedService<PeerChannel, CallIdentity>;

const FROM_KEY: &str = "corral-from";
const TO_KEY: &str = "corral-to";
/// The feature levels that the caller has applied, supports and allows, separated by commas.
const LEVELS_KEY: &str = "corral-levels";
const RELEASE_KEY: &str = "corral-release";
/// Absent while the caller does not know its cluster id.
const CLUSTER_KEY: &str = "corral-cluster";
/// The caller's incarnation, and the highest one that it knows of the callee. Absent for the first.
const FROM_INCARNATION_KEY: &str = "corral-from-incarnation";
const TO_INCARNATION_KEY: &str = "corral-to-incarnation";
/// The random id of the caller's process.
const PROCESS_KEY: &str = "corral-process";

/// The facts about this member that calls carry, and against which they are checked.
#[derive(Clone, Debug)]
pub(crate) struct MemberIdentity {
    pub(crate) member: MemberId,
    pub(crate) cluster_id: KnownClusterId,
    pub(crate) feature_levels: FeatureLevels,
    pub(crate) incarnations: Incarnations,
    pub(crate) processes: Processes,
}

/// Adds the caller's identity to each call.
#[derive(Clone, Debug)]
pub(crate) struct CallIdentity {
    pub(crate) own: Arc<MemberIdentity>,
    pub(crate) to: MemberId,
}

impl Interceptor for CallIdentity {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let claimed = self.own.cluster_id.claimed();
        let ReportedLevels { applied, supported, allowed, release } = self.own.feature_levels.own();
        let metadata = request.metadata_mut();

        let value =
            |text: &str| MetadataValue::try_from(text).map_err(|_| Status::internal("invalid version"));
        metadata.insert(LEVELS_KEY, value(&format!("{applied},{supported},{allowed}"))?);
        metadata.insert(RELEASE_KEY, value(&release)?);

        metadata.insert(FROM_KEY, self.own.member.get().into());
        metadata.insert(TO_KEY, self.to.get().into());
        for (key, member) in [(FROM_INCARNATION_KEY, self.own.member), (TO_INCARNATION_KEY, self.to)] {
            let incarnation = self.own.incarnations.of(member);
            if incarnation > Incarnation::FIRST {
                metadata.insert(key, incarnation.0.into());
            }
        }

        if let Some(process) = self.own.processes.own() {
            metadata.insert(PROCESS_KEY, process.get().into());
        }
        if let Some(cluster) = claimed {
            metadata.insert(CLUSTER_KEY, cluster.get().into());
        }
        Ok(request)
    }
}

/// Rejects calls that are meant for another member or come from another ensemble. With a wrong
/// address, calls could reach the wrong member or the caller itself. That member would then count
/// twice, and a quorum could be less than a majority. Calls from another ensemble would bring its
/// votes and its log here.
#[derive(Clone, Debug)]
pub(crate) struct IdentityCheck {
    own: Arc<MemberIdentity>,
    log_limiter: LogLimiter<MemberId>,
}

impl IdentityCheck {
    /// Creates the check for calls to this member.
    pub(crate) fn new(own: Arc<MemberIdentity>) -> Self {
        Self { own, log_limiter: LogLimiter::default() }
    }

    /// Runs all checks, and records the caller.
    pub(super) fn admit(&self, request: &Request<()>) -> Result<(), Status> {
        let (from, cluster) = self.check_caller(request)?;
        self.check_cluster_id(from, cluster)?;
        self.own.processes.record_caller(from, cluster);

        self.check_feature_levels(from, request.metadata())?;
        self.check_incarnations(from, request.metadata())?;
        self.check_process(from, request.metadata())?;
        self.own.processes.set_reachable();
        Ok(())
    }

    /// The fence for a call that has passed the check.
    pub(super) fn fence<T>(&self, request: &Request<T>) -> Result<IncarnationFence, Status> {
        Ok(IncarnationFence {
            peer: caller_id(request)?,
            incarnation: read_incarnation(request.metadata(), FROM_INCARNATION_KEY)?,
            incarnations: self.own.incarnations.clone(),
        })
    }

    /// Rejects callers from other ensembles, if this member knows its cluster id. Callers that know
    /// no cluster id are rejected too: they may have bootstrapped an ensemble of their own.
    pub(super) fn check_cluster_id(&self, from: MemberId, caller: Option<ClusterId>) -> Result<(), Status> {
        let Some(own) = self.own.cluster_id.get() else { return Ok(()) };
        if caller == Some(own) {
            return Ok(());
        }

        let caller_ensemble = match caller {
            Some(caller) => format!("ensemble {caller}"),
            None => "no ensemble yet".to_owned(),
        };
        if caller.is_some() {
            self.own.processes.record_foreign_member(from);
            if self.log_limiter.allows(&from) {
                warn!(
                    peer = from.get(), ensemble = %own, caller_ensemble,
                    "rejected a request from a member of another ensemble; check the peer addresses of both"
                );
            }
        }

        let mut rejection = Status::permission_denied(format!(
            "member {} belongs to ensemble {own}, and the caller, member {from}, to {caller_ensemble}",
            self.own.member
        ));
        // A member that has followed ZooKeeper uses this id to decide whether to join.
        rejection.metadata_mut().insert(CLUSTER_KEY, own.get().into());
        Err(rejection)
    }

    /// Runs only the checks of the cluster id and the feature levels, and records the caller.
    /// Unlike [`Self::admit`], it accepts callers that know no cluster id, or have claimed no
    /// incarnation yet.
    pub(super) fn admit_ensemble<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let (from, cluster) = self.check_ensemble(request)?;
        self.own.processes.record_caller(from, cluster);
        self.check_feature_levels(from, request.metadata())?;
        self.own.processes.set_reachable();

        // Ping a new process back at once, so that it learns that its address leads to it.
        if let Some(process) = read_number(request.metadata(), PROCESS_KEY).ok().and_then(ProcessId::new) {
            self.own.processes.admits(from, process);
        }
        Ok(())
    }

    /// Rejects a caller that names another ensemble. Returns its id and its cluster id.
    pub(super) fn check_ensemble<T>(
        &self,
        request: &Request<T>,
    ) -> Result<(MemberId, Option<ClusterId>), Status> {
        let from = caller_id(request)?;
        let cluster = cluster_id_of(request.metadata())?;
        if cluster.is_some() {
            self.check_cluster_id(from, cluster)?;
        }
        Ok((from, cluster))
    }

    /// Checks the member ids. Returns the caller's id and cluster id.
    fn check_caller(&self, request: &Request<()>) -> Result<(MemberId, Option<ClusterId>), Status> {
        let metadata = request.metadata();
        let from = read_number(metadata, FROM_KEY)?;
        let to = read_number(metadata, TO_KEY)?;
        let member = self.own.member.get();

        // Not "failed precondition": `touch` interprets that status as the answer of a member that
        // has just started or stopped leading, and counts the leader as reachable.
        if to != member {
            return Err(Status::not_found(format!(
                "the host at that address is member {member}, not member {to}: check its `myid`, and the peer \
                 addresses"
            )));
        }
        if from == member {
            return Err(Status::not_found(format!(
                "member {from} has connected to a peer with its own id: check for a copied `myid`, and the \
                 peer addresses"
            )));
        }
        Ok((MemberId::new(from), cluster_id_of(metadata)?))
    }

    /// Rejects callers whose build cannot work with this one. The status
    /// code matters: a member with an empty disk reads it as a sign that the ensemble exists, and
    /// does not bootstrap another one.
    fn check_feature_levels(&self, from: MemberId, metadata: &MetadataMap) -> Result<(), Status> {
        self.own.feature_levels.record(from, levels_of(metadata)?).map_err(|reason| {
            if self.log_limiter.allows(&from) {
                warn!(peer = from.get(), reason, "rejected a peer");
            }
            Status::permission_denied(reason)
        })
    }

    /// Rejects the call if either side knows a higher incarnation of the other.
    fn check_incarnations(&self, caller: MemberId, metadata: &MetadataMap) -> Result<(), Status> {
        let MemberIdentity { member, incarnations, .. } = &*self.own;
        let incarnation = read_incarnation(metadata, FROM_INCARNATION_KEY)?;

        // This member may have missed the claim, for example as an observer that was down.
        incarnations.raise(caller, incarnation);
        if incarnation < incarnations.of(caller) {
            return Err(Status::permission_denied(format!(
                "member {caller} has an outdated log, which a newer one has replaced"
            )));
        }

        if incarnations.of(*member) < read_incarnation(metadata, TO_INCARNATION_KEY)? {
            return Err(Status::not_found(format!(
                "member {member} does not have its newest log, so its disk is new or an old copy"
            )));
        }
        Ok(())
    }

    /// Rejects a caller that is not the process at its member's address.
    fn check_process(&self, caller: MemberId, metadata: &MetadataMap) -> Result<(), Status> {
        let process = read_number(metadata, PROCESS_KEY).ok().and_then(ProcessId::new);
        if process.is_none_or(|process| self.own.processes.admits(caller, process)) {
            return Ok(());
        }

        if self.log_limiter.allows(&caller) {
            warn!(
                peer = caller.get(),
                "two processes claim to be this peer; rejecting the one that is not at its address"
            );
        }
        Err(Status::permission_denied(format!(
            "another process answers at the address of member {caller}. If this one runs on a copy of a disk, \
             stop it, or give it peers of its own"
        )))
    }
}

impl Interceptor for IdentityCheck {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.admit(&request).map(|()| request)
    }
}

/// Checks only the ids of the members. Each handler calls [`IdentityCheck::admit_ensemble`] itself,
/// so that its rejection can say what is on this disk.
#[derive(Clone, Debug)]
pub(crate) struct RecoveryIdentityCheck(pub(crate) IdentityCheck);

impl Interceptor for RecoveryIdentityCheck {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.0.check_caller(&request).map(|_| request)
    }
}

/// The id of a caller that has passed the check.
pub(super) fn caller_id<T>(request: &Request<T>) -> Result<MemberId, Status> {
    read_number(request.metadata(), FROM_KEY).map(MemberId::new)
}

/// The cluster id of a caller, or that of a member that has refused a call.
pub(crate) fn cluster_id_of(metadata: &MetadataMap) -> Result<Option<ClusterId>, Status> {
    if !metadata.contains_key(CLUSTER_KEY) {
        return Ok(None);
    }
    read_number(metadata, CLUSTER_KEY).map(ClusterId::new)
}

fn read_incarnation(metadata: &MetadataMap, key: &'static str) -> Result<Incarnation, Status> {
    if metadata.contains_key(key) {
        read_number(metadata, key).map(Incarnation)
    } else {
        Ok(Incarnation::FIRST)
    }
}

/// The levels of a caller. One that reports none supports only level 0.
fn levels_of(metadata: &MetadataMap) -> Result<ReportedLevels, Status> {
    let Some(levels) = metadata.get(LEVELS_KEY) else { return Ok(ReportedLevels::default()) };
    let invalid = || Status::failed_precondition(format!("invalid metadata {LEVELS_KEY}"));
    let levels = levels.to_str().map_err(|_| invalid())?;

    // Later builds may add numbers.
    let mut numbers = levels.split(',').map(str::parse::<u32>);
    let mut next = || numbers.next().and_then(Result::ok).ok_or_else(invalid);
    let applied = next()?;
    let supported = next()?;
    let allowed = next()?;

    let release = metadata.get(RELEASE_KEY).and_then(|release| release.to_str().ok()).unwrap_or_default();
    Ok(ReportedLevels { applied, supported, allowed, release: release.to_owned() })
}

fn read_number(metadata: &MetadataMap, key: &'static str) -> Result<u64, Status> {
    let value = metadata.get(key).and_then(|value| value.to_str().ok());
    value
        .and_then(|value| value.parse().ok())
        .ok_or_else(|| Status::failed_precondition(format!("missing or invalid metadata {key}")))
}

#[cfg(test)]
mod tests;
