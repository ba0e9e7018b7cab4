//! The laws of waits, of refreshes and of the state's budget.

use super::{MILLISECOND, NONE, SECOND, Story, StreamWait, entry, written_twice};
use serde_json::{Value, json};

#[test]
fn a_blocking_query_returns_at_the_end_of_its_wait_or_with_a_higher_index() {
    let returning_after = |millis: u64| {
        let mut story = written_twice().read("kv/a?index=2&wait=4s", 200, 2, entry("Mg==", 2));
        let time = &mut story.calls.last_mut().unwrap().time;
        time.end = time.start + millis * MILLISECOND;
        story.pause(10).violated()
    };

    assert_eq!(
        [1_000, 3_700, 4_500, 6_500].map(returning_after),
        [vec!["B3"], vec![], vec![], vec!["B2"]]
    );
}

#[test]
fn a_change_of_a_key_does_not_wake_a_watcher_of_services() {
    let mut story = written_twice().read("catalog/services?index=1&wait=4s", 200, 2, json!({}));
    story.has_api_clients = false;

    assert_eq!(story.violated(), ["B3"]);
}

#[test]
fn a_stream_may_not_sleep_through_a_change() {
    let waiting_for = |millis: u64| {
        let mut story = written_twice().read("kv/?stream&recurse&index=1", 200, 0, Value::Null);
        let changed = story.record.applied[1].at;

        let mut call = story.calls.pop().unwrap();
        call.time = changed - SECOND / 2..changed + millis * MILLISECOND;
        call.response = None;
        let opened = call.time.start;
        story.stream_waits.push(StreamWait { call, opened });
        story.violated()
    };

    assert_eq!([20, 900].map(waiting_for), [vec![], vec!["Q4"]]);
}

#[test]
fn a_refresh_says_whether_the_key_has_a_ttl() {
    let refreshed = |query: &str, answer: bool| {
        let story = Story::new().write(&format!("PUT kv/a?{query}"), json!(1));
        let response = (200, 0, json!(answer));
        story
            .call("PUT kv/a?ttl-refresh", &Value::Null, response)
            .violated()
    };

    assert_eq!(
        [refreshed("ttl=5s", true), refreshed("flags=0", false)],
        [NONE; 2]
    );
    assert_eq!(
        [refreshed("ttl=5s", false), refreshed("flags=0", true)],
        [["Q1"]; 2]
    );
}

#[test]
fn a_write_is_refused_if_and_only_if_the_state_is_full() {
    let refused_at = |bytes: usize| {
        let mut story = Story::new().write("PUT kv/a", json!("x".repeat(bytes)));
        story.state_max_bytes = Some(100_000);

        let response = (500, 0, json!("the state is full"));
        story.call("PUT kv/b", &json!(1), response).violated()
    };

    assert_eq!(
        [10, 90_000, 110_000].map(refused_at),
        [vec!["Q5"], vec![], vec!["Q13"]]
    );
}
