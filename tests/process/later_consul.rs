//! Parameters, fields and flags that Consul added after 1.10.

use super::{Agent, LONG, Site, eventually, text};
use serde_json::json;

fn server(site: &Site) -> Agent {
    let agent = site.agent(1, &["-server", "-bootstrap"]).started();
    eventually(
        "it takes writes",
        LONG,
        || agent.put("k", "v"),
        || agent.said(),
    );
    agent
}

#[test]
fn local_rows_never_answer_for_a_peer_or_a_partition() {
    let site = Site::new("later-scopes");
    let agent = server(&site);
    for path in [
        "health/service/db",
        "catalog/service/db",
        "catalog/nodes",
        "health/state/any",
        "kv/k",
        "agent/members",
    ] {
        for name in ["peer", "partition", "sameness-group"] {
            let answer = agent
                .get(&format!("/v1/{path}?{name}=other"))
                .expect("an answer");
            assert!(
                answer.status == 400 && text(&answer.body).contains(name),
                "{path}?{name}: {}",
                text(&answer.body)
            );
        }
        assert_eq!(
            agent
                .get(&format!("/v1/{path}?partition=default"))
                .expect("an answer")
                .status,
            200,
            "{path}"
        );
    }
}

#[test]
fn the_catalog_publishes_the_default_of_named_ports() {
    let site = Site::new("later-ports");
    let agent = server(&site);
    let service = json!({"Service": "web", "Ports": [{"Name": "metrics", "Port": 9100}, {"Name": "http", "Port": 8080, "Default": true}]});
    agent.change(
        "/v1/catalog/register",
        &json!({"Node": "ext", "Address": "192.0.2.1", "Service": service}).to_string(),
    );
    assert_eq!(
        agent.json("/v1/catalog/service/web").expect("an answer")[0]["ServicePort"],
        8080
    );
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
        assert!(
            listener.starts_with(scheme) && listener.ends_with(&format!(":{}", config["DNSPort"])),
            "{listener}"
        );
    }
}

#[test]
fn snapshot_save_adds_to_the_name_of_the_file() {
    let site = Site::new("later-snapshot");
    let (agent, file) = (
        server(&site),
        site.folder.join("nightly.snap").display().to_string(),
    );
    let saved = agent.command(
        &["snapshot", "save"],
        &["-append-filename=status,node,dc", &file],
    );
    assert!(
        site.folder.join("nightly-dc1-n1-leader.snap").exists(),
        "{saved:?}"
    );
    let refused = agent.command(&["snapshot", "save"], &["-append-filename=date", &file]);
    assert!(
        !refused.status.success() && text(&refused.stderr).contains("\"date\""),
        "{refused:?}"
    );
}

#[test]
fn watch_filters_rows_or_says_that_it_cannot() {
    let site = Site::new("later-watch");
    let agent = server(&site);
    for node in ["wanted", "other"] {
        agent.change(
            "/v1/catalog/register",
            &json!({"Node": node, "Address": "192.0.2.1"}).to_string(),
        );
    }
    let shown = text(
        &agent
            .command(&["watch"], &["-type=nodes", "-filter=Node == wanted"])
            .stdout,
    );
    assert!(
        shown.contains("wanted") && !shown.contains("other"),
        "{shown}"
    );
    let refused = agent.command(&["watch"], &["-type=key", "-key=k", "-filter=Key == k"]);
    assert!(
        text(&refused.stderr).contains("-filter does not apply"),
        "{refused:?}"
    );
}

#[test]
fn locality_and_ports_read_back_and_survive_a_crash() {
    let site = Site::new("later-locality");
    let mut agent = site
        .agent(
            1,
            &[
                "-server",
                "-bootstrap",
                r#"-hcl=locality { region = "eu" zone = "eu-a" }"#,
            ],
        )
        .started();
    eventually(
        "it takes writes",
        LONG,
        || agent.put("k", "v"),
        || agent.said(),
    );
    let locality = json!({"Region": "us", "Zone": "us-\"b"});
    let ports = json!([{"Name": "metrics", "Port": 9100, "Default": false}, {"Name": "http", "Port": 8080, "Default": true}]);
    agent.change(
        "/v1/agent/service/register",
        &json!({"Name": "web", "Locality": locality, "Ports": ports}).to_string(),
    );
    agent.kill();
    agent.start();
    let health = || {
        agent
            .json("/v1/health/service/web?filter=Service.Meta+is+empty")
            .unwrap_or_default()[0]
            .clone()
    };
    eventually(
        "the node has its locality",
        LONG,
        || health()["Node"]["Locality"] == json!({"Region": "eu", "Zone": "eu-a"}),
        || agent.said(),
    );
    let (local, flat) = (
        agent.json("/v1/agent/service/web").unwrap(),
        agent.json("/v1/catalog/service/web").unwrap(),
    );
    for (row, prefix) in [
        (&local, ""),
        (&health()["Service"], ""),
        (&flat[0], "Service"),
    ] {
        assert_eq!(
            (
                &row[format!("{prefix}Locality")],
                &row[format!("{prefix}Ports")]
            ),
            (&locality, &ports),
            "{row}"
        );
    }
    for path in [
        "agent/services",
        "agent/self",
        "catalog/nodes",
        "catalog/service/web",
        "health/service/web",
        "internal/ui/nodes",
    ] {
        assert!(
            !agent
                .json(&format!("/v1/{path}"))
                .unwrap()
                .to_string()
                .contains("consul-field"),
            "{path}"
        );
    }
}

#[test]
fn empty_and_omitted_maps_read_back_as_registered() {
    let site = Site::new("later-empty");
    let agent = server(&site);
    for (node, map) in [("empty", json!({})), ("omitted", json!(null))] {
        let body = json!({"Node": node, "Address": "192.0.2.1", "NodeMeta": map, "TaggedAddresses": map, "Service": {"Service": "a", "Meta": map}});
        agent.change("/v1/catalog/register", &body.to_string());
        let found = agent.json(&format!("/v1/catalog/node/{node}")).unwrap();
        assert_eq!(
            [
                &found["Node"]["Meta"],
                &found["Node"]["TaggedAddresses"],
                &found["Services"]["a"]["Meta"]
            ],
            [&map; 3]
        );
    }
}

#[test]
fn session_checks_follow_their_sessions_along_a_chain() {
    let site = Site::new("later-session-check");
    let agent = server(&site);
    eventually(
        "the format level is active",
        LONG,
        || agent.said().contains("data format level raised"),
        || agent.said(),
    );
    let check = |name: &str| json!({"Name": name, "Type": "session", "Status": "critical", "Definition": {"SessionName": name}});
    agent.change(
        "/v1/catalog/register",
        &json!({"Node": "ext", "Address": "192.0.2.1", "Checks": [check("a"), check("b")]})
            .to_string(),
    );
    let create = |name: &str| {
        let body = json!({"Name": name, "Node": "ext", "NodeChecks": ["a"]}).to_string();
        let answer = agent
            .call("PUT", "/v1/session/create", Some(&body), LONG)
            .unwrap();
        serde_json::from_slice::<serde_json::Value>(&answer.body)
            .ok()
            .map(|created| created["ID"].as_str().unwrap().to_owned())
    };
    let statuses =
        || [0, 1].map(|at| agent.json("/v1/health/node/ext").unwrap()[at]["Status"].clone());
    assert_eq!(create("b"), None, "a critical check of another session");
    let [first, second, _] = ["a", "a", "b"].map(|name| create(name).unwrap());
    agent.change(&format!("/v1/session/destroy/{first}"), "");
    assert_eq!(statuses(), ["passing", "passing"]);
    agent.change(&format!("/v1/session/destroy/{second}"), "");
    assert_eq!(statuses(), ["critical", "critical"]);
    assert_eq!(agent.json("/v1/session/list"), Some(json!([])));
}

#[test]
fn usage_counts_instances_by_kind() {
    let site = Site::new("later-usage");
    let agent = server(&site);
    for service in [
        json!({"Service": "db"}),
        json!({"Service": "db", "ID": "db2"}),
        json!({"Service": "side", "Kind": "connect-proxy"}),
    ] {
        agent.change(
            "/v1/catalog/register",
            &json!({"Node": "ext", "Address": "192.0.2.1", "Service": service}).to_string(),
        );
    }
    let usage = || agent.json("/v1/operator/usage?global").unwrap()["Usage"]["dc1"].clone();
    eventually(
        "the server counts too",
        LONG,
        || usage()["ServiceInstances"] == 4,
        || usage().to_string(),
    );
    assert_eq!(
        ["Services", "BillableServiceInstances", "Nodes"].map(|name| usage()[name].clone()),
        [3, 2, 2]
    );
    assert_eq!(usage()["ConnectServiceInstances"]["connect-proxy"], 1);
    assert!(
        text(
            &agent
                .command(&["operator", "usage", "instances"], &[])
                .stdout
        )
        .starts_with("Billable Service Instances Total: 2\n")
    );
}

#[test]
fn a_configured_watch_filters_rows_or_prevents_startup() {
    let site = Site::new("later-configured-watch");
    let file = site.folder.join("seen");
    let watch = |filter: &str| {
        format!(
            r#"-hcl=watches = [{{ type = "nodes" filter = "{filter}" handler = "cat >>{}" }}]"#,
            file.display()
        )
    };
    let mut refused = site.agent(2, &[&watch("Nod == wanted")]).started();
    assert!(
        refused.ended(LONG) == Some(1) && refused.said().contains("filter \"Nod == wanted\""),
        "{}",
        refused.said()
    );
    let agent = site
        .agent(1, &["-server", "-bootstrap", &watch("Node == wanted")])
        .started();
    eventually(
        "it takes writes",
        LONG,
        || agent.put("k", "v"),
        || agent.said(),
    );
    for node in ["other", "wanted"] {
        agent.change(
            "/v1/catalog/register",
            &json!({"Node": node, "Address": "192.0.2.1"}).to_string(),
        );
    }
    let seen = || std::fs::read_to_string(&file).unwrap_or_default();
    eventually(
        "the handler runs",
        LONG,
        || seen().contains("wanted"),
        || agent.said(),
    );
    assert!(!seen().contains("other"), "{}", seen());
}
