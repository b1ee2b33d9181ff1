//! Tests the replay over fuzzy snapshots, and the comparison of digests.
use fastrand::Rng;
use proto::Permissions;

use super::*;

pub(crate) const SESSION: SessionId = SessionId::from_wire(-7);

pub(crate) fn next_txn(mirror: &Mirror, effects: Vec<Effect>) -> Txn {
    let zxid = mirror.last_zxid.next();
    Txn { session: SESSION, zxid, time: zxid.to_wire(), effects, is_cleanup: false, digest: None }
}

/// All paths that the tests use, each after its parent.
fn paths() -> Vec<ZnodePath> {
    ["/", "/a", "/a/a", "/a/a/a", "/a/b", "/a-", "/a0", "/a0/a"]
        .into_iter()
        .flat_map(ZnodePath::parse)
        .collect()
}

/// A change that a server would accept.
pub(crate) fn random_effect(server: &Mirror, rng: &mut Rng) -> Option<Effect> {
    let path = rng.choice(&paths()[1..])?.clone();
    let acl = [Acl { permissions: Permissions::from_bits(rng.i32(..)), ..Acl::open() }].into();
    let data = Some([rng.u8(..)].into());
    let parent = server.znodes.get(path.parent()?)?;

    Some(match (server.znodes.get(&path), rng.u8(..6)) {
        (None, choice) if parent.owner == 0 => {
            let owner = if choice == 0 { SESSION.to_wire() } else { 0 };
            Effect::Create { path, data, acl, owner, siblings_created: parent.children_created + 1 }
        }
        (Some(old), 0) => Effect::SetData { path, data, version: old.version + 1 },
        (Some(old), 1) => Effect::SetAcl { path, acl, version: old.aversion + 1 },
        (Some(_), 2..) if server.descendants(&path).next().is_none() => Effect::Delete(path),
        _ => Effect::CloseSession(server.owned.iter().map(|(_, path)| path.clone()).collect()),
    })
}

#[test]
fn replay_over_a_fuzzy_snapshot_gives_the_exact_state() {
    for seed in 0..500 {
        let mut rng = Rng::with_seed(seed);
        let mut server = Mirror::initial();
        let mut log = Vec::new();
        server.remove_subtree(&ZnodePath::parse("/zookeeper").unwrap());
        let mut copy = Mirror::default();
        let mut known_acls = HashSet::new();

        // The snapshot begins in the middle of the first multi, and copies one znode during each
        // multi.
        for path in paths() {
            let mut multi = next_txn(&server, Vec::new());
            for step in 0..20 {
                let has_parent = path.parent().is_none_or(|parent| copy.znodes.contains_key(parent));
                if let Some(mut znode) =
                    server.znodes.get(&path).filter(|_| step == 10 && has_parent).cloned()
                {
                    if log.is_empty() {
                        copy.last_zxid = multi.zxid;
                        known_acls = server.acls.iter().chain(&znode.acl).cloned().collect();
                    }
                    znode.acl.take_if(|acl| !known_acls.contains(acl));
                    copy.insert(path.clone(), znode);
                }

                if let Some(effect) = random_effect(&server, &mut rng) {
                    server.perform(&multi, effect.clone());
                    multi.effects.push(effect);
                }
            }
            server.last_zxid = multi.zxid;
            log.push(Txn { digest: Some(server.digest.utf8()), ..multi });
        }

        log.iter().for_each(|txn| copy.apply(txn).unwrap());
        assert_eq!((&copy.znodes, &copy.owned), (&server.znodes, &server.owned), "seed {seed}");
        assert_eq!(copy.verification, Verification::EqualAt(server.last_zxid), "seed {seed}");
    }
}

#[test]
fn first_transaction_with_another_digest_is_reported() {
    let mut mirror = Mirror::initial();
    for digest in [Some(mirror.digest.utf8()), None, Some(1), None, Some(2)] {
        mirror.apply(&Txn { digest, ..next_txn(&mirror, Vec::new()) }).unwrap();
    }
    assert_eq!(mirror.verification, Verification::DiffersSince(Zxid::new(3)));
}

#[test]
fn digest_is_equal_in_each_usual_charset_of_the_server() {
    let znode = Znode::new(None, [Acl::open()].into(), 0, Zxid::ZERO, 0);
    let encodings: [(&[u8], bool); 4] =
        [("/ü订".as_bytes(), true), (b"/??", true), (b"/\xfc?", true), (b"/\xa8\xb9\xb6\xa9", false)];

    for (encoded, is_equal) in encodings {
        let mut mirror = Mirror::initial();
        let digest = Some(mirror.digest.utf8() + znode.digest(encoded));
        assert!(!mirror.depends_on_charset());

        mirror.insert(ZnodePath::parse("/ü订").unwrap(), znode.clone());
        mirror.apply(&Txn { digest, ..next_txn(&mirror, Vec::new()) }).unwrap();
        assert_eq!(mirror.verification == Verification::EqualAt(Zxid::new(1)), is_equal, "{encoded:?}");
        assert!(mirror.depends_on_charset());
    }
}

#[test]
fn only_a_new_epoch_may_skip_zxids() {
    let applies = |zxid| {
        let mut mirror = Mirror::at(Zxid::new(0x1_0000_0005));
        mirror.apply(&Txn { zxid: Zxid::new(zxid), ..next_txn(&mirror, Vec::new()) }).is_ok()
    };
    assert_eq!(
        [0x1_0000_0006, 0x1_0000_0007, 0x3_0000_0001, 0x3_0000_0002].map(applies),
        [true, false, true, false]
    );
}

#[test]
fn sequence_counter_ends_as_in_the_version_of_zookeeper() {
    for (digest, expected) in [(Some(0), (i32::MAX, 1)), (None, (i32::MIN, 2))] {
        let mut mirror = Mirror::initial();
        mirror.update("/", |root| root.children_created = i32::MAX - 1);
        for (name, siblings_created) in [("/last", i32::MAX), ("/beyond", i32::MIN)] {
            let path = ZnodePath::parse(name).unwrap();
            let acl = [Acl::open()].into();
            let create = Effect::Create { path, data: None, acl, owner: 0, siblings_created };
            mirror.apply(&Txn { digest, ..next_txn(&mirror, vec![create]) }).unwrap();
        }

        let root = &mirror.znodes["/"];
        assert_eq!((root.children_created, root.pzxid.get()), expected, "{digest:?}");
    }
}
