//! C14: what every interface shows once the agents have converged to the model.

use super::{CRITICAL, ModelDefinition, PoolModel, STATUSES, list, text};
use crate::api::pattern::{closed, fits};
use serde_json::{Value, json};
use sim_record::HostId;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// Something that an agent shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observable {
    /// The body at a path below `/v1/`.
    Http(String),
    /// The A records of a name, as in a zone file from the TTL on.
    Addresses(String),
    /// Its SRV records, likewise.
    Srv(String),
    /// The last input of the handler that watches the service `web`.
    ServiceHandler,
    /// By member: its tag `zone`, as the handler of member events last saw it.
    MemberHandler,
    /// The inputs of the handler of user events. With a list, those of its payloads that arrived at least once.
    EventHandler(Option<Vec<String>>),
}

/// What one agent must show.
#[derive(Debug, Clone)]
pub struct Expectation {
    /// The agent.
    pub host: HostId,
    /// Where it shows.
    pub observable: Observable,
    /// The fields that the model knows. Lists may have any order.
    pub pattern: Value,
}

impl Expectation {
    /// An error that shows both sides, unless `actual` fits.
    pub fn check(&self, actual: &Value) -> Result<(), String> {
        let Expectation {
            host,
            observable,
            pattern,
        } = self;
        let why = || {
            format!(
                "{observable:?} at {host} is not the model's\n    model: {pattern}\n    agent: {actual}"
            )
        };
        fits(pattern, actual, false).then_some(()).ok_or_else(why)
    }
}

impl PoolModel {
    /// Everything that an agent must show.
    pub fn expectations(&self, host: HostId) -> Vec<Expectation> {
        self.with_granted_tags().shown_by(host)
    }

    fn shown_by(&self, host: HostId) -> Vec<Expectation> {
        let (agent, http) = (&self.agents[&host], |path: &str| {
            Observable::Http(path.to_owned())
        });
        let services = || {
            agent
                .services
                .iter()
                .map(|(id, service)| (id.clone(), service_row(&service.fields)))
        };
        let checks = || {
            agent
                .checks
                .iter()
                .map(|(id, check)| (id.clone(), self.check_row(host, check)))
        };
        let health_checks = checks()
            .map(|(_, row)| row)
            .filter(|row| row["GrantsTag"].is_null());
        let (serf, server) = (
            json!({"CheckID": "serfHealth", "Status": "passing"}),
            ("consul".to_owned(), json!({"Service": "consul"})),
        );
        let listed = closed(services().chain((agent.files["server"] == true).then_some(server)));
        let members = self.agents.iter().map(|(host, it)| {
            json!({"Name": host.to_string(), "Status": 1, "Tags": {"tag.role": it.tags.get("role"), "tag.zone": it.tags.get("zone")}})
        });
        let zones = self
            .agents
            .iter()
            .map(|(host, it)| (host.to_string(), json!(it.tags.get("zone"))));
        let node_ttl = seconds(&agent.files["dns_config"]["node_ttl"]);
        let mut all = vec![
            (http("agent/services"), closed(services())),
            (http("agent/checks"), closed(checks())),
            (http("agent/members"), members.collect()),
            (
                http(&format!("catalog/node/{host}")),
                json!({"Node": {"Address": host.ip(), "Meta": agent.files["node_meta"]}, "Services": listed}),
            ),
            (
                http(&format!("health/node/{host}")),
                health_checks.chain([serf]).collect(),
            ),
            (
                http("health/service/db?cached&passing"),
                self.passing_rows("db", host, ""),
            ),
            (
                http("health/service/web?passing&prefer=zone"),
                self.passing_rows("web", host, "zone"),
            ),
            (
                Observable::Addresses(format!("{host}.node.consul")),
                json!([format!("{node_ttl} {}", host.ip())]),
            ),
            (
                Observable::ServiceHandler,
                self.passing_rows("web", host, ""),
            ),
            (Observable::MemberHandler, closed(zones)),
            (
                Observable::EventHandler(agent.may_repeat_events.then(|| agent.events.clone())),
                json!(agent.events),
            ),
        ];
        for id in agent.services.keys() {
            let is_paused = ["_node_maintenance", &format!("_service_maintenance:{id}")]
                .iter()
                .any(|id| agent.checks.contains_key(*id));
            let status = if is_paused {
                "maintenance"
            } else {
                STATUSES[self.health(host, id)]
            };
            all.push((
                http(&format!("agent/health/service/id/{id}")),
                json!({"AggregatedStatus": status}),
            ));
        }
        all.extend(services().map(|(id, row)| (http(&format!("agent/service/{id}")), row)));
        all.extend(
            [
                ("web.service", "web", ""),
                ("_db._tcp.service", "db", ""),
                ("_web._a.service", "web", "a"),
                ("granted.web.service", "web", "granted"),
            ]
            .into_iter()
            .flat_map(|it| self.records(host, it)),
        );
        all.into_iter()
            .map(|(observable, pattern)| Expectation {
                host,
                observable,
                pattern,
            })
            .collect()
    }

    /// What an agent of another datacenter with `translate_wan_addrs` must show.
    pub fn translated(&self, host: HostId) -> [Expectation; 2] {
        let row = |(_, service): (HostId, &Value)| {
            let wan = service["tagged_addresses"].get("wan").unwrap_or(service);
            json!({"ServiceID": service["id"], "ServiceAddress": wan["address"], "ServicePort": wan["port"]})
        };
        let record = |(node, service): (HostId, &Value)| {
            format!(
                "0 {}",
                address(
                    node,
                    service["tagged_addresses"].get("wan").unwrap_or(service)
                )
            )
        };
        [
            (
                Observable::Http("catalog/service/web?dc=dc1".into()),
                self.instances("web", CRITICAL).map(row).collect(),
            ),
            (
                Observable::Addresses("web.service.dc1.consul".into()),
                json!(BTreeSet::from_iter(self.instances("web", 1).map(record))),
            ),
        ]
        .map(|(observable, pattern)| Expectation {
            host,
            observable,
            pattern,
        })
    }

    fn instances(&self, name: &str, worst: usize) -> impl Iterator<Item = (HostId, &Value)> {
        let all = self.agents.iter().flat_map(|(host, agent)| {
            agent
                .services
                .values()
                .map(|service| (*host, &service.fields))
        });
        all.filter(move |(host, service)| {
            service["name"] == name && self.health(*host, text(&service["id"])) <= worst
        })
    }

    fn passing_rows(&self, name: &str, caller: HostId, preference: &str) -> Value {
        let row = |instance @ (host, service): (HostId, &Value)| {
            let mut row =
                json!({"Node": {"Node": host.to_string()}, "Service": service_row(service)});
            row["Service"]["Locality"] = json!({"Zone": self.zone_of(instance)});
            row
        };

        let preferred = self.preferred(self.instances(name, 0).collect(), caller, preference);
        preferred.into_iter().map(row).collect()
    }

    fn zone_of<'a>(&'a self, (host, service): (HostId, &'a Value)) -> &'a str {
        let of_node = &self.agents[&host].files["locality"];
        text(&service.get("locality").unwrap_or(of_node)["zone"])
    }

    /// Those of the `healthy` instances that a caller gets. Its zone must have at least 5/7 of an even share of them.
    fn preferred<'a>(
        &self,
        healthy: Vec<(HostId, &'a Value)>,
        caller: HostId,
        preference: &str,
    ) -> Vec<(HostId, &'a Value)> {
        let all = || healthy.iter().copied();
        let own_zone = self.zone_of((caller, &Value::Null));
        let zones = BTreeSet::from_iter(all().map(|it| self.zone_of(it))).len();

        let on_host = Vec::from_iter(all().filter(|(host, _)| *host == caller));
        let in_zone = Vec::from_iter(all().filter(|it| self.zone_of(*it) == own_zone));
        match preference {
            "host" if !on_host.is_empty() => on_host,
            "host" | "zone" if 7 * in_zone.len() * zones >= 5 * healthy.len() => in_zone,
            _ => healthy,
        }
    }

    fn check_row(&self, host: HostId, check: &ModelDefinition) -> Value {
        let (fields, status) = (&check.fields, STATUSES[self.status(host, check)]);
        let service = self.agents[&host]
            .services
            .get(text(&fields["service_id"]))
            .map_or(&Value::Null, |it| &it.fields);
        json!({
            "CheckID": fields["id"], "Status": status, "Notes": fields["notes"], "GrantsTag": fields["grants_tag"],
            "ServiceID": service["id"], "ServiceName": service["name"], "ServiceTags": service["tags"],
        })
    }

    /// The records of a service under the DNS settings of `host`.
    fn records(
        &self,
        host: HostId,
        (labels, name, tag): (&str, &str, &str),
    ) -> [(Observable, Value); 2] {
        let settings = &self.agents[&host].files["dns_config"];
        let ttl = [name, &format!("{}*", &name[..1]), "*"]
            .iter()
            .find_map(|key| settings["service_ttl"].get(key))
            .map_or("0", seconds);
        let (mut addresses, mut targets) = (BTreeSet::new(), Vec::new());
        let served = self.instances(name, usize::from(settings["only_passing"] != true));
        let tagged = served
            .filter(|(_, service)| tag.is_empty() || list(&service["tags"]).any(|own| own == tag));

        for (node, service) in self.preferred(tagged.collect(), host, text(&settings["prefer"])) {
            let number = |value: &Value| value.as_u64().unwrap_or(1);
            let weight =
                number(&service["weights"][STATUSES[self.health(node, text(&service["id"]))]])
                    * number(&settings["srv_weight_factor"]);
            let target = text(&service["address"])
                .parse()
                .map_or(format!("{node}.node"), |ip: Ipv4Addr| {
                    format!("{:08x}.addr", ip.to_bits())
                });
            addresses.insert(format!("{ttl} {}", address(node, service)));
            targets.push(format!(
                "{ttl} 1 {weight} {} {target}.dc1.consul",
                service["port"]
            ));
        }
        [
            (
                Observable::Addresses(format!("{labels}.consul")),
                json!(addresses),
            ),
            (Observable::Srv(format!("{labels}.consul")), json!(targets)),
        ]
    }
}

fn service_row(service: &Value) -> Value {
    let (weights, wan) = (&service["weights"], &service["tagged_addresses"]["wan"]);
    let meta = service["meta"].as_object().cloned().unwrap_or_default();
    json!({
        "ID": service["id"], "Service": service["name"], "Tags": service["tags"], "Meta": closed(meta),
        "Address": service["address"], "Port": service["port"], "EnableTagOverride": service["enable_tag_override"] == true,
        "Weights": {"Passing": weights["passing"], "Warning": weights["warning"]},
        "TaggedAddresses": {"wan": {"Address": wan["address"], "Port": wan["port"]}},
    })
}

fn address(node: HostId, service: &Value) -> String {
    service["address"]
        .as_str()
        .map_or_else(|| node.ip().to_string(), str::to_owned)
}

fn seconds(duration: &Value) -> &str {
    duration
        .as_str()
        .map_or("0", |text| text.trim_end_matches('s'))
}
