//! `?stream` for services, keys in order, and the names of consistency modes.

use super::cluster::Cluster;
use super::{Agent, LONG, Site, eventually, text};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

fn server(site: &Site) -> Agent {
    let server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    eventually(
        "it is in the catalog",
        LONG,
        || server.json("/v1/catalog/services") == Some(json!({"consul": []})),
        || server.said(),
    );
    server
}

/// The kinds and documents of a stream's events.
fn events(
    agent: &Agent,
    path: &str,
    last_event: &Value,
) -> impl Iterator<Item = (String, Value)> + use<> {
    let mut stream = TcpStream::connect(&agent.http).unwrap();
    let resumed = last_event
        .as_u64()
        .map(|id| format!("Last-Event-ID: {id}\r\n"))
        .unwrap_or_default();
    write!(stream, "GET {path} HTTP/1.0\r\n{resumed}\r\n").unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("200"));
    std::iter::from_fn(move || {
        // Keep-alives would block the test forever.
        let kind = lines
            .by_ref()
            .take(30)
            .find_map(|line| line.strip_prefix("event: ").map(str::to_owned))?;
        Some((
            kind,
            serde_json::from_str(lines.nth(1)?.strip_prefix("data: ")?).unwrap(),
        ))
    })
}

fn put(agent: &Agent, path: &str, body: &str) -> (u16, String) {
    let answer = agent.call("PUT", path, Some(body), LONG).unwrap();
    (answer.status, text(&answer.body))
}

#[test]
fn a_stream_of_services_begins_with_the_list_and_resumes_without_repeating_it() {
    let site = Site::new("list-streams");
    let server = server(&site);
    let register = |id: &str, tag: &str| {
        put(
            &server,
            "/v1/agent/service/register",
            &json!({"ID": id, "Name": "web", "Tags": [tag]}).to_string(),
        )
    };
    let count =
        |event: Option<(String, Value)>| event.unwrap().1["Instances"].as_array().unwrap().len();
    let blue = "/v1/health/service/web?stream&tag=blue";
    let (mut instances, mut names) = (
        events(&server, blue, &Value::Null),
        events(&server, "/v1/catalog/services?stream", &Value::Null),
    );
    assert_eq!(count(instances.next()), 0);
    register("a", "red");
    assert_eq!(names.nth(1).unwrap().1["Services"]["web"], json!(["red"]));
    register("b", "blue");
    let (_, last) = instances.next().unwrap();
    assert_eq!(last["Instances"][0]["Service"]["ID"], "b");

    let mut resumed = events(&server, blue, &last["Index"]);
    register("c", "blue");
    assert_eq!(
        [
            count(resumed.next()),
            count(events(&server, blue, &last["Index"]).next())
        ],
        [2, 2]
    );
    let of_another_cluster: Vec<String> = events(&server, blue, &json!(1_000_000))
        .take(2)
        .map(|(kind, _)| kind)
        .collect();
    assert_eq!(of_another_cluster, ["gap", "change"]);

    let refused = server.get("/v1/catalog/nodes?stream").unwrap();
    assert!(refused.status == 400 && text(&refused.body).contains("/v1/catalog/services"));
}

#[test]
fn keys_of_a_sequence_sort_by_age_and_may_belong_to_a_session() {
    let site = Site::new("sequence");
    let mut server = server(&site);
    let session: Value =
        serde_json::from_str(&put(&server, "/v1/session/create", r#"{"Behavior": "delete"}"#).1)
            .unwrap();
    let session = session["ID"].as_str().unwrap();
    let append = |server: &Agent, more: &str| {
        serde_json::from_str::<String>(
            &put(server, &format!("/v1/kv/queue/?sequence{more}"), "job").1,
        )
        .unwrap()
    };
    let mut keys = vec![
        append(&server, ""),
        append(&server, "&ttl=1h"),
        append(&server, &format!("&acquire={session}")),
    ];
    server.kill();
    server.start();
    eventually(
        "it is back",
        LONG,
        || server.value(&keys[0]).as_deref() == Some("job"),
        || server.said(),
    );
    keys.push(append(&server, ""));
    assert_eq!(server.json("/v1/kv/queue/?keys").unwrap(), json!(keys));
    assert!(
        keys.iter()
            .all(|key| key.len() == "queue/00000000000000000042".len())
    );
    put(&server, &format!("/v1/session/destroy/{session}"), "");
    assert_eq!(server.value(&keys[2]), None);
    assert_eq!(put(&server, "/v1/kv/queue/?sequence&cas=0", "").0, 400);
}

#[test]
fn every_read_names_the_mode_that_answered_it() {
    let site = Site::new("modes");
    let server = server(&site);
    for (path, expected) in [
        ("kv/k", ["leader", "leader"]),
        ("kv/k?cached", ["leader", "leader"]),
        ("kv/k?consistent", ["consistent", "consistent"]),
        ("session/list?stale", ["stale", "stale"]),
        ("health/service/consul?cached", ["stale", "cached"]),
    ] {
        let answer = server.get(&format!("/v1/{path}")).unwrap();
        assert_eq!(
            ["X-Consul-Effective-Consistency", "X-Muster-Consistency"]
                .map(|name| answer.header(name)),
            expected.map(Some),
            "{path}"
        );
    }
}

#[test]
#[ignore = "long tier"]
fn verdicts_of_an_outage_reach_clients_that_were_away_when_they_changed() {
    const WEB: &str = "/v1/health/service/web?passing";
    let mut cluster = Cluster::formed("away");
    let client = &cluster.client;
    let read = |more: &str| {
        client
            .call("GET", &format!("{WEB}&{more}"), None, LONG)
            .expect("an answer")
    };
    let shows_web = |more: &str| text(&read(more).body).contains("web");
    put(
        client,
        "/v1/agent/service/register",
        r#"{"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}"#,
    );
    eventually(
        "it is listed",
        LONG,
        || shows_web("cached"),
        || client.said(),
    );
    cluster.servers.iter_mut().for_each(Agent::kill);
    assert!(
        shows_web("stale"),
        "the copy answers, whatever gossip knows so far"
    );
    let index: u64 = read("cached")
        .header("X-Consul-Index")
        .unwrap()
        .parse()
        .unwrap();
    for (verdict, is_shown) in [("fail", false), ("pass", true)] {
        put(
            client,
            &format!("/v1/agent/check/{verdict}/service:web"),
            "",
        );
        eventually(
            verdict,
            LONG,
            || shows_web("cached") == is_shown,
            || client.said(),
        );
        assert_eq!(
            shows_web(&format!("cached&index={index}&wait=10m")),
            is_shown
        );
        let (_, list) = events(client, &format!("{WEB}&cached&stream"), &json!(index))
            .next()
            .expect("the list");
        assert_eq!(
            list["Instances"].as_array().unwrap().len(),
            usize::from(is_shown)
        );
    }
}
