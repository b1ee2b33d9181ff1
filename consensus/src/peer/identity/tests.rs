//! Tests the identity check on calls between members: which calls it accepts, and which it rejects.

use machine::Machine;
use storage::incarnations::IncarnationTable;
use tonic::Code;

use super::*;

/// A member of this build whose state is at level 0. It knows no cluster id if `cluster` is 0.
fn member(id: u64, cluster: u64) -> MemberIdentity {
    MemberIdentity {
        member: MemberId::new(id),
        cluster_id: KnownClusterId::new(ClusterId::new(cluster)),
        feature_levels: FeatureLevels::new(runtime::FeatureLevelConfig::default(), &Machine::new()),
        incarnations: Incarnations::new(IncarnationTable::new()),
        processes: Processes::new(id),
    }
}

fn call(from: &MemberIdentity, to: u64) -> Request<()> {
    CallIdentity { own: Arc::new(from.clone()), to: MemberId::new(to) }.call(Request::new(())).unwrap()
}

fn check_at(callee: &MemberIdentity) -> IdentityCheck {
    IdentityCheck::new(Arc::new(callee.clone()))
}

fn rejection(request: Request<()>, callee: &MemberIdentity) -> Option<Code> {
    check_at(callee).call(request).err().map(|status| status.code())
}

#[test]
fn call_for_another_member_is_rejected() {
    assert_eq!(rejection(call(&member(1, 7), 2), &member(2, 7)), None);
    assert_eq!(rejection(call(&member(1, 7), 3), &member(2, 7)), Some(Code::NotFound));
}

#[test]
fn call_from_the_member_itself_is_rejected() {
    assert_eq!(rejection(call(&member(2, 7), 2), &member(2, 7)), Some(Code::NotFound));
}

#[test]
fn call_without_identity_is_rejected() {
    assert_eq!(rejection(Request::new(()), &member(1, 0)), Some(Code::FailedPrecondition));
}

#[test]
fn caller_from_another_cluster_is_rejected() {
    let between = |from, at| check_at(&member(2, at)).call(call(&member(1, from), 2)).err();

    assert!(between(7, 7).is_none());
    // The callee is new, or both are bootstrapping an ensemble.
    assert!(between(7, 0).is_none());
    assert!(between(0, 0).is_none());

    let rejected = between(8, 7).unwrap();
    assert_eq!(rejected.code(), Code::PermissionDenied);
    assert_eq!(
        rejected.message(),
        "member 2 belongs to ensemble 0000000000000007, and the caller, member 1, to ensemble 0000000000000008"
    );
    // A member that has just bootstrapped another ensemble knows no cluster id at first.
    assert_eq!(between(0, 7).unwrap().code(), Code::PermissionDenied);
}

#[test]
fn cluster_id_in_the_log_identifies_a_caller() {
    use openraft::entry::RaftEntry;

    let cluster = ClusterId::new(7).unwrap();
    let batch = storage::entry::encode_batch(
        1,
        machine::EntryFlags::default(),
        vec![storage::entry::encode_cluster_id(cluster)],
    );
    let payload = openraft::EntryPayload::Normal(storage::raft::types::Batch(batch));
    let entry = RaftEntry::new(storage::raft::types::LogId::new_term_index(1, 1), payload);

    let new = member(1, 0);
    new.cluster_id.search([&entry]);
    assert_eq!(rejection(call(&new, 2), &member(2, 7)), None);
}

#[test]
fn recovering_member_may_query_without_a_cluster_id() {
    let query = |cluster, to| {
        let mut check = RecoveryIdentityCheck(check_at(&member(2, 7)));
        let request = check.call(call(&member(1, cluster), to));
        request.and_then(|request| check.0.admit_ensemble(&request)).err().map(|status| status.code())
    };

    assert_eq!(query(0, 2), None);
    assert_eq!(query(7, 2), None);
    assert_eq!(query(8, 2), Some(Code::PermissionDenied));
    assert_eq!(query(0, 3), Some(Code::NotFound));
}

#[test]
fn caller_without_feature_levels_is_rejected() {
    let mut request = call(&member(1, 7), 2);
    request.metadata_mut().remove(LEVELS_KEY);
    assert_eq!(rejection(request, &member(2, 7)), Some(Code::PermissionDenied));
}

/// A "machine" is a host here, not the state machine. A new host with an empty disk replaces that
/// of member 1, and claims a higher incarnation.
#[test]
fn call_of_a_new_machine_locks_out_the_old_one_in_both_directions() {
    let old = member(1, 7);
    let new = member(1, 7);
    let peer = member(2, 7);
    new.incarnations.raise(new.member, Incarnation(5));
    let in_flight = check_at(&peer).fence(&call(&old, 2)).unwrap();
    assert!(in_flight.check().is_ok());

    assert_eq!(rejection(call(&new, 2), &peer), None);
    assert_eq!(rejection(call(&peer, 1), &new), None);
    assert_eq!(rejection(call(&old, 2), &peer), Some(Code::PermissionDenied));
    assert_eq!(rejection(call(&peer, 1), &old), Some(Code::NotFound));
    assert!(in_flight.check().is_err());
}
