//! Tests the order and the bounds of a mailbox.

use proto::Xid;

use super::*;
use crate::session::event_block::EventBlocks;

fn answer(xid: i32) -> Delivery {
    Delivery::Reply { xid: Xid::new(xid), zxid: Zxid::ZERO, result: Ok(Reply::Empty) }
}

#[test]
fn deliveries_are_taken_in_order() {
    let mailbox = Mailbox::default();
    mailbox.push(answer(1));
    mailbox.extend([answer(2), answer(3)]);
    let mut taken = VecDeque::new();
    assert_eq!(mailbox.take(&mut taken), None);
    assert_eq!(taken, [answer(1), answer(2), answer(3)]);
    mailbox.push(answer(4));
    assert_eq!(mailbox.take(&mut taken), None);
    assert_eq!(taken.len(), 3, "deliveries taken before are not sent yet");
    taken.clear();
    mailbox.take(&mut taken);
    assert_eq!(taken, [answer(4)]);
}

#[test]
fn closed_mailbox_accepts_no_deliveries() {
    let mailbox = Mailbox::default();
    mailbox.push(answer(1));
    mailbox.close(CloseReason::ClosedByClient);
    mailbox.close(CloseReason::SessionMoved);
    mailbox.push(answer(2));
    let mut taken = VecDeque::new();
    assert_eq!(mailbox.take(&mut taken), Some(CloseReason::ClosedByClient));
    assert_eq!(taken, [answer(1)]);
}

/// The first byte of each event, and `None` for each other delivery.
fn take_all(mailbox: &Mailbox) -> Vec<Option<u8>> {
    let mut taken = VecDeque::new();
    assert_eq!(mailbox.take(&mut taken), None);
    let bytes = taken.into_iter().flat_map(|delivery| match delivery {
        Delivery::Events(mut events) => std::iter::from_fn(|| Some(Some(events.pop()?[0]))).collect(),
        _ => vec![None],
    });
    bytes.collect()
}

#[test]
fn each_mailbox_gets_its_own_events_of_the_shared_blocks_in_order() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut blocks = EventBlocks::default();
    let mut mailboxes = [1, 2, 100].map(|rarity| (rarity, Mailbox::default(), Vec::new()));
    for number in (0..=u8::MAX).cycle().take(20_000) {
        let event = blocks.store(vec![number; if number == 7 { 10_000 } else { 40 }].into());
        for (rarity, mailbox, expected) in &mut mailboxes {
            if random.u8(..*rarity) == 0 {
                mailbox.push_event(&event);
                expected.push(Some(number));
            }
            match random.u8(..) {
                0 => assert_eq!(take_all(mailbox), std::mem::take(expected)),
                1 => {
                    mailbox.push(answer(1));
                    expected.push(None);
                }
                _ => {}
            }
        }
    }
}

#[test]
fn slow_reader_is_disconnected_while_a_catch_up_can_replay_its_events() {
    let mailbox = Mailbox::default();
    let mut blocks = EventBlocks::default();
    for _ in 0..=MAILBOX_EVENTS_MAX {
        assert!(mailbox.is_open());
        mailbox.push_event(&blocks.store("event".into()));
    }
    let mut taken = VecDeque::new();
    assert_eq!(mailbox.take(&mut taken), Some(CloseReason::SlowReader));
    assert!(taken.is_empty());
}

#[test]
fn overdrawn_pool_closes_the_slow_reader_and_not_the_quick_one() {
    let budget = ClientBudget::with_pool_bytes(1 << 20);
    let mut blocks = EventBlocks::new(budget.events.clone());
    let [quick, slow] = [(); 2].map(|()| Mailbox::new(&budget, Code::SystemError));
    for _ in 0..1_000 {
        let event = blocks.store(vec![1; 10_000].into());
        quick.push_event(&event);
        slow.push_event(&event);
        assert_eq!(take_all(&quick), [Some(1)]);
        assert!(budget.used() <= 2 << 20);
    }
    assert!(!slow.is_open());
    drop(blocks);
    assert_eq!(budget.used(), 0);
}

#[tokio::test]
async fn push_before_wait_wakes_the_connection() {
    let mailbox = Mailbox::default();
    mailbox.push(answer(1));
    mailbox.wait().await;
}

#[test]
fn close_wakes_the_connection_when_deliveries_wait() {
    let mailbox = Mailbox::default();
    mailbox.push(answer(1));
    mailbox.register(Waker::noop());
    mailbox.close(CloseReason::SessionExpired);
    assert!(mailbox.wakeup.task.take().is_none(), "a wake-up consumes the waker");
}

#[test]
fn connection_on_another_thread_takes_each_event_once() {
    let mailbox = Mailbox::default();
    let numbers = || (0..=u8::MAX).cycle().take(50_000);
    let mut received = Vec::new();

    std::thread::scope(|scope| {
        let apply = scope.spawn(|| {
            let mut blocks = EventBlocks::default();
            numbers().for_each(|number| mailbox.push_event(&blocks.store(vec![number].into())));
        });
        while !apply.is_finished() {
            received.extend(take_all(&mailbox));
        }
    });

    received.extend(take_all(&mailbox));
    assert!(received.into_iter().eq(numbers().map(Some)));
}

#[test]
fn only_the_first_event_of_a_block_takes_the_lock() {
    let mailbox = Mailbox::default();
    let mut blocks = EventBlocks::default();
    (0..64).for_each(|_| mailbox.push_event(&blocks.store("event".into())));

    assert_eq!(mailbox.state.lock().queued.events, 1);
    assert_eq!(mailbox.lock().queued.events, 64);
}
