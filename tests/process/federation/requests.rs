//! Requests across a healthy and a failed link.

use super::{ask, done, has, join, led, printed, read, server, until_answer_has, until_pool_has};
use crate::process::cluster::Cluster;
use crate::process::dns::{answers, ask_udp, question};
use crate::process::{Agent, LONG, Site, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

fn web(status: &str) -> Value {
    let service = json!({"Service": "web", "Port": 80, "TaggedAddresses": {"wan": {"Address": "203.0.113.6", "Port": 8080}}});
    let check = json!({"Name": "alive", "ServiceID": "web", "Status": status});
    json!({"Node": "x", "Address": "10.2.0.5", "TaggedAddresses": {"wan": "203.0.113.5"}, "Service": service, "Check": check})
}

fn resolve(agent: &Agent, name: &str) -> Vec<u8> {
    ask_udp(agent, &question(1, name, 1)).unwrap_or_default()
}

#[test]
#[ignore = "long tier"]
fn one_join_lets_every_agent_use_the_other_datacenter() {
    let cluster = Cluster::formed("wan-requests");
    let (client, far) = (&cluster.client, server(&cluster.site, 9, "dc2", &[]));
    join(&cluster.servers[0], &far);
    cluster
        .servers
        .iter()
        .chain([&far])
        .for_each(|agent| until_pool_has(agent, 4));
    assert_eq!(printed(client, "catalog datacenters", &[]), "dc1\ndc2\n");
    has(&printed(&far, "members", &["-wan"]), "n2.dc1");
    has(
        &printed(client, "operator raft verify", &["-datacenter=dc2"]),
        "n9 ",
    );
    has(
        &printed(client, "kv put", &["-datacenter=dc2", "k", "1"]),
        "Success",
    );
    assert_eq!(
        (far.value("k").as_deref(), client.value("k")),
        (Some("1"), None)
    );
    assert_eq!(
        ask(client, "GET", "/v1/kv/k?dc=DC2", &Value::Null),
        (500, "No path to datacenter".to_owned())
    );
    assert_eq!(
        printed(&far, "kv get", &["-datacenter=dc1", "formed"]).trim(),
        "yes"
    );
    // Enough rows to be sent as an offer.
    (0..40).for_each(|n| assert!(far.put(&format!("many/{n}"), "v")));
    let waiting = format!(
        "/v1/kv/many?recurse&dc=dc2&index={}",
        read(&far, "/v1/kv/many/39")[0]["ModifyIndex"]
    );
    std::thread::scope(|scope| {
        let watchers =
            [client, &cluster.servers[1]].map(|agent| scope.spawn(|| read(agent, &waiting)));
        assert!(far.put("many/new", "v"));
        watchers
            .into_iter()
            .for_each(|watcher| assert_eq!(watcher.join().unwrap()[40]["Key"], "many/new"));
    });
    done(client, "PUT", "/v1/catalog/register?dc=dc2", web("passing"));
    assert_eq!(read(client, "/v1/health/service/web?cached"), json!([]));
    assert_eq!(
        read(client, "/v1/health/service/web?dc=dc2&cached")[0]["Node"]["Datacenter"],
        "dc2"
    );
    for agent in [client, &cluster.servers[2]] {
        let names = [
            "web.service.dc2.consul",
            "n9.node.DC2.consul",
            "dc2.consul",
            "no.service.dc2.consul",
            "web.service.dc9.consul",
        ];
        assert_eq!(
            names.map(|name| answers(&resolve(agent, name))),
            [(0, 1), (0, 1), (0, 0), (3, 0), (3, 0)]
        );
    }
    let session = done(
        client,
        "PUT",
        "/v1/session/create?dc=dc2",
        json!({"Node": "n9", "TTL": "1m"}),
    );
    done(
        client,
        "PUT",
        &format!(
            "/v1/session/renew/{}?dc=dc2",
            session["ID"].as_str().unwrap()
        ),
        Value::Null,
    );
    done(client, "PUT", "/v1/event/fire/deploy?dc=dc2", Value::Null);
    until_answer_has(&far, "/v1/event/list", "deploy");
    for path in [
        "status/leader",
        "status/peers",
        "operator/raft/configuration",
        "operator/autopilot/state",
    ] {
        has(
            &read(client, &format!("/v1/{path}?dc=dc2")).to_string(),
            &far.address,
        );
    }
    let archive = cluster.site.folder.join("dc2.snap").display().to_string();
    has(
        &printed(client, "snapshot save", &["-datacenter=dc2", &archive]),
        "Saved",
    );
    assert!(far.put("k", "2"));
    has(
        &printed(client, "snapshot restore", &["-datacenter=dc2", &archive]),
        "Restored",
    );
    assert_eq!(
        (far.value("k").as_deref(), client.value("formed").as_deref()),
        (Some("1"), Some("yes"))
    );
    until_answer_has(&far, "/v1/coordinate/datacenters", "\"n1\"");
    has(
        &printed(&far, "rtt", &["-wan", "n1.dc1", "n9.dc2"]),
        "using WAN coordinates",
    );
    printed(&far, "leave", &[]);
    let shown = || printed(client, "rtt", &["-wan", "n1.dc1", "n9.dc2"]);
    eventually(
        "a server that left has no coordinate",
        LONG,
        || shown().contains("Only servers have one"),
        shown,
    );
}

#[test]
fn a_query_that_is_replaced_before_its_failover_finds_local_instances() {
    const FOUND: (u8, u16) = (0, 1);
    const NXDOMAIN: (u8, u16) = (3, 0);

    let site = Site::new("wan-replaced-query");
    let home = server(&site, 1, "dc1", &[]);
    let client = led(site.agent(2, &["-retry-join", &home.address]).started());
    let query = |service| json!({"Name": "q", "Service": {"Service": service, "Failover": {"NearestN": 1}}});
    let resolved = || answers(&resolve(&client, "q.query.consul"));

    done(&home, "PUT", "/v1/catalog/register", web("passing"));
    let created = done(&home, "POST", "/v1/query", query("absent"));
    let path = format!("/v1/query/{}", created["ID"].as_str().unwrap());
    assert_eq!(resolved(), NXDOMAIN);
    done(&home, "PUT", &path, query("web"));

    // After a second the client agent falls back to its cached, empty result, and only the failover gets a response.
    home.signal(Signal::STOP);
    let mut answer = std::thread::scope(|scope| {
        let lookup = scope.spawn(resolved);
        std::thread::sleep(Duration::from_millis(1_500));
        home.signal(Signal::CONT);
        lookup.join().unwrap()
    });

    let is_answered = || {
        if answer != NXDOMAIN && answer != FOUND {
            answer = resolved();
        }
        answer == NXDOMAIN || answer == FOUND
    };
    eventually("a server responds", LONG, is_answered, || client.said());
    assert_eq!(answer, FOUND);
}

#[test]
#[ignore = "long tier"]
fn a_query_fails_over_past_a_frozen_datacenter_and_a_dead_one_comes_back() {
    let site = Site::new("wan-failover");
    let [home, second, mut third] =
        [1, 2, 3].map(|host| server(&site, host, &format!("dc{host}"), &[]));
    let client = led(site
        .agent(
            4,
            &[
                "-retry-join",
                &home.address,
                "-hcl=translate_wan_addrs=true",
            ],
        )
        .started());
    for other in [&second, &third] {
        join(&home, other);
        done(other, "PUT", "/v1/catalog/register", web("passing"));
    }
    let query = |datacenters| json!({"Name": "q", "Service": {"Service": "web", "Failover": {"Datacenters": datacenters}}});
    has(
        &ask(&client, "POST", "/v1/query", &query(["dc2", "dc3", "dc2"])).1,
        "\"dc2\" is listed twice",
    );
    done(&client, "POST", "/v1/query", query(["nope", "dc2", "dc3"]));
    let executed = |agent| {
        let found = read(agent, "/v1/query/q/execute");
        json!([
            found["Datacenter"],
            found["Failovers"],
            found["Nodes"][0]["Service"]["Port"]
        ])
    };
    assert_eq!(
        [executed(&home), executed(&client)],
        [json!(["dc2", 1, 80]), json!(["dc2", 1, 8080])]
    );
    assert_eq!(
        read(&client, "/v1/catalog/service/web?dc=dc2")[0]["Address"],
        "203.0.113.5"
    );
    assert!(
        resolve(&client, "q.query.consul").ends_with(&[203, 0, 113, 6])
            && resolve(&home, "q.query.consul").ends_with(&[10, 2, 0, 5])
    );
    second.signal(Signal::STOP);
    assert_eq!(executed(&home), json!(["dc3", 2, 80]));
    has(
        &ask(&client, "PUT", "/v1/kv/k?dc=dc2", &Value::Null).1,
        "dc2 has not answered since 20",
    );
    done(&third, "PUT", "/v1/catalog/register", web("critical"));
    assert_eq!(executed(&home), json!(["dc3", 2, null]));
    assert_eq!(
        ["q.query.consul", "web.service.dc2.consul"].map(|name| answers(&resolve(&client, name))),
        [(2, 0); 2]
    );
    second.signal(Signal::CONT);
    until_answer_has(&client, "/v1/query/q/execute", "8080");
    assert_eq!(
        second.value("k"),
        None,
        "a write that was refused is not sent later"
    );
    third.kill();
    until_answer_has(
        &home,
        "/v1/catalog/services?dc=dc3",
        "Remote DC has no server currently reachable",
    );
    third.start();
    until_answer_has(&home, "/v1/catalog/services?dc=dc3", "web");
}

#[test]
fn request_limits_spare_a_servers_dns_lookups_in_another_datacenter() {
    let site = Site::new("wan-dns-limits");
    let limits = r#"-hcl=limits { request_limits { mode = "enforcing" read_rate = 0 } }"#;
    let (near, far) = (
        server(&site, 1, "dc1", &[limits]),
        server(&site, 9, "dc2", &[]),
    );
    join(&near, &far);

    assert_eq!(
        ask(&near, "GET", "/v1/catalog/nodes?dc=dc2", &Value::Null).0,
        429
    );
    eventually(
        "the name resolves",
        LONG,
        || answers(&resolve(&near, "n9.node.dc2.consul")) == (0, 1),
        || near.said(),
    );
}
