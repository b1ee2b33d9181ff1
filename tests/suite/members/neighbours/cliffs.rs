//! Tests that a warning about a znode appears at 80 % of a limit, and disappears with its cause.
//!
//! `corral status` warns of three limits at which an application would suddenly fail: a value or a
//! list of children that exceeds `jute.maxbuffer`, and a sequence counter that overflows.

use harness::Op;
use proto::request::ZnodeCounters;

use super::{create, start, status};

#[test]
fn value_list_and_counter_are_named_from_80_percent_and_also_after_a_restart() {
    let mut ensemble = start(1, "jute.maxbuffer=100000");
    let named = |ensemble: &_| {
        ["value of /value", "children of /list", "counter of /queue"]
            .map(|warning| status(ensemble, 1).contains(warning))
    };
    // Including its length prefix, each name takes 1,000 bytes.
    let child = |number: usize| format!("/list/{number:0996}");
    let value = |bytes| Op::set_data("/value", &vec![7; bytes], -1);
    // One below 80 % of the largest `i32`, rounded up.
    let counter =
        ZnodeCounters { path: "/queue".into(), sequence: 1_717_986_918, ..ZnodeCounters::default() };

    // Stop one step below each threshold. A failed multi must not count.
    let mut client = ensemble.open(1);
    client.succeed_all(["/value", "/list", "/queue"].map(create));
    client.succeed_all(
        (0..79).map(|number| create(&child(number))).chain([value(79_999), Op::raise_counters(&counter)]),
    );
    let last = [value(80_000), create(&child(79)), create("/queue/item")];
    client.call(&Op::multi(&[&last[..], &[Op::check("/", 9)]].concat()));
    assert_eq!(named(&ensemble), [false; 3]);

    client.succeed_all(last);
    assert_eq!(named(&ensemble), [true; 3]);
    ensemble.stop(1);
    ensemble.start_all();
    assert_eq!(named(&ensemble), [true; 3]);

    let mut client = ensemble.open(1);
    client.succeed_all(
        (80..110).map(|number| create(&child(number))).chain([Op::get_children("/list", false)]),
    );
    ensemble.wait_for_line(1, &["larger than jute.maxbuffer", "/list"]);
    client.succeed_all((79..110).map(|number| Op::delete(&child(number))));
    client.succeed_all([value(79_999), Op::delete("/queue/item"), Op::delete("/queue"), create("/queue")]);
    assert_eq!(named(&ensemble), [false; 3]);
}
