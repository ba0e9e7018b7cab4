//! Metrics of real agents, and the documents that use them.

use super::{Agent, LONG, PROMETHEUS, Site, configured, document, serving, text, value_of};
use muster_api::metrics::metric_names;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::net::UdpSocket;
use std::os::unix::net::UnixDatagram;

/// The words of a text that are names of metrics.
fn names_in(text: &str) -> BTreeSet<&str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with("consul_"))
        .collect()
}

/// Each metric is declared once, with the type from the table and a help text.
fn assert_declared(scraped: &str) {
    let (kinds, mut seen): (BTreeMap<_, _>, _) = (metric_names().collect(), BTreeSet::new());
    for (name, kind) in scraped
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
    {
        assert_eq!(
            kinds.get(name).map(|kind| kind.as_str()),
            Some(kind),
            "{name} in src/api/metrics/catalog.rs"
        );
        assert!(
            seen.insert(name) && !scraped.contains(&format!("# HELP {name} {name}")),
            "{name}"
        );
    }
}

#[test]
fn a_new_cluster_warns_of_nothing_and_serves_all_that_the_dashboard_shows() {
    let site = Site::new("first-start");
    let others = |host| {
        (1..=3)
            .filter(|other| *other != host)
            .map(|other| site.address(other))
            .collect::<Vec<_>>()
    };
    // Long timeouts, so that a loaded host causes no warning.
    let patient = r#"performance { raft_multiplier = 10 } gossip_lan { probe_interval = "1m" } gossip_wan { probe_interval = "1m" }"#;
    let server = |host| {
        let hcl = format!(
            r#"server = true bootstrap_expect = 3 retry_join = {:?} log_level = "debug" {PROMETHEUS} {patient}"#,
            others(host)
        );
        configured(&site, host, &hcl).started()
    };
    let first = server(1);
    first.wait_until("it has found nobody", || {
        first.said().contains("no join target is listening yet")
    });
    let servers = [first, server(2), server(3)];
    let leader = |agent: &&Agent| {
        agent.leader().is_some() && value_of(&agent.scrape(), "consul_autopilot_healthy").is_some()
    };
    servers[0].wait_until("all know a leader", || {
        servers.iter().all(|agent| agent.leader().is_some())
    });
    servers[0].wait_until("the leader has looked at the others", || {
        servers.iter().any(|agent| leader(&agent))
    });
    for agent in &servers {
        let said = agent.said();
        assert!(
            !said.contains(" WARN ") && !said.contains(" ERROR "),
            "{said}"
        );
    }

    servers[0].answer_to(
        "PUT",
        "/v1/agent/service/register",
        r#"{"Name": "web", "Check": {"TTL": "1h"}}"#,
    );
    let dashboard = document("grafana-dashboard.json").to_string();
    let used = names_in(&dashboard);
    assert!(used.len() > 20, "{used:?}");
    let missing = || {
        let scraped = servers.each_ref().map(Agent::scrape);
        scraped.iter().for_each(|scraped| assert_declared(scraped));
        let scraped = scraped.concat();
        used.difference(&names_in(&scraped))
            .map(|name| (*name).to_owned())
            .collect::<Vec<_>>()
    };
    super::eventually(
        "the dashboard's metrics are served",
        LONG,
        || missing().is_empty(),
        || format!(": {:?}", missing()),
    );
}

#[test]
fn requests_move_the_metrics_that_consul_has_for_them() {
    let site = Site::new("metrics");
    let agent = serving(&site, PROMETHEUS);
    let before = agent.scrape();
    for (method, path, body) in [
        ("PUT", "/v1/kv/a", "1"),
        ("GET", "/v1/kv/a?consistent", ""),
        ("PUT", "/v1/txn", r#"[{"KV": {"Verb": "set", "Key": "b"}}]"#),
        ("PUT", "/v1/txn", r#"[{"KV": {"Verb": "get", "Key": "b"}}]"#),
        (
            "PUT",
            "/v1/catalog/register",
            r#"{"Node": "x", "Address": "127.0.0.9", "Service": {"Service": "web"}}"#,
        ),
        (
            "PUT",
            "/v1/session/create",
            r#"{"Node": "x", "NodeChecks": []}"#,
        ),
        ("GET", "/v1/health/service/web", ""),
        ("GET", "/v1/health/service/web?tag=none", ""),
        ("PUT", "/v1/catalog/deregister", r#"{"Node": "x"}"#),
    ] {
        let answer = agent.answer_to(method, path, body);
        assert_eq!(answer.status, 200, "{path}: {}", text(&answer.body));
    }
    let after = agent.scrape();
    assert_declared(&after);
    let moved = |series: &str| {
        value_of(&after, series).unwrap_or_else(|| panic!("{series}: {after}"))
            - value_of(&before, series).unwrap_or(0.0)
    };
    for name in ["kvs_apply", "txn_apply", "txn_read", "session_apply"] {
        assert_eq!(moved(&format!("consul_{name}_count")), 1.0, "{name}");
    }
    let of_web = ["query", "query_tag", "not_found"]
        .map(|what| moved(&format!("consul_health_service_{what}{{service=\"web\"}}")));
    assert_eq!(
        (
            of_web,
            moved("consul_client_api_catalog_register{node=\"n1\"}")
        ),
        ([2.0, 1.0, 1.0], 1.0)
    );
    // The agent's own work adds to these.
    for (series, least) in [
        ("raft_apply", 5.0),
        ("raft_wal_sync_count", 5.0),
        ("rpc_query", 4.0),
        ("rpc_consistentRead_count", 1.0),
    ] {
        assert!(moved(&format!("consul_{series}")) >= least, "{series}");
    }
    assert!(
        moved("consul_catalog_register_count") >= 1.0
            && moved("consul_catalog_deregister_count") >= 1.0
    );
    assert_eq!(value_of(&after, "consul_raft_state_leader"), Some(1.0));
}

#[test]
#[ignore = "long tier"]
fn statsd_and_dogstatsd_hear_of_every_write_until_the_agent_stops() {
    let site = Site::new("statsd");
    let statsd = UdpSocket::bind((site.address(9), 0)).expect("a port");
    let path = std::env::temp_dir().join(format!("muster-dogstatsd-{}", std::process::id()));
    let datadog = UnixDatagram::bind(&path).expect("a socket");
    statsd
        .set_read_timeout(Some(LONG))
        .and(datadog.set_read_timeout(Some(LONG)))
        .expect("timeouts");
    let (udp, unix) = (statsd.local_addr().expect("its address"), path.display());
    // Few enough to fit the socket buffers while nothing reads them.
    let few = r#"filter_default = false prefix_filter = ["+consul.health", "+consul.state.kv", "+consul.txn.apply"]"#;
    let sinks = format!(
        r#"statsd_address = "{udp}" dogstatsd_addr = "unix://{unix}" dogstatsd_tags = ["env:test"] disable_hostname = true"#
    );
    let mut agent = serving(&site, &format!("telemetry {{ {sinks} {few} }}"));
    agent.answer_to("GET", "/v1/health/service/web", "");
    agent.answer_to("PUT", "/v1/txn", r#"[{"KV": {"Verb": "set", "Key": "b"}}]"#);
    agent.signal(Signal::TERM);
    assert_eq!(agent.ended(LONG), Some(0), "{}", agent.said());

    let heard = |receive: &dyn Fn(&mut [u8]) -> std::io::Result<usize>, wanted: [&str; 3]| {
        let (mut all, mut datagram) = (String::new(), [0; 2_048]);
        while !wanted.iter().all(|line| all.contains(line)) {
            let length = receive(&mut datagram).unwrap_or_else(|error| panic!("{error}: {all}"));
            all += &text(&datagram[..length]);
        }
        assert!(
            all.matches("consul.txn.apply:").count() == 1 && !all.contains("raft"),
            "{all}"
        );
    };
    heard(
        &|into| statsd.recv(into),
        [
            "consul.health.service.query.web:1|c\n",
            "consul.state.kv_entries.dc1:2|g\n",
            "|ms\n",
        ],
    );
    let tagged = [
        "service.query:1|c|#env:test,service:web\n",
        "kv_entries:2|g|#env:test,datacenter:dc1\n",
        "|ms|#env:test\n",
    ];
    heard(&|into| datadog.recv(into), tagged);
    std::fs::remove_file(path).expect("removed");
}

#[test]
fn the_page_on_metrics_names_only_metrics_that_exist() {
    let page = include_str!("../../../docs/operate/monitoring.md");
    let known: BTreeSet<String> = metric_names().map(|(name, _)| name).collect();
    assert!(!names_in(page).is_empty());
    names_in(page)
        .into_iter()
        .for_each(|name| assert!(known.contains(name), "{name}"));
}

#[test]
fn the_alerting_rules_use_only_declared_metrics() {
    let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference");
    let read = |name| std::fs::read_to_string(format!("{docs}/{name}")).unwrap();
    let declared = read("metrics.md").replace(['.', '-'], "_");

    let rules = read("prometheus-rules.yml");
    let used = names_in(&rules);
    assert!(used.len() > 15, "{used:?}");
    for name in used {
        assert!(
            declared.contains(&format!("`{}`", &name["consul_".len()..])),
            "{name}"
        );
    }
}
