//! `operator raft verify` through a client agent.

use super::cluster::Cluster;
use super::salvage::{damage, first_segment, write_markers};
use super::{LONG, eventually, text};
use serde_json::Value;

fn verify(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let output = cluster
        .client
        .command(&["operator", "raft", "verify"], arguments);
    (
        output.status.code(),
        text(&output.stdout) + &text(&output.stderr),
    )
}

#[test]
fn a_damaged_or_unreachable_server_fails_the_verification() {
    let mut cluster = Cluster::formed("verify");
    write_markers(&cluster);

    let (code, table) = verify(&cluster, &[]);
    assert_eq!(code, Some(0), "{table}");
    assert_eq!(table.matches("intact  agrees").count(), 3, "{table}");

    let follower = (cluster.leader() + 1) % 3;
    damage(&first_segment(&cluster.site, follower + 1), "marker-1");
    let (code, table) = verify(&cluster, &[]);
    assert_eq!(code, Some(2), "{table}");
    assert_eq!(table.matches("damaged  agrees").count(), 1, "{table}");

    let is_repaired = || verify(&cluster, &[]).0 == Some(0);
    eventually("it is repaired", LONG, is_repaired, || cluster.said());

    cluster.servers[follower].kill();
    // The client agent may have been using that server.
    eventually(
        "writes go on",
        LONG,
        || cluster.client.put("a", "1"),
        || cluster.said(),
    );
    let (code, json) = verify(&cluster, &["-format=json"]);
    assert_eq!(code, Some(2), "{json}");

    let report: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(report["Servers"][follower]["State"], "unknown");
    assert!(report["Servers"][follower]["Error"].is_string(), "{json}");
}
