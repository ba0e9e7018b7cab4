//! Until the switch of a migration, the old cluster's log decides.

use super::{NONE, Story, entry, written_twice};
use serde_json::json;
use sim_record::Record;

/// The clients' requests of `story`, whose writes are in the old cluster's log alone.
fn forwarded(mut story: Story) -> Story {
    let own = Record {
        applied: Vec::new(),
        states: None,
        ..story.record.clone()
    };
    story.old = Some(std::mem::replace(&mut story.record, own));
    story
}

#[test]
fn a_forwarded_read_has_the_old_clusters_newest_value() {
    let read = |value, index| {
        forwarded(written_twice().read("kv/a", 200, index, entry(value, index))).violated()
    };

    assert_eq!(read("Mg==", 2), NONE);
    assert_eq!(read("MQ==", 1), ["Q1"]);
}

#[test]
fn a_forwarded_write_is_in_the_old_clusters_log() {
    let lost = written_twice().call("PUT kv/a", &json!(3), (200, 0, json!(true)));
    assert_eq!(forwarded(lost).violated(), ["Q5"]);
}
