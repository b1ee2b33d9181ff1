//! Tests who gets the memory and the time of a member.
//!
//! The pool of most tests has 16 MiB. A *holder* is an account above its free allowance, and the
//! *share* of each is 8 MiB / (holders + 1). See [the overview](super).

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use bytes::Bytes;
use proto::Seq;
use proto::limits::{
    CLIENT_PROGRESS_BYTES_MIN, CLIENT_PROGRESS_TIMEOUT, CONNECTION_TIME_SLICE, LARGE_WRITE_HOLD_MAX,
};
use tokio::time::Instant;

use super::*;

const MIB: usize = 1 << 20;

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn pool() -> Arc<Pool> {
    ClientBudget::with_pool_bytes(16 * MIB).replies
}

fn holder(pool: &Arc<Pool>, bytes: usize) -> Account {
    let mut account = Account::new(pool);
    account.set(bytes);
    account
}

/// Admits messages of this size until one must wait.
fn fill(pool: &Arc<Pool>, bytes: usize) -> Vec<Account> {
    std::iter::from_fn(|| Account::new(pool).admit(bytes, Waker::noop()).then(|| holder(pool, bytes)))
        .collect()
}

/// An account that waits in the pool's queue for 1 MiB, and the flag that its waker sets.
fn waiting_account(pool: &Arc<Pool>) -> (Account, Arc<WakeFlag>) {
    let mut account = Account::new(pool);
    let flag = Arc::new(WakeFlag::default());
    assert!(!account.admit(MIB, &flag.clone().into()));
    account.end_pass();
    (account, flag)
}

#[test]
fn message_within_its_share_waits_for_no_larger_one() {
    let pool = pool();
    let _idle: Vec<_> = (0..5_000).map(|_| Account::new(&pool)).collect();
    let _large = fill(&pool, MIB);
    let _waiting: Vec<_> = (0..1_000).map(|_| waiting_account(&pool)).collect();

    // There are 17 holders, so the share is about 466,000 bytes.
    assert!(Account::new(&pool).admit(400_000, Waker::noop()));
    assert!(!Account::new(&pool).admit(500_000, Waker::noop()));
}

#[test]
fn messages_within_their_shares_do_not_starve_a_larger_one() {
    let pool = pool();
    let large = fill(&pool, MIB);
    let (mut waiting, _) = waiting_account(&pool);
    drop(large);

    let _small = fill(&pool, 20_000);
    assert!(waiting.admit(MIB, Waker::noop()));
}

#[test]
fn shares_are_bounded_even_if_each_client_takes_all_of_its_own() {
    let pool = pool();
    let mut holders = fill(&pool, MIB);
    while pool.share() > CONNECTION_ALLOWANCE_BYTES {
        holders.push(holder(&pool, pool.share()));
    }
    assert!(pool.used() < 3 * pool.limit);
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
    assert!(accounts[1].held() >= 2 * MIB, "the next one still gets its share");
    assert_eq!(accounts[99].held(), CONNECTION_ALLOWANCE_BYTES);
    assert!(accounts[99].admit(MIB, Waker::noop()));
    drop(accounts);
    assert_eq!((pool.used(), pool.share()), (0, 8 * MIB));
}

#[test]
fn waiter_that_is_busy_or_gone_holds_up_nobody() {
    let pool = pool();
    let mut large = fill(&pool, MIB);
    let [(mut busy, _), gone, (mut third, is_woken), (mut last, _)] =
        [(); 4].map(|()| waiting_account(&pool));
    large.pop();
    assert!(!third.admit(MIB, Waker::noop()));

    busy.end_pass();
    drop(gone);
    assert!(is_woken.0.load(Ordering::Relaxed) && third.admit(MIB, Waker::noop()));
    assert!(busy.admit(MIB, Waker::noop()), "it has kept its place");
    assert!(last.admit(MIB, Waker::noop()));
}

#[test]
fn holder_blocks_a_pool_only_if_somebody_waits_and_few_holders_move() {
    let pool = pool();
    let large = fill(&pool, MIB);
    let now = Instant::now() + CLIENT_PROGRESS_TIMEOUT;
    assert!(!large[0].blocks_pool(now));

    let _waiting = waiting_account(&pool);
    let small = holder(&pool, 100_000);
    large[1].transferred_slowly(2 * CLIENT_PROGRESS_BYTES_MIN, now);
    assert!(large[0].blocks_pool(now) && !small.blocks_pool(now));

    large[2..].iter().for_each(|account| account.transferred_slowly(2 * CLIENT_PROGRESS_BYTES_MIN, now));
    assert!(!large[0].blocks_pool(now));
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
fn pinned_value_counts_once_and_only_after_a_write_has_replaced_it() {
    let budget = ClientBudget::default();
    let values = &budget.pinned_values;
    let path = "/value".into();
    let old: Vec<_> = (0..1_000).map(|_| values.pin(&path, MIB)).collect();
    values.count_replaced(["/other"].into_iter());
    assert_eq!(budget.used(), 0);

    values.count_replaced(["/value"; 2].into_iter());
    let new = values.pin(&path, 2 * MIB);
    assert_eq!(budget.used(), MIB);
    drop(old);
    assert_eq!(budget.used(), 0);

    values.count_all();
    assert_eq!(budget.used(), 2 * MIB);
    drop(new);
    drop(values.pin(&path, MIB));
    values.count_all();
    assert_eq!(budget.used(), 0);
}

#[test]
fn longest_queues_are_dropped_first() {
    let pool = pool();
    let queues = [15 * MIB, 3 * MIB, MIB].map(|shared| {
        let mut account = Account::new(&pool);
        account.set_with_shared(0, shared);
        account
    });

    for (used, dropped) in
        [(15, [false, false, false]), (20, [true, false, false]), (32, [true, true, false])]
    {
        let _used = Charge::new(&pool, used * MIB);
        assert_eq!(queues.each_ref().map(Account::overdraws_pool), dropped, "{used} MiB");
    }
}

#[test]
fn busy_connections_alternate_and_a_modest_one_never_waits() {
    let threads = Arc::new(Pool::new(1, 0));
    let [mut first, mut second, mut modest] = [(); 3].map(|()| TimeSlice::new(&threads));
    let pass = |slice: &mut TimeSlice, has_backlog| {
        let state = slice.begin_pass(Priority::Reply, Waker::noop());
        slice.end_pass(has_backlog);
        slice.spend(CONNECTION_TIME_SLICE);
        state
    };

    for expected in [
        [Slice::Running, Slice::Running],
        [Slice::Granted, Slice::Queued],
        [Slice::Running, Slice::Granted],
        [Slice::Queued, Slice::Running],
    ] {
        assert_eq!([pass(&mut first, true), pass(&mut second, true)], expected);
        assert_eq!(pass(&mut modest, false), Slice::Running);
    }
}

#[test]
fn connections_with_a_waiting_client_get_every_other_slice() {
    use Priority::{Events, Reply};
    let threads = Arc::new(Pool::new(1, 0));
    let busy = Charge::new(&threads, 1);
    let priorities = [vec![Events; 100], vec![Reply; 3]].concat();
    let mut waiters: Vec<_> =
        priorities.into_iter().map(|priority| (priority, Waiter::new(&threads))).collect();
    assert!(waiters.iter_mut().all(|(priority, waiter)| !waiter.take(*priority, Waker::noop())));

    // A request arrives while its connection waits.
    let (priority, waiter) = &mut waiters[99];
    *priority = Reply;
    assert!(!waiter.take(Reply, Waker::noop()));

    drop(busy);
    let order = std::iter::from_fn(|| {
        let next = waiters.iter_mut().position(|(priority, waiter)| waiter.take(*priority, Waker::noop()))?;
        Some(waiters.remove(next).0)
    });
    let expected = [Events, Reply, Events, Reply, Events, Reply, Events, Reply, Events, Events];
    assert_eq!(order.take(10).collect::<Vec<_>>(), expected);
}

/// Proposes writes of this size until one must wait. Returns their number.
fn propose_all(share: &mut LogShare, bytes: usize, now: Instant) -> usize {
    let mut count = 0;
    while share.has_room(bytes) || share.admit(bytes, Waker::noop()) {
        count += 1;
        share.proposed(Seq::new(count as u64), bytes, now);
    }
    count
}

#[test]
fn bulk_writer_leaves_others_their_share_of_the_log() {
    let log = ClientBudget::default().log;
    let mut shares: Vec<_> = (0..100).map(|_| LogShare::new(&log, 500)).collect();
    let counts: Vec<_> = shares.iter_mut().map(|share| propose_all(share, 100, Instant::now())).collect();

    assert!(counts[0] >= 500 && counts[1] >= 150 && counts[99] >= 1, "{counts:?}");
    assert!(counts.iter().sum::<usize>() < 1_100, "{counts:?}");
}

#[test]
fn slow_commit_lets_more_bytes_into_the_log_but_not_more_small_writes() {
    for (bytes, admits_more) in [(MIB, true), (50_000, true), (100, false)] {
        let mut share = LogShare::new(&ClientBudget::default().log, 500);
        let now = Instant::now();
        let in_flight = propose_all(&mut share, bytes, now);

        let later = now + LARGE_WRITE_HOLD_MAX;
        assert_eq!(share.deadline(), Some(later));
        share.release(in_flight, Some(Seq::new(1)), later);
        assert_eq!(propose_all(&mut share, bytes, later) > 0, admits_more, "{bytes} bytes");
    }
}
