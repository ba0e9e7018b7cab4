//! Parameters, fields and flags that Consul added after 1.10.

use super::{Agent, LONG, Site, eventually, text};
use serde_json::json;

fn server(site: &Site) -> Agent {
    let agent = site.agent(1, &["-server", "-bootstrap"]).started();
    eventually("it takes writes", LONG, || agent.put("k", "v"), || agent.said());
    agent
}

#[test]
fn local_rows_never_answer_for_a_peer_or_a_partition() {
    let site = Site::new("later-scopes");
    let agent = server(&site);
    for path in ["health/service/db", "catalog/service/db", "catalog/nodes", "health/state/any", "kv/k", "agent/members"] {
        for name in ["peer", "partition", "sameness-group"] {
            let answer = agent.get(&format!("/v1/{path}?{name}=other")).expect("an answer");
            assert!(answer.status == 400 && text(&answer.body).contains(name), "{path}?{name}: {}", text(&answer.body));
        }
        assert_eq!(agent.get(&format!("/v1/{path}?partition=default")).expect("an answer").status, 200, "{path}");
    }
}

#[test]
fn the_catalog_publishes_the_default_of_named_ports() {
    let site = Site::new("later-ports");
    let agent = server(&site);
    let service = json!({"Service": "web", "Ports": [{"Name": "metrics", "Port": 9100}, {"Name": "http", "Port": 8080, "Default": true}]});
    agent.change("/v1/catalog/register", &json!({"Node": "ext", "Address": "192.0.2.1", "Service": service}).to_string());
    assert_eq!(agent.json("/v1/catalog/service/web").expect("an answer")[0]["ServicePort"], 8080);
}

#[test]
fn agent_self_has_the_fields_that_nomad_reads() {
    let site = Site::new("later-self");
    let config = server(&site).json("/v1/agent/self").expect("an answer")["DebugConfig"].take();
    assert_eq!(config["ConnectEnabled"], false);
    let listeners = config["DNSAddrs"].as_array().expect("a list");
    assert_eq!(listeners.len(), 2, "{config}");
    for (listener, scheme) in listeners.iter().zip(["tcp://", "udp://"]) {
        let listener = listener.as_str().expect("an address");
        assert!(listener.starts_with(scheme) && listener.ends_with(&format!(":{}", config["DNSPort"])), "{listener}");
    }
}

#[test]
fn snapshot_save_adds_to_the_name_of_the_file() {
    let site = Site::new("later-snapshot");
    let (agent, file) = (server(&site), site.folder.join("nightly.snap").display().to_string());
    let saved = agent.command(&["snapshot", "save"], &["-append-filename=status,node,dc", &file]);
    assert!(site.folder.join("nightly-dc1-n1-leader.snap").exists(), "{saved:?}");
    let refused = agent.command(&["snapshot", "save"], &["-append-filename=date", &file]);
    assert!(!refused.status.success() && text(&refused.stderr).contains("\"date\""), "{refused:?}");
}

#[test]
fn watch_filters_rows_or_says_that_it_cannot() {
    let site = Site::new("later-watch");
    let agent = server(&site);
    for node in ["wanted", "other"] {
        agent.change("/v1/catalog/register", &json!({"Node": node, "Address": "192.0.2.1"}).to_string());
    }
    let shown = text(&agent.command(&["watch"], &["-type=nodes", "-filter=Node == wanted"]).stdout);
    assert!(shown.contains("wanted") && !shown.contains("other"), "{shown}");
    let refused = agent.command(&["watch"], &["-type=key", "-key=k", "-filter=Key == k"]);
    assert!(text(&refused.stderr).contains("-filter does not apply"), "{refused:?}");
}
