//! Tests who gets the memory of a pool.

use bytes::Bytes;
use futures_util::FutureExt;
use proto::limits::CONNECTION_ALLOWANCE_BYTES;

use super::*;

const MIB: usize = 1 << 20;

fn pool() -> Arc<Pool> {
    Arc::new(Pool::new(16 * MIB))
}

fn waiter(pool: &Arc<Pool>, bytes: usize) -> Account {
    let mut account = Account::new(pool);
    assert!(!account.take_turn(bytes));
    account.end_pass();
    account
}

fn is_woken(account: &Account) -> bool {
    account.turn_may_be_due().now_or_never().is_some()
}

#[test]
fn allowance_is_free_in_an_exhausted_pool() {
    let pool = pool();
    let _full = Charge::new(&pool, 16 * MIB);
    let mut account = Account::new(&pool);
    assert!(account.may_grow(CONNECTION_ALLOWANCE_BYTES));
    account.set(CONNECTION_ALLOWANCE_BYTES);
    assert!(!account.may_grow(1));
    assert_eq!(pool.used(), 16 * MIB);
}

#[test]
fn optional_memory_leaves_room_for_large_messages() {
    let pool = pool();
    let mut accounts: Vec<_> = (0..100).map(|_| Account::new(&pool)).collect();
    for account in &mut accounts {
        while account.may_grow(4_096) {
            account.set(account.held() + 4_096);
        }
    }
    assert!(accounts[0].held() >= 8 * MIB, "a lone client may be fast");
    assert!(accounts[1].held() >= 16 * MIB / 100 - 4_096, "the next one still gets its share");
    assert!(accounts[99].take_turn(MIB));
    drop(accounts);
    assert_eq!(pool.used(), 0);
}

#[test]
fn small_message_passes_large_ones_but_does_not_starve_them() {
    let pool = pool();
    let full = Charge::new(&pool, 16 * MIB);
    let mut large = waiter(&pool, MIB);
    let mut small = waiter(&pool, MIB / 16);
    drop(full);
    assert!(is_woken(&small) && !large.take_turn(MIB));
    let passed = (0..1_000).take_while(|_| small.take_turn(MIB / 16)).count();
    assert_eq!(passed, 30);
    assert!(is_woken(&large) && large.take_turn(MIB));
}

#[test]
fn waiter_that_is_busy_or_gone_holds_up_nobody() {
    let pool = pool();
    let full = Charge::new(&pool, 16 * MIB);
    let [mut busy, gone, mut third, mut last] = [(); 4].map(|()| waiter(&pool, MIB));
    drop(full);
    busy.end_pass();
    drop(gone);
    assert!(is_woken(&third) && third.take_turn(MIB));
    assert!(busy.take_turn(MIB), "it has kept its place");
    assert!(last.take_turn(MIB));
}

#[test]
fn shared_value_counts_once_and_until_its_last_reply_is_sent() {
    let pool = pool();
    let value = Bytes::from(vec![0; MIB]);
    let mut replies: Vec<_> = (0..1_000).map(|_| SharedCharge::new(&pool, vec![value.clone()])).collect();
    assert_eq!(pool.used(), MIB);
    replies.drain(..999);
    assert_eq!(pool.used(), MIB);
    replies.clear();
    assert_eq!(pool.used(), 0);
}

#[test]
fn longest_queues_are_dropped_first() {
    let pool = pool();
    let _accounts: Vec<_> = (0..32).map(|_| Account::new(&pool)).collect();
    for (used, dropped) in
        [(15, [false, false, false]), (20, [true, false, false]), (32, [true, true, false])]
    {
        let _used = Charge::new(&pool, used * MIB);
        assert_eq!([15 * MIB, MIB, MIB / 4].map(|held| pool.is_overdrawn_by(held)), dropped, "{used} MiB");
    }
}
