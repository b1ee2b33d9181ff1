//! Tests the watch checker against small handwritten histories.
//!
//! A history is a chain of calls whose numbers are zxids, except for times in milliseconds in
//! `wait` and `freeze_member`:
//!
//! ```text
//! .write(7, "/a/b")                    the tree changed at zxid 7
//! .set_watch(5, Watch::Data, "/a/b")   the session set a watch, and the reply had zxid 5
//! .disconnect().connect(5)             it reconnected, and had last seen zxid 5
//! .receive(7, DataChanged, "/a/b")     it received this event
//! .reply(9)                            it received a reply, so all events up to zxid 9 were due
//! .check(1, NO_VIOLATIONS)             the checker must expect one event, and find no violation
//! ```
//!
//! A client with [`ReconnectBehavior::Nothing`] does not resend its watches, and so depends on
//! their replication.

mod history_builder;

use history_builder::HistoryBuilder;
use proto::EventKind::{ChildrenChanged, Created, DataChanged, Deleted};
use proto::OpCode::{Exists, SetWatches, SetWatches2};

use super::check::ViolationKind;
use super::history::{Observation, ReconnectBehavior, Watch};

const NO_VIOLATIONS: &[ViolationKind] = &[];

fn history_with_resent_watches() -> HistoryBuilder {
    HistoryBuilder::new(ReconnectBehavior::SetWatches2)
}

#[test]
fn one_shot_watch_requires_the_first_change() {
    let history = || history_with_resent_watches().write(3, "/a/b").write(7, "/a/b").delete(8, "/a/b");
    let watched = || history().set_watch(5, Watch::Data, "/a/b");

    watched().receive(7, DataChanged, "/a/b").reply(9).check(1, NO_VIOLATIONS);
    watched().reply(9).check(1, &[ViolationKind::Missing]);
    watched().reply(6).check(0, NO_VIOLATIONS);
    watched()
        .receive(7, DataChanged, "/a/b")
        .receive(8, Deleted, "/a/b")
        .reply(9)
        .check(1, &[ViolationKind::Unexpected]);
    watched().receive(8, Deleted, "/a/b").reply(9).check(1, &[ViolationKind::Replaced]);
    watched().receive(7, Deleted, "/a/b").reply(9).check(1, &[ViolationKind::Replaced]);
    watched()
        .receive(3, DataChanged, "/a/b")
        .reply(9)
        .check(1, &[ViolationKind::Unexpected, ViolationKind::Missing]);
}

#[test]
fn exists_watch_requires_the_creation_of_a_deleted_znode() {
    let history = || {
        let history = history_with_resent_watches().create(6, "/a/b").delete(7, "/a/b").set_watch(
            5,
            Watch::Exists,
            "/a/b",
        );
        history.disconnect().connect(5)
    };

    history().receive(6, Created, "/a/b").reply(9).check(1, NO_VIOLATIONS);
    history().reply(9).check(1, &[ViolationKind::Missing]);
}

#[test]
fn child_watch_requires_changes_of_children_and_deletion_of_the_parent() {
    let history = |change: fn(HistoryBuilder) -> HistoryBuilder| {
        change(history_with_resent_watches()).set_watch(5, Watch::Child, "/a")
    };

    history(|builder| builder.write(6, "/a").write(7, "/a/b")).reply(9).check(0, NO_VIOLATIONS);
    history(|builder| builder.create(6, "/a/b"))
        .receive(6, ChildrenChanged, "/a")
        .reply(9)
        .check(1, NO_VIOLATIONS);
    history(|builder| builder.delete(6, "/a/b"))
        .receive(6, ChildrenChanged, "/a")
        .reply(9)
        .check(1, NO_VIOLATIONS);
    history(|builder| builder.delete(6, "/a").create(7, "/a"))
        .receive(6, Deleted, "/a")
        .reply(9)
        .check(1, NO_VIOLATIONS);
}

#[test]
fn persistent_watch_requires_every_change_until_removal() {
    let history =
        || history_with_resent_watches().create(6, "/a/b").write(7, "/a/b").delete(8, "/a/b").write(9, "/a");

    let persistent = || history().set_watch(5, Watch::Persistent, "/a");
    let received = persistent().receive(6, ChildrenChanged, "/a").receive(8, ChildrenChanged, "/a");
    received.receive(9, DataChanged, "/a").reply(9).check(3, NO_VIOLATIONS);
    persistent()
        .receive(6, ChildrenChanged, "/a")
        .remove_watch(7, Watch::Persistent, "/a")
        .reply(9)
        .check(1, NO_VIOLATIONS);
    let received = persistent().receive(6, ChildrenChanged, "/a").remove_watch(7, Watch::Persistent, "/a");
    received.receive(8, ChildrenChanged, "/a").reply(9).check(1, &[ViolationKind::Unexpected]);

    let recursive = || history().set_watch(5, Watch::Recursive, "/a").receive(6, Created, "/a/b");
    let received = recursive().receive(7, DataChanged, "/a/b").receive(8, Deleted, "/a/b");
    received.receive(9, DataChanged, "/a").reply(9).check(4, NO_VIOLATIONS);
    recursive().reply(9).check(4, &[ViolationKind::Missing; 3]);
}

#[test]
fn several_watches_require_one_event_for_a_change() {
    let history = || {
        let history = history_with_resent_watches().delete(6, "/a/b").set_watch(4, Watch::Data, "/a/b");
        history.set_watch(4, Watch::Child, "/a/b").set_watch(5, Watch::Recursive, "/a")
    };

    history().receive(6, Deleted, "/a/b").reply(9).check(1, NO_VIOLATIONS);
    history()
        .receive(6, Deleted, "/a/b")
        .receive(6, Deleted, "/a/b")
        .reply(9)
        .check(1, &[ViolationKind::Duplicate]);

    // Two children that one transaction creates cause one event each.
    let two_children = || {
        history_with_resent_watches().create(6, "/a/b").create(6, "/a/c").set_watch(
            5,
            Watch::Persistent,
            "/a",
        )
    };

    two_children()
        .receive(6, ChildrenChanged, "/a")
        .receive(6, ChildrenChanged, "/a")
        .reply(9)
        .check(2, NO_VIOLATIONS);
    two_children().receive(6, ChildrenChanged, "/a").reply(9).check(2, &[ViolationKind::Missing]);
}

#[test]
fn event_precedes_its_change_and_later_events() {
    let history = || {
        history_with_resent_watches().write(6, "/a/b").write(7, "/a/b").set_watch(
            5,
            Watch::Persistent,
            "/a/b",
        )
    };

    history()
        .reply(6)
        .receive(6, DataChanged, "/a/b")
        .receive(7, DataChanged, "/a/b")
        .reply(9)
        .check(2, &[ViolationKind::AfterReply]);
    history()
        .receive(7, DataChanged, "/a/b")
        .receive(6, DataChanged, "/a/b")
        .reply(9)
        .check(2, &[ViolationKind::OutOfOrder]);
    history()
        .receive(6, DataChanged, "/a/b")
        .receive(7, DataChanged, "/a/b")
        .reply(9)
        .reply(8)
        .check(2, &[ViolationKind::ZxidDecreased]);
}

#[test]
fn only_the_reply_to_a_watch_list_may_go_back_to_the_zxid_of_the_connect_request() {
    const DECREASED: &[ViolationKind] = &[ViolationKind::ZxidDecreased];
    for (op, zxid, expected) in [
        (SetWatches, 5, NO_VIOLATIONS),
        (SetWatches2, 5, NO_VIOLATIONS),
        (SetWatches2, 4, DECREASED),
        (Exists, 5, DECREASED),
    ] {
        history_with_resent_watches()
            .reply(9)
            .disconnect()
            .connect(5)
            .observe(Observation::ReplyReceived { zxid, op: op as i32, at: 0 })
            .check(0, expected);
    }
}

#[test]
fn list_that_is_answered_before_the_attach_may_have_the_zxid_0() {
    history_with_resent_watches()
        .reply(9)
        .disconnect()
        .connect(9)
        .observe(Observation::ReplyReceived { zxid: 0, op: SetWatches as i32, at: 0 })
        .check(0, NO_VIOLATIONS);
}

#[test]
fn events_of_a_late_watch_list_may_follow_later_events() {
    let history = |wait| {
        let history = history_with_resent_watches().write(6, "/a/b").write(7, "/a").set_watch(
            5,
            Watch::Persistent,
            "/a",
        );
        history.set_watch(5, Watch::Data, "/a/b").disconnect().connect(5).wait(wait).receive(
            7,
            DataChanged,
            "/a",
        )
    };

    let verdict = history(200).receive(6, DataChanged, "/a/b").reply(9).check(2, NO_VIOLATIONS);
    assert_eq!(verdict.counts.total().late, 1);
    history(199).receive(6, DataChanged, "/a/b").reply(9).check(2, &[ViolationKind::OutOfOrder]);
    history(200)
        .reply(6)
        .receive(7, DataChanged, "/a")
        .receive(6, DataChanged, "/a/b")
        .check(1, &[ViolationKind::Duplicate, ViolationKind::AfterReply]);
}

#[test]
fn unconfirmed_event_may_be_repeated() {
    let received = || {
        history_with_resent_watches().write(6, "/a").set_watch(5, Watch::Persistent, "/a").receive(
            6,
            DataChanged,
            "/a",
        )
    };

    let verdict =
        received().disconnect().connect(5).receive(6, DataChanged, "/a").reply(9).check(1, NO_VIOLATIONS);
    assert!(verdict.counts.to_string().contains("1 of them repeated"), "{}", verdict.counts);

    received()
        .reply(6)
        .disconnect()
        .connect(6)
        .receive(6, DataChanged, "/a")
        .reply(9)
        .check(1, &[ViolationKind::Duplicate]);
    received().reply(6).receive(6, DataChanged, "/a").reply(9).check(1, &[ViolationKind::Duplicate]);
}

#[test]
fn events_of_an_uncertain_watch_are_optional() {
    let path = |history: &HistoryBuilder| history.path("/a");
    let setting = || {
        let history = history_with_resent_watches().write(6, "/a").write(8, "/a").reply(5);
        let path = path(&history);
        history.observe(Observation::SettingWatch(Watch::Data, path)).disconnect().connect(5)
    };

    setting().reply(9).check(0, NO_VIOLATIONS);
    setting().receive(6, DataChanged, "/a").reply(9).check(0, NO_VIOLATIONS);

    // After the watch is known to be set, every event is required.
    setting().set_watch(7, Watch::Data, "/a").reply(9).check(1, &[ViolationKind::Missing]);
    setting()
        .receive(6, DataChanged, "/a")
        .set_watch(7, Watch::Data, "/a")
        .receive(8, DataChanged, "/a")
        .reply(9)
        .check(1, NO_VIOLATIONS);

    let removing = || {
        let history =
            history_with_resent_watches().write(6, "/a").write(8, "/a").set_watch(5, Watch::Persistent, "/a");
        let path = path(&history);
        history.observe(Observation::RemovingWatch(Watch::Persistent, path)).disconnect().connect(5)
    };

    removing().reply(9).check(0, NO_VIOLATIONS);
    removing().receive(6, DataChanged, "/a").reply(9).check(0, NO_VIOLATIONS);
    removing()
        .remove_watch(7, Watch::Persistent, "/a")
        .receive(8, DataChanged, "/a")
        .reply(9)
        .check(0, &[ViolationKind::Unexpected]);
}

#[test]
fn only_the_unanswered_watches_of_a_burst_are_optional() {
    let history = || {
        let mut history = HistoryBuilder::new(ReconnectBehavior::SetWatches2);
        let [a, b, c] = ["/a", "/a/b", "/a/c"].map(|path| history.path(path));
        for path in [a, b, c] {
            history = history.observe(Observation::SettingWatch(Watch::Data, path));
        }
        let first_is_set = Observation::WatchSet { watch: Watch::Data, path: a, zxid: 5, at: 0 };
        let history = history.reply(5).observe(first_is_set).disconnect().connect(5);
        history.write(6, "/a").write(7, "/a/b").write(8, "/a/c")
    };

    let first = || history().receive(6, DataChanged, "/a");
    first().reply(9).check(1, NO_VIOLATIONS);
    first().receive(7, DataChanged, "/a/b").receive(8, DataChanged, "/a/c").reply(9).check(1, NO_VIOLATIONS);
    history().reply(9).check(1, &[ViolationKind::Missing]);
}

#[test]
fn unreplicated_watch_of_a_killed_member_may_miss_events() {
    let history = |behavior| HistoryBuilder::new(behavior).write(6, "/a").set_watch(5, Watch::Data, "/a");
    let lost = |history: HistoryBuilder| history.kill_member().wait(100).disconnect().connect(5).reply(9);

    let verdict = lost(history(ReconnectBehavior::Nothing).wait(200)).check(1, NO_VIOLATIONS);
    assert_eq!((verdict.counts.total().unreplicated, verdict.counts.total().missing), (1, 0));

    // The member had time to replicate the watch.
    lost(history(ReconnectBehavior::Nothing).wait(2_000)).check(1, &[ViolationKind::Missing]);

    // The watch must have been replicated before the write was acknowledged.
    lost(history(ReconnectBehavior::Nothing).observe(Observation::WriteAcknowledged))
        .check(1, &[ViolationKind::Missing]);

    // The client has resent its watches.
    lost(history(ReconnectBehavior::SetWatches2)).check(1, &[ViolationKind::Missing]);

    // The member was not killed.
    history(ReconnectBehavior::Nothing).disconnect().connect(5).reply(9).check(1, &[ViolationKind::Missing]);

    let late =
        |history: HistoryBuilder| history.disconnect().connect(5).reply(9).receive(6, DataChanged, "/a");
    let verdict = late(history(ReconnectBehavior::Nothing)).check(1, NO_VIOLATIONS);
    assert_eq!(verdict.counts.total().late, 1);
    late(history(ReconnectBehavior::Nothing).wait(2_000)).check(1, &[ViolationKind::AfterReply]);
    late(history(ReconnectBehavior::SetWatches2)).check(1, &[ViolationKind::AfterReply]);
}

#[test]
fn event_may_be_repeated_for_a_late_replicated_watch() {
    let history = |behavior| {
        let history =
            HistoryBuilder::new(behavior).write(6, "/a").set_watch(3, Watch::Recursive, "/a").wait(2_000);
        let history = history
            .set_watch(5, Watch::Data, "/a")
            .disconnect()
            .connect(5)
            .receive(6, DataChanged, "/a")
            .reply(7);
        history.disconnect().connect(7).receive(6, DataChanged, "/a")
    };

    let verdict = history(ReconnectBehavior::Nothing).reply(9).check(1, NO_VIOLATIONS);
    assert_eq!(verdict.counts.total().late, 1);
    history(ReconnectBehavior::Nothing)
        .receive(6, DataChanged, "/a")
        .reply(9)
        .check(1, &[ViolationKind::Duplicate]);

    // A client that resends its watches receives the event at once. The event may be repeated only
    // on a later connection.
    let resent = || {
        let history = history_with_resent_watches()
            .write(6, "/a")
            .set_watch(5, Watch::Data, "/a")
            .disconnect()
            .connect(5);
        history.receive(6, DataChanged, "/a").reply(7)
    };

    resent().receive(6, DataChanged, "/a").reply(9).check(1, &[ViolationKind::Duplicate]);
    resent().disconnect().connect(7).receive(6, DataChanged, "/a").reply(9).check(1, NO_VIOLATIONS);
}

#[test]
fn late_replicated_watch_repeats_no_event_on_the_same_connection() {
    HistoryBuilder::new(ReconnectBehavior::Nothing)
        .write(6, "/a")
        .set_watch(5, Watch::Data, "/a")
        .disconnect()
        .connect(5)
        .receive(6, DataChanged, "/a")
        .receive(6, DataChanged, "/a")
        .reply(9)
        .check(1, &[ViolationKind::Duplicate]);
}

#[test]
fn late_replicated_watch_may_repeat_an_event_after_an_older_one_of_its_znode() {
    HistoryBuilder::new(ReconnectBehavior::Nothing)
        .write(6, "/a")
        .write(7, "/a")
        .set_watch(5, Watch::Persistent, "/a")
        .disconnect()
        .connect(5)
        .set_watch(6, Watch::Data, "/a")
        .receive(7, DataChanged, "/a")
        .receive(6, DataChanged, "/a")
        .receive(7, DataChanged, "/a")
        .reply(9)
        .check(2, NO_VIOLATIONS);
}

#[test]
fn watch_that_was_set_again_may_repeat_its_event_on_a_later_connection() {
    let history = || {
        HistoryBuilder::new(ReconnectBehavior::Nothing)
            .write(6, "/a")
            .set_watch(4, Watch::Data, "/a")
            .disconnect()
            .connect(4)
            .set_watch(5, Watch::Data, "/a")
            .observe(Observation::WriteAcknowledged)
            .receive(6, DataChanged, "/a")
            .reply(7)
            .disconnect()
            .connect(7)
            .receive(6, DataChanged, "/a")
    };

    history().freeze_member(900, 3_000).check(1, NO_VIOLATIONS);
    history().check(1, &[ViolationKind::Duplicate]);
}

#[test]
fn replaced_unreplicated_watch_may_miss_events() {
    let history = |wait| {
        let history = HistoryBuilder::new(ReconnectBehavior::Nothing)
            .write(6, "/a")
            .set_watch(5, Watch::Data, "/a")
            .disconnect()
            .connect(5);
        history.wait(wait).set_watch(7, Watch::Data, "/a")
    };

    // One second passed with the new connection.
    history(0).reply(9).check(1, &[ViolationKind::Missing]);
    let verdict = history(0).freeze_member(900, 1_500).reply(9).check(1, NO_VIOLATIONS);
    assert_eq!((verdict.counts.total().overtaken, verdict.counts.total().missing), (1, 0));
}

#[test]
fn removed_unreplicated_watch_may_miss_events() {
    let history = || {
        let history = HistoryBuilder::new(ReconnectBehavior::Nothing)
            .write(6, "/a")
            .set_watch(5, Watch::Data, "/a")
            .disconnect()
            .connect(5);
        history.remove_watch(7, Watch::Data, "/a").reply(9)
    };

    history().check(1, &[ViolationKind::Missing]);
    let verdict = history().freeze_member(900, 1_500).check(1, NO_VIOLATIONS);
    assert_eq!(verdict.counts.total().overtaken, 1);
}

#[test]
fn client_that_moves_on_before_replication_may_miss_events() {
    let history = |wait| {
        let history = HistoryBuilder::new(ReconnectBehavior::Nothing)
            .write(6, "/a")
            .set_watch(5, Watch::Data, "/a")
            .disconnect();
        history.connect(5).wait(wait).disconnect().connect(7)
    };

    history(0).reply(9).check(1, &[ViolationKind::Missing]);
    let verdict = history(0).freeze_member(900, 1_500).reply(9).check(1, NO_VIOLATIONS);
    assert_eq!((verdict.counts.total().overtaken, verdict.counts.total().missing), (1, 0));
}

#[test]
fn answered_watch_removal_survives_the_member() {
    let history =
        history_with_resent_watches().write(7, "/a").write(9, "/a").set_watch(5, Watch::Persistent, "/a");
    let history =
        history.wait(5_000).remove_watch(6, Watch::Persistent, "/a").kill_member().disconnect().connect(6);
    history.receive(7, DataChanged, "/a").reply(9).check(0, &[ViolationKind::Unexpected]);
}

#[test]
fn event_without_zxid_matches_the_first_possible_change() {
    let history = || {
        history_with_resent_watches().delete(6, "/a/b").create(7, "/a/b").set_watch(5, Watch::Data, "/a/b")
    };
    let reconnected = || history().disconnect().connect(5);

    reconnected().receive(-1, Deleted, "/a/b").reply(9).check(1, NO_VIOLATIONS);
    let verdict =
        reconnected().receive(-1, DataChanged, "/a/b").reply(9).check(1, &[ViolationKind::Replaced]);
    assert_eq!((verdict.counts.total().replaced, verdict.counts.total().missing), (1, 0));

    reconnected()
        .receive(-1, Created, "/a")
        .reply(9)
        .check(1, &[ViolationKind::Unexpected, ViolationKind::Missing]);

    let again = history().receive(6, Deleted, "/a/b").disconnect().connect(5).receive(-1, Deleted, "/a/b");
    again.reply(9).check(1, NO_VIOLATIONS);
}
