//! Tests the order and the close of a mailbox.

use proto::Xid;

use super::*;

fn answer(xid: i32) -> Delivery {
    Delivery::Reply { xid: Xid::new(xid), zxid: Zxid::ZERO, result: Ok(Reply::Empty), pin: None }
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
