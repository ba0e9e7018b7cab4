//! A power loss has dropped the durable mark, and the last record of the log is damaged too.

use super::cluster::Cluster;
use super::{Agent, LONG, Site, eventually};
use std::fs;

const VALUE: &str = "acknowledged-before-the-power-loss";

/// Flips a bit of [`VALUE`] in the log of the stopped server `host`, and removes its mark.
fn damage_last_record(site: &Site, host: usize) {
    let raft = site.folder.join(format!("n{host}/raft"));
    fs::remove_file(raft.join("durable")).expect("the mark");

    let segment = raft.join("wal/0000000000000001.wal");
    let mut bytes = fs::read(&segment).expect("the first segment");
    let mut places = bytes.windows(VALUE.len());
    let at = places.position(|it| it == VALUE.as_bytes());
    bytes[at.expect("the record")] ^= 1;
    fs::write(segment, bytes).expect("written");
}

fn await_log(agent: &Agent, words: &str) {
    let has_logged = || agent.said().contains(words);
    eventually(words, LONG, has_logged, || agent.said());
}

/// Returns the leader, the follower with the damaged record, and the server without it. The first is down.
fn damaged_cluster(test: &str) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::formed(test);
    let leader = cluster.leader();
    let [damaged, absent] = [1, 2].map(|step| (leader + step) % 3);

    // No entry may follow the last write.
    let is_settled = || {
        let health = cluster.client.json("/v1/health/state/passing");
        health.is_some_and(|checks| checks.as_array().is_some_and(|all| all.len() == 5))
    };
    eventually("all are registered", LONG, is_settled, || cluster.said());
    cluster.client.kill();
    cluster.other.kill();

    cluster.servers[absent].kill();
    assert!(cluster.servers[leader].put("paid", VALUE));
    cluster.servers[leader].kill();
    cluster.servers[damaged].kill();

    damage_last_record(&cluster.site, damaged + 1);
    cluster.servers[absent].start();
    (cluster, [leader, damaged, absent])
}

#[test]
#[ignore = "long tier"]
fn the_write_survives_although_a_quorum_without_it_starts_first() {
    let (mut cluster, [leader, damaged, absent]) = damaged_cluster("doubtful-end");
    let [holder, waiting] = cluster.servers.get_disjoint_mut([leader, damaged]).unwrap();

    waiting.start();
    await_log(waiting, "this server cannot start yet");
    holder.start();
    await_log(waiting, "came from other servers");

    holder.kill();
    let reader = &cluster.servers[absent];
    let has_value = || reader.value("paid").as_deref() == Some(VALUE);
    eventually("it is read", LONG, has_value, || cluster.said());
}

#[test]
fn an_only_server_cuts_the_record_off_at_once() {
    let site = Site::new("doubtful-end-alone");
    let mut server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    let is_registered = || server.said().contains("Synced node info") && server.put("kept", "1");
    eventually("it is registered", LONG, is_registered, || server.said());
    assert!(server.put("paid", VALUE));
    server.kill();

    damage_last_record(&site, 1);
    server.start();
    let has_value = || server.value("kept").is_some();
    eventually("it is read", LONG, has_value, || server.said());

    let log = server.said();
    assert!(log.contains("last record was torn or damaged"), "{log}");
    assert!(!log.contains("cannot start yet"), "{log}");
}
