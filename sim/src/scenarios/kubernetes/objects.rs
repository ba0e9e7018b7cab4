//! Generates the objects of a Kubernetes cluster, and models the instances that they map to.

use super::api_server::{ApiState, ObjectKey};
use muster_kubernetes::rules::instance_id;
use serde_json::{Value, json};
use sim_invariants::agent_model::{list, text};
use sim_record::Prng;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const DENIED_NAMESPACE: &str = "kube-system";
const NAMESPACES: [&str; 4] = ["default", "default", "shop", DENIED_NAMESPACE];
/// Services of different namespaces share these names in the catalog.
const NAMES: [&str; 4] = ["api", "db", "queue", "web"];
const ALIAS: &str = "alias";
const NODES: [&str; 3] = ["k0", "k1", "k2"];
const PODS: u64 = 40;

const SYNC: &str = "consul.hashicorp.com/service-sync";
const NAME: &str = "consul.hashicorp.com/service-name";
const TAGS: &str = "consul.hashicorp.com/service-tags";
const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// What has changed since the catalog was last up to date. Only that can be the cause of a removal.
#[derive(Default)]
pub(super) struct RemovalCauses {
    /// The names in the catalog of Services that have changed.
    names: BTreeSet<String>,
    /// The instances whose endpoint has left a slice or its node.
    pub ids: BTreeSet<String>,
}

impl RemovalCauses {
    pub(super) fn explain(&self, id: &str) -> bool {
        let name = id.rsplit_once('-').map_or(id, |(name, _)| name);
        self.ids.contains(id) || self.names.contains(name)
    }

    fn note(&mut self, api: &ApiState, key: &ObjectKey, after: Option<&Value>) {
        let before = api.objects.get(key);
        let endpoints = |slice: Option<&Value>| -> Vec<(Value, Value)> {
            let all = slice.into_iter().flat_map(|it| list(&it["endpoints"]));
            all.map(|it| (it["addresses"][0].clone(), it["nodeName"].clone()))
                .collect()
        };

        match key.0 {
            "Service" => self.names.extend(before.map(catalog_name)),
            "EndpointSlice" => {
                let kept = endpoints(after);
                for (address, _) in endpoints(before).iter().filter(|it| !kept.contains(it)) {
                    let names = NAMES.into_iter().chain([ALIAS]);
                    self.ids
                        .extend(names.map(|name| instance_id(name, text(address))));
                }
            }
            _ => {
                let services = api.objects.values();
                let on_nodes = services.filter(|it| it["spec"]["type"] == "NodePort");
                self.names.extend(on_nodes.map(catalog_name));
            }
        }
    }
}

fn catalog_name(service: &Value) -> String {
    let metadata = &service["metadata"];
    text(
        metadata["annotations"]
            .get(NAME)
            .unwrap_or(&metadata["name"]),
    )
    .to_owned()
}

pub(super) fn slice(service: &str, endpoints: Vec<Value>) -> Value {
    json!({
        "metadata": {"labels": {SERVICE_LABEL: service}},
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": (!endpoints.is_empty()).then_some(endpoints),
    })
}

pub(super) fn plain_service() -> Value {
    json!({"spec": {"type": "ClusterIP", "ports": [{"name": "http", "port": 80, "nodePort": 30080}]}})
}

fn service(rng: &mut Prng) -> Value {
    let mut service = plain_service();
    let kinds = [
        "ClusterIP",
        "ClusterIP",
        "ClusterIP",
        "NodePort",
        "LoadBalancer",
        "ExternalName",
    ];
    service["spec"]["type"] = json!(rng.pick(&kinds));

    if rng.chance(700_000) {
        let ingress =
            json!([{"ip": format!("198.51.100.{}", rng.below(2))}, {"hostname": "lb.example"}]);
        service["status"] = json!({"loadBalancer": {"ingress": ingress}});
    }
    if rng.chance(100_000) {
        service["spec"]["externalIPs"] = json!(["203.0.113.1"]);
    }

    let annotations = [
        (SYNC, "false"),
        (SYNC, "neither"),
        (NAME, ALIAS),
        (TAGS, "a,b"),
        ("consul.hashicorp.com/service-port", "no-such-port"),
    ];
    for (key, value) in annotations.into_iter().filter(|_| rng.chance(120_000)) {
        service["metadata"]["annotations"][key] = value.into();
    }
    service
}

fn endpoint(rng: &mut Prng) -> Value {
    json!({
        "addresses": [format!("10.244.0.{}", rng.below(PODS))], "nodeName": rng.pick(&NODES),
        "conditions": {"ready": rng.pick(&[Some(true), Some(true), Some(false), None])},
        "zone": rng.pick(&[Some("a"), Some("b"), None]),
    })
}

/// Changes one object, mostly an EndpointSlice.
pub(super) fn change(api: &mut ApiState, causes: &mut RemovalCauses, rng: &mut Prng) {
    let namespace = (*rng.pick(&NAMESPACES)).to_owned();
    let name = *rng.pick(&NAMES);

    let (key, object) = match rng.below(24) {
        0 => {
            let addresses = [
                json!({"type": "InternalIP", "address": format!("192.168.0.{}", rng.below(9))}),
                json!({"type": "ExternalIP", "address": format!("192.0.2.{}", rng.below(9))}),
            ];
            let node = json!({"status": {"addresses": addresses[..rng.below(3) as usize]}});
            let key = ("Node", String::new(), (*rng.pick(&NODES)).to_owned());
            (key, rng.chance(800_000).then_some(node))
        }
        1 | 2 => {
            let key = ("Service", namespace, name.to_owned());
            (key, rng.chance(850_000).then(|| service(rng)))
        }
        _ => {
            let key = (
                "EndpointSlice",
                namespace,
                format!("{name}-{}", rng.below(2)),
            );
            let before = api.objects.get(&key).into_iter();
            let mut endpoints =
                Vec::from_iter(before.flat_map(|it| list(&it["endpoints"])).cloned());

            let place = rng.below(4) as usize;
            match (rng.below(3), endpoints.get_mut(place)) {
                (0, Some(_)) => drop(endpoints.remove(place)),
                (_, Some(endpoint)) => endpoint["conditions"]["ready"] = rng.chance(500_000).into(),
                (_, None) => endpoints.push(endpoint(rng)),
            }
            (key, rng.chance(970_000).then(|| slice(name, endpoints)))
        }
    };

    causes.note(api, &key, object.as_ref());
    api.store(key, object);
}

/// By ID, the rows of which the catalog must have one. `null` allows any row, and none.
pub(super) fn expected(objects: &BTreeMap<ObjectKey, Value>) -> BTreeMap<String, Vec<Value>> {
    let mut slices: BTreeMap<(&str, &str), Vec<&Value>> = BTreeMap::new();
    for ((_, namespace, _), slice) in objects.iter().filter(|(key, _)| key.0 == "EndpointSlice") {
        let service = text(&slice["metadata"]["labels"][SERVICE_LABEL]);
        slices.entry((namespace, service)).or_default().push(slice);
    }

    let mut rows: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for ((_, namespace, name), service) in objects.iter().filter(|(key, _)| key.0 == "Service") {
        let annotations = &service["metadata"]["annotations"];
        if namespace == DENIED_NAMESPACE || annotations[SYNC] == "false" {
            continue;
        }

        let own = slices.get(&(namespace, name)).into_iter().flatten();
        let endpoints = own.flat_map(|slice| list(&slice["endpoints"]));
        for (key, mut row) in instances(objects, service, endpoints) {
            if !row.is_null() {
                let more = text(&annotations[TAGS]).split_terminator(',');
                row["Tags"] = ["k8s"].into_iter().chain(more).collect();
                row["Namespace"] = namespace.as_str().into();
            }
            let id = instance_id(&catalog_name(service), key);
            rows.entry(id).or_default().push(row);
        }
    }

    // An instance is served if any of its endpoints is.
    for choices in rows.values_mut() {
        let rank = |row: &Value| (row.is_null(), row["Status"] == "critical");
        let best = choices.iter().map(rank).min();
        choices.retain(|row| Some(rank(row)) == best);
    }
    rows
}

/// A Service's instances, each with the address that its ID is made from.
fn instances<'a>(
    objects: &BTreeMap<ObjectKey, Value>,
    service: &'a Value,
    endpoints: impl Iterator<Item = &'a Value>,
) -> Vec<(&'a str, Value)> {
    let row = |address: &Value, port: u16, zone: &Value, status: Option<&str>| json!({"Address": address, "Port": port, "Zone": zone, "Status": status});
    let kind = text(&service["spec"]["type"]);
    let port = if kind == "NodePort" { 30080 } else { 80 };
    let at = |address: &'a Value| (text(address), row(address, port, &Value::Null, None));

    let on_node = |endpoint: &'a Value| {
        let pod = text(&endpoint["addresses"][0]);
        let key = (
            "Node",
            String::new(),
            text(&endpoint["nodeName"]).to_owned(),
        );
        let Some(node) = objects.get(&key) else {
            return Some((pod, Value::Null));
        };

        // The external address is the last one, if there is one.
        let address = list(&node["status"]["addresses"]).last()?;
        Some((pod, row(&address["address"], port, &endpoint["zone"], None)))
    };
    let of_pod = |endpoint: &'a Value| {
        let address = &endpoint["addresses"][0];
        let is_unready = endpoint["conditions"]["ready"] == false;
        let status = if is_unready { "critical" } else { "passing" };
        (
            text(address),
            row(address, 8080, &endpoint["zone"], Some(status)),
        )
    };

    let external = &service["spec"]["externalIPs"];
    let ingress = list(&service["status"]["loadBalancer"]["ingress"]);
    match kind {
        _ if external.is_array() => list(external).map(at).collect(),
        "LoadBalancer" => ingress
            .map(|it| at(it.get("ip").unwrap_or(&it["hostname"])))
            .collect(),
        "NodePort" => endpoints.filter_map(on_node).collect(),
        "ClusterIP" => endpoints.map(of_pod).collect(),
        _ => Vec::new(),
    }
}
