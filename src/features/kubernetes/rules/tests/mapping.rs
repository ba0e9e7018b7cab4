//! Which rows the objects map to.

use super::world::{World, cluster_ip, service, slice};
use crate::rules::objects::KubeResource::{Nodes, Services, Slices};
use crate::rules::{NodePortAddress, SyncOptions};
use serde_json::{Value, json};

/// The result for a Service `web` with one ready and one unready endpoint, on a Node with only an internal address.
fn mapped(options: SyncOptions, service: Value) -> World {
    let addresses = json!([{"type": "Hostname", "address": "k1"}, {"type": "InternalIP", "address": "192.168.0.1"}]);

    let mut world = World::new(options);
    world.put(
        Nodes,
        json!({"metadata": {"name": "k1"}, "status": {"addresses": addresses}}),
    );
    world.put(
        Slices,
        slice("web-1", &[("10.0.0.1", true), ("10.0.0.2", false)]),
    );
    world.put(Services, service);
    world.pass(1);
    world
}

fn with(change: impl FnOnce(&mut SyncOptions)) -> SyncOptions {
    let mut options = SyncOptions::default();
    change(&mut options);
    options
}

#[test]
fn a_pod_has_the_row_that_consul_k8s_gives_it() {
    let mut pods = slice("web-1", &[("10.0.0.1", true)]);
    pods["endpoints"][0]["conditions"] = json!({});
    pods["endpoints"][0]["zone"] = "west-1".into();
    pods["endpoints"][0]["targetRef"] = json!({"kind": "Pod", "name": "web-abc"});
    let annotations = [
        ("service-tags", r"a, b\,c,"),
        ("service-meta-team", "x"),
        ("service-port", "admin"),
    ];

    let mut world = World::new(with(|it| {
        (it.prefix, it.has_namespace_suffix) = ("k-".into(), true)
    }));
    world.put(Services, cluster_ip("web", &annotations));
    world.put(Slices, pods);
    world.pass(1);

    // printf k-web-shop-10.0.0.1 | sha1sum
    let id = "k-web-shop-bd2090e055e2";
    let expected = json!({
        "ID": id, "Service": "k-web-shop", "Tags": ["k8s", "a", "b,c"], "Address": "10.0.0.1", "Port": 8081,
        "Ports": [{"Name": "admin", "Port": 8081, "Default": true}, {"Name": "http", "Port": 8080, "Default": false}],
        "Weights": {"Passing": 1, "Warning": 1}, "Locality": {"Zone": "west-1"},
        "Meta": {
            "external-source": "kubernetes", "external-k8s-ns": "shop", "port-http": "80", "port-admin": "81", "team": "x",
            "external-k8s-ref-kind": "Pod", "external-k8s-ref-name": "web-abc", "external-k8s-node-name": "k1",
            "external-k8s-topology-zone": "west-1",
        },
    });
    assert_eq!(world.rows[id], expected);

    let check = &world.checks[&format!("shop/{id}")];
    assert!(check["Status"] == "passing" && check["Type"] == "kubernetes-readiness");
    assert_eq!(world.problems, [""; 0]);
}

#[test]
fn each_type_of_service_has_its_own_addresses_and_ports() {
    let of_type = |options: SyncOptions, kind: &str, external: &[&str]| {
        let spec = json!({"type": kind, "ports": [{"port": 80, "nodePort": 30080}], "externalIPs": external});
        let mut service = service("web", spec, &[]);
        let ingress =
            json!([{"ip": "192.0.2.1", "hostname": "no"}, {"hostname": "lb.example"}, {}]);
        service["status"] = json!({"loadBalancer": {"ingress": ingress}});
        mapped(options, service).summary().join(", ")
    };
    let usual = SyncOptions::default;
    let pods = "web 10.0.0.1:8080 passing, web 10.0.0.2:8080 critical";

    assert_eq!(of_type(usual(), "ClusterIP", &[]), pods);
    assert_eq!(
        of_type(usual(), "ClusterIP", &["192.0.2.9"]),
        "web 192.0.2.9:80 null"
    );
    assert_eq!(
        of_type(with(|it| it.syncs_cluster_ip = false), "ClusterIP", &[]),
        ""
    );
    assert_eq!(of_type(usual(), "ExternalName", &[]), "");

    let balanced = "web 192.0.2.1:80 null, web lb.example:80 null";
    assert_eq!(of_type(usual(), "LoadBalancer", &[]), balanced);
    assert_eq!(
        of_type(
            with(|it| it.syncs_load_balancer_endpoints = true),
            "LoadBalancer",
            &[]
        ),
        pods
    );

    assert_eq!(of_type(usual(), "NodePort", &[]), "");
    for choice in [
        NodePortAddress::ExternalFirst,
        NodePortAddress::InternalOnly,
    ] {
        let rows = of_type(with(|it| it.node_port_address = choice), "NodePort", &[]);
        assert_eq!(rows, ["web 192.168.0.1:30080 null"; 2].join(", "));
    }
}

#[test]
fn a_denied_namespace_overrules_an_annotation_and_that_the_default() {
    let is_synced = |options, sync| {
        !mapped(options, cluster_ip("web", &[("service-sync", sync)]))
            .rows
            .is_empty()
    };
    let explicit = || with(|it| it.syncs_by_default = false);

    assert!(is_synced(explicit(), "True") && !is_synced(explicit(), "yes"));
    assert!(is_synced(SyncOptions::default(), "no") && !is_synced(SyncOptions::default(), "0"));
    assert!(!is_synced(
        with(|it| it.denied_namespaces = ["shop".into()].into()),
        "true"
    ));
    assert!(!is_synced(
        with(|it| it.allowed_namespaces = ["other".into()].into()),
        "true"
    ));
}

#[test]
fn a_bad_annotation_is_reported_once_and_counts_as_absent() {
    let long = "x".repeat(5_000);

    for (name, value) in [
        ("service-sync", "yes"),
        ("service-name", " "),
        ("service-port", "70000"),
        ("service-port", "grpc"),
        ("service-weight", "1"),
        ("service-weight", "5"),
        ("service-tags", &long),
        ("service-meta-consul-field-zone", "a"),
    ] {
        let mut world = World::synced();
        let mut service = cluster_ip("web", &[(name, value)]);
        world.put(Services, service.clone());

        service["spec"]["ports"][0]["nodePort"] = 1.into();
        world.put(Services, service);
        world.pass(1_000);

        let named = format!("Service shop/web: the annotation consul.hashicorp.com/{name}");
        assert!(
            matches!(&world.problems[..], [one] if one.starts_with(&named)),
            "{:?}",
            world.problems
        );
        assert!(world.writes.is_empty(), "{name}");
    }
}

#[test]
fn nothing_is_published_under_the_servers_name() {
    let mut world = World::synced();
    world.put(Services, cluster_ip("web", &[("service-name", "Consul")]));
    world.pass(1_000);

    assert!(world.rows.is_empty());
    assert!(matches!(&world.problems[..], [one] if one.contains("the servers' own name")));
}

#[test]
fn a_weight_and_a_port_number_apply_to_an_external_address() {
    let spec = json!({"ports": [{"name": "default", "port": 80}], "externalIPs": ["192.0.2.9"]});
    let annotations = [
        ("service-weight", "7"),
        ("service-port", "443"),
        ("service-name", " edge "),
    ];
    let world = mapped(SyncOptions::default(), service("web", spec, &annotations));

    assert_eq!(world.summary(), ["edge 192.0.2.9:443 null"]);
    let row = world.rows.values().next().unwrap();
    assert!(row["Weights"]["Passing"] == 7 && row["Ports"][1].is_null());
}

#[test]
fn metadata_is_bounded_in_sum() {
    let (names, value) = (
        Vec::from_iter((10..21).map(|n| format!("service-meta-{n}"))),
        "x".repeat(4_000),
    );
    let annotations = Vec::from_iter(names.iter().map(|name| (name.as_str(), value.as_str())));

    let mut world = World::synced();
    world.put(Services, cluster_ip("web", &annotations));

    let meta = &world.rows.values().next().unwrap()["Meta"];
    assert!(meta["19"] == value && meta["20"].is_null());
    assert!(matches!(&world.problems[..], [one] if one.contains("service-meta-20")));
}
