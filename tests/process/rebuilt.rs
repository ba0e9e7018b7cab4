//! Clients whose servers were rebuilt: they block on an index that the new cluster has never reached.

use super::cluster::Cluster;
use super::{Agent, LONG, Site, eventually, text};
use crate::http::{Request, call};
use std::thread;
use std::time::Duration;

/// An index of the old cluster.
const FORMER: u64 = 500_000;

/// Blocking reads of every kind.
const READS: [&str; 12] = [
    "/v1/kv/setting?",
    "/v1/kv/absent?",
    "/v1/kv/?recurse&",
    "/v1/kv/?keys&",
    "/v1/catalog/nodes?",
    "/v1/catalog/services?",
    "/v1/catalog/service/consul?",
    "/v1/health/service/consul?",
    "/v1/health/state/any?",
    "/v1/session/list?",
    "/v1/query?",
    "/v1/coordinate/nodes?",
];

#[test]
#[ignore = "long tier"]
fn a_watcher_of_a_former_cluster_is_answered_at_once_by_every_agent_in_every_mode() {
    let cluster = Cluster::formed("rebuilt");
    assert!(cluster.client.put("setting", "new"));
    let readers: Vec<_> = cluster
        .everyone()
        .map(|agent| {
            let (http, address) = (agent.http.clone(), agent.address.clone());
            thread::spawn(move || {
                for (path, mode) in READS.iter().flat_map(|path| {
                    ["", "&consistent", "&stale", "&cached"].map(|mode| (path, mode))
                }) {
                    let path = format!("{path}index={FORMER}&wait=60s{mode}");
                    let answer = call(&http, &Request::get(&path, Duration::from_secs(90)))
                        .expect("an answer");
                    let index: u64 = answer
                        .header("X-Consul-Index")
                        .expect("an index")
                        .parse()
                        .expect("a number");
                    assert!(
                        answer.took < Duration::from_secs(5),
                        "{address} held {path} for {:?}",
                        answer.took
                    );
                    assert!(
                        (1..FORMER).contains(&index),
                        "{address} told index {index} of {path}"
                    );
                }
            })
        })
        .collect();
    for reader in readers {
        reader
            .join()
            .unwrap_or_else(|_| panic!("{}", cluster.said()));
    }
    ends_streams(&cluster.client);
    cluster.servers.iter().for_each(ends_streams);
}

/// A change stream cannot resume from that index either.
fn ends_streams(agent: &Agent) {
    for mode in ["", "&stale"] {
        let headers = vec![("Last-Event-ID".to_owned(), FORMER.to_string())];
        let request = Request {
            headers,
            ..Request::get(&format!("/v1/kv/?stream{mode}"), Duration::from_secs(30))
        };
        let answer = call(&agent.http, &request).expect("an answer");
        assert_eq!(answer.status, 400, "{}: {}", agent.address, agent.said());
    }
}

/// After such a restore the indexes are ahead of the log, so reads must not wait for the log to reach them.
#[test]
fn what_a_server_holds_is_at_hand_after_a_restore_of_higher_indexes() {
    let site = Site::new("at-hand");
    let lone = ["-server", "-bootstrap-expect=1"];
    let archive = site.folder.join("archive").display().to_string();
    let mut old = site.agent(1, &lone).started();
    eventually(
        "the old one takes writes",
        LONG,
        || old.put("a", "old"),
        || old.said(),
    );
    (0..200).for_each(|number| assert!(old.put("a", &number.to_string())));
    let saved = old.command(&["snapshot", "save"], &[&archive]);
    assert!(saved.status.success(), "{}", text(&saved.stderr));
    old.kill();
    let new = site.agent(2, &lone).started();
    eventually(
        "the new one takes writes",
        LONG,
        || new.put("a", "new"),
        || new.said(),
    );
    let restored = new.command(&["snapshot", "restore"], &[&archive]);
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    for path in [
        "/v1/catalog/nodes",
        "/v1/health/service/consul?cached",
        "/v1/health/service/consul?cached",
    ] {
        let answer = call(&new.http, &Request::get(path, LONG)).expect("an answer");
        assert!(
            answer.status == 200 && answer.took < Duration::from_secs(4),
            "{path} took {:?}: {}",
            answer.took,
            new.said()
        );
    }
}
