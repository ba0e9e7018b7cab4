//! Generates requests that change something.

use super::names::{RandomRequest, TOKENS, accessor, secret};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sim_invariants::api::{GUEST, REASON};
use sim_record::HostId;

const FAR: &str = "far";
/// One value in so many is large, if the plan lets the state be full.
const LARGE_RARITY: u64 = 12;

/// A method, a path below `/v1/`, and a body.
pub(super) type HttpRequest = (&'static str, String, Value);

fn put(path: impl Into<String>, body: Value) -> HttpRequest {
    ("PUT", path.into(), body)
}

fn delete(path: String) -> HttpRequest {
    ("DELETE", path, Value::Null)
}

impl RandomRequest<'_> {
    pub fn write_key(&mut self) -> HttpRequest {
        let (key, number, flags) = (self.key(), self.value(), self.of(&[0, 0, 0, 7]));
        let value = if self.one_in(LARGE_RARITY) {
            json!(format!("$large({number})"))
        } else {
            json!(number)
        };
        let (session, fence, ttl) = (
            self.any("session"),
            self.any("fence"),
            self.of(&["1s", "3s", "6s"]),
        );
        let param = match self.below(24) {
            0 => return delete(format!("kv/{key}")),
            1 => return delete(format!("kv/{key}?recurse=false")),
            2 => return delete(format!("kv/{key}?cas=$index({key})")),
            3 => return delete(format!("kv/{}?recurse", self.prefix())),
            4 => return delete(format!("kv/{key}?fence={fence}")),
            5 => return put(format!("kv/{key}?ttl-refresh"), Value::Null),
            6 => {
                let variants = [
                    String::new(),
                    format!("&acquire={session}"),
                    format!("&ttl={ttl}"),
                    format!("&fence={fence}"),
                ];
                return put(format!("kv/q/?sequence{}", self.0.pick(&variants)), value);
            }
            7 | 8 => format!("&cas=$index({key})"),
            9 => return put(format!("kv/{key}?cas={}", self.below(2)), json!(1)),
            10..=14 => format!("&acquire={session}"),
            15 => format!(
                "&release={}",
                if self.one_in(3) {
                    session
                } else {
                    format!("$holder({key})")
                }
            ),
            16 | 17 => format!("&ttl={ttl}"),
            18 => format!("&fence={fence}"),
            19 => format!("&acquire=$holder({key})"),
            20 => "&sequence=false&ttl-refresh=false".to_owned(),
            _ => String::new(),
        };
        put(format!("kv/{key}?flags={flags}{param}"), value)
    }

    pub fn write_session(&mut self) -> HttpRequest {
        let number = self.below(24);
        let (node, check) = (format!("$checked({number})"), format!("$check({number})"));
        let (delay, behavior) = (
            self.of(&["0s", "1s", "3s"]),
            self.of(&["release", "delete"]),
        );
        let mut session = json!({"Name": format!("s{}", self.value()), "Node": node, "NodeChecks": [], "LockDelay": delay, "Behavior": behavior});
        match self.below(10) {
            0 | 1 => {
                return put(
                    format!("session/destroy/{}", self.any("session")),
                    Value::Null,
                );
            }
            2 => {
                return put(
                    format!("session/destroy/$holder({})", self.key()),
                    Value::Null,
                );
            }
            3..=5 => {
                return put(
                    format!("session/renew/{}", self.any("session")),
                    Value::Null,
                );
            }
            6 => session["Node"] = self.any_node().into(),
            7 => session["NodeChecks"] = json!([check]),
            _ => session["ServiceChecks"] = json!([{"ID": check}]),
        }
        if self.one_in(2) {
            session["TTL"] = self.of(&["1s", "2s", "4s"]).into();
        }
        put("session/create", session)
    }

    pub fn write_catalog(&mut self) -> HttpRequest {
        let mut body = self.node_row("NodeMeta");
        let node = body["Node"].clone();
        match self.below(20) {
            0 => return put("catalog/deregister", json!({"Node": node})),
            1 | 2 => {
                return put(
                    "catalog/deregister",
                    json!({"Node": node, "ServiceID": self.instance()}),
                );
            }
            3 | 4 => {
                return put(
                    "catalog/deregister",
                    json!({"Node": node, "CheckID": self.check()}),
                );
            }
            5 => {
                let coordinate = json!({"Vec": [self.below(9), 0, 0, 0, 0, 0, 0, 0], "Error": 0.5, "Adjustment": 0, "Height": 0.25});
                return put(
                    "coordinate/update",
                    json!({"Node": node, "Coord": coordinate}),
                );
            }
            // A failed node loses its name to another.
            6 => {
                body["Checks"] =
                    json!([{"CheckID": "serfHealth", "Name": "serf", "Status": "critical"}])
            }
            7 | 8 => {}
            9..=12 => body["Checks"] = json!([self.check_row(None)]),
            _ => {
                body["Service"] = self.service_row();
                body["Checks"] = (0..self.below(2))
                    .map(|_| self.check_row(body["Service"]["ID"].as_str()))
                    .collect();
            }
        }
        body["SkipNodeUpdate"] = self.one_in(2).into();
        put("catalog/register", body)
    }

    /// An instance of the service that only other datacenters have.
    pub fn write_far(&mut self) -> HttpRequest {
        let check =
            json!({"CheckID": "far", "Name": "far", "ServiceID": FAR, "Status": self.status()});
        let service = json!({"ID": FAR, "Service": FAR, "Port": self.value(), "Tags": ["a"], "Meta": {"v": "a"}});
        let body = json!({"Node": "y1", "Address": "192.0.2.7", "NodeMeta": {"rack": "a"}, "Service": service, "Checks": [check]});
        put(
            format!("catalog/register?dc={}", self.of(&["dc2", "dc3"])),
            body,
        )
    }

    /// A request to the primary from another datacenter, which would have a second effect if it were repeated.
    pub fn write_home(&mut self, has_ca: bool) -> HttpRequest {
        let (path, body) = match self.below(4) {
            0 | 1 if has_ca => ("operator/join-token?", json!({"TTL": "10m"})),
            0..=2 => ("kv/q/?sequence&", json!(self.value())),
            _ => {
                let name = format!("s{}", self.value());
                (
                    "session/create?",
                    json!({"Name": name, "Node": "n1", "NodeChecks": [], "LockDelay": "0s", "TTL": "2s"}),
                )
            }
        };
        put(format!("{path}dc=dc1"), body)
    }

    /// A key with a TTL in another datacenter. Its only server is still the leader after a freeze.
    pub fn write_far_ttl(&mut self) -> HttpRequest {
        put(
            format!(
                "kv/{FAR}/{}?ttl=4s&dc={}",
                self.below(9),
                self.of(&["dc2", "dc3"])
            ),
            json!(self.value()),
        )
    }

    /// A change to an agent's rows in the catalog, which anti-entropy must undo.
    pub fn bypass(&mut self, agent: HostId) -> HttpRequest {
        let mut body = json!({"Node": agent.to_string(), "Address": agent.ip().to_string(), "SkipNodeUpdate": true});
        match self.below(4) {
            0 => {
                return put(
                    "catalog/deregister",
                    json!({"Node": body["Node"], "ServiceID": self.of(&["l0", "l1"])}),
                );
            }
            1 => {
                return put(
                    "catalog/deregister",
                    json!({"Node": body["Node"], "CheckID": self.of(&["l0-ttl", "node-ttl"])}),
                );
            }
            2 => {
                body["Service"] =
                    json!({"ID": self.of(&["l0", "stray"]), "Service": self.service(), "Port": 1})
            }
            _ => {
                body["Checks"] = json!([{"CheckID": self.of(&["node-ttl", "stray"]), "Name": "ttl", "Status": self.status()}])
            }
        }
        put("catalog/register", body)
    }

    fn node_row(&mut self, meta: &str) -> Value {
        let mut node = json!({"Node": self.node(), "Address": self.address(), meta: {"rack": self.of(&["a", "a", "a", "b"])}});
        if self.one_in(3) {
            node["ID"] = self.node_id().into();
        }
        node
    }

    fn service_row(&mut self) -> Value {
        let (address, tags) = (self.of(&["", "", "192.0.2.9"]), self.some(&["a", "b"], 2));
        let mut row = json!({
        "ID": self.instance(), "Service": self.service(), "Port": self.value(), "Tags": tags,
        "Address": address, "Meta": {"v": self.letter()},
        });
        if address.is_empty() {
            row["Locality"] = json!({"Region": "eu", "Zone": row["Meta"]["v"]});
        }
        row
    }

    fn check_row(&mut self, of: Option<&str>) -> Value {
        let service = of.unwrap_or_else(|| self.of(&["", "s0", "s1"]));
        json!({"CheckID": self.check(), "Name": "check", "Status": self.status(), "Output": self.value().to_string(), "ServiceID": service})
    }

    /// A transaction. A limited token's has no read that a hidden row would change: servers rewrite those.
    pub fn transaction(&mut self, is_limited: bool) -> HttpRequest {
        let is_read_only = self.one_in(4);
        let op = |names: &mut Self| match names.below(8) {
            0 | 1 if !is_limited => names.catalog_operation(is_read_only),
            0 if !is_read_only => {
                json!({"Session": {"Verb": "delete", "Session": {"ID": names.any("session")}}})
            }
            _ if is_read_only || names.one_in(3) => {
                names.read_operation(is_read_only || !is_limited)
            }
            _ => names.key_operation(),
        };
        // A limited token's catalog operations are authorized against the state before the transaction.
        if is_limited && !is_read_only && self.one_in(4) {
            return put("txn", json!([self.catalog_operation(false)]));
        }
        put("txn", (0..=self.below(4)).map(|_| op(self)).collect())
    }

    fn key_operation(&mut self) -> Value {
        let verb = self.of(&[
            "set",
            "set",
            "set",
            "cas",
            "lock",
            "unlock",
            "delete",
            "delete-cas",
            "delete-tree",
        ]);
        let key = if verb == "delete-tree" {
            self.prefix()
        } else {
            self.key()
        };
        let session = if verb == "lock" {
            self.any("session")
        } else {
            format!("$holder({key})")
        };
        let value = if self.one_in(LARGE_RARITY) {
            format!("$large64({})", self.value())
        } else {
            STANDARD.encode(self.value().to_string())
        };
        json!({"KV": {"Verb": verb, "Key": key, "Value": value, "Flags": self.below(2), "Index": format!("$index({key})"), "Session": session}})
    }

    fn read_operation(&mut self, may_get: bool) -> Value {
        let key = self.key();
        let op = match self.below(9) {
            0 | 1 if may_get => json!({"Verb": "get", "Key": key}),
            2 => json!({"Verb": "check-index", "Key": key, "Index": format!("$index({key})")}),
            3 => json!({"Verb": "check-session", "Key": key, "Session": format!("$holder({key})")}),
            4 => json!({"Verb": "check-not-exists", "Key": key}),
            5 => json!({"Verb": "check-token", "Token": self.any("fence")}),
            6 => json!({"Verb": "get-tree", "Key": self.prefix()}),
            _ => json!({"Verb": "get-or-empty", "Key": key}),
        };
        json!({"KV": op})
    }

    fn catalog_operation(&mut self, is_read: bool) -> Value {
        let verb = if is_read {
            "get"
        } else {
            self.of(&["set", "set", "cas", "cas", "delete", "delete-cas"])
        };
        let (kind, node) = (
            self.of(&["Node", "Service", "Service", "Check", "Check"]),
            self.node(),
        );
        let mut row = match kind {
            "Node" => self.node_row("Meta"),
            "Service" => self.service_row(),
            _ => self.check_row(None),
        };
        let id = row
            .get("CheckID")
            .or(row.get("ID").filter(|_| kind != "Node"))
            .and_then(Value::as_str)
            .map(|id| format!("/{id}"));
        row["ModifyIndex"] = format!(
            "${}-index({node}{})",
            kind.to_lowercase(),
            id.unwrap_or_default()
        )
        .into();
        if kind == "Service" {
            return json!({kind: {"Verb": verb, "Node": node, kind: row}});
        }
        row["Node"] = node.into();
        json!({kind: {"Verb": verb, kind: row}})
    }

    pub fn write_query(&mut self, has_acls: bool) -> HttpRequest {
        let mut datacenters = ["dc9", "dc2", "dc3"];
        datacenters.rotate_left(self.below(3) as usize);
        let failover = json!({"NearestN": self.of(&[0, 0, 1, 2]), "Datacenters": datacenters[..self.below(4) as usize]});
        let name = if self.one_in(2) { FAR } else { self.service() };
        let mut service = json!({"Service": name, "Failover": failover, "OnlyPassing": self.one_in(3), "Tags": self.some(&["a", "!b"], 3)});
        match self.below(8) {
            0 => service["IgnoreCheckIDs"] = json!([self.check()]),
            1 => service["NodeMeta"] = json!({"rack": self.letter()}),
            2 => service["ServiceMeta"] = json!({"v": self.letter()}),
            3 => service["Near"] = self.of(&["_agent", "_ip", "x1"]).into(),
            _ => {}
        }
        let mut query =
            json!({"Name": self.of(&["q0", "q1", "Q1", "", "q2.zone"]), "Service": service});
        match self.below(8) {
            0 | 1 => {
                let (name, regexp, service) = self.of(&[
                    ("geo-", "", "${name.suffix}"),
                    ("geo-", r"^geo-([\w.-]*)$", "${match(1)}"),
                    ("", "", "${name.suffix}"),
                ]);
                (query["Name"], query["Service"]["Service"]) = (name.into(), service.into());
                query["Template"] = json!({"Type": "name_prefix_match", "Regexp": regexp});
            }
            2 | 3 => query["Session"] = self.any("session").into(),
            4 if has_acls => query["Token"] = secret(self.below(TOKENS)).into(),
            _ => {}
        }
        if query["Name"] == "" && query.get("Template").is_none() {
            query["Session"] = self.any("session").into();
        }
        match self.below(6) {
            0 => delete(format!("query/{}", self.any("query"))),
            1 | 2 => put(format!("query/{}", self.any("query")), query),
            _ => ("POST", "query".to_owned(), query),
        }
    }

    pub fn write_autopilot(&mut self) -> HttpRequest {
        let settings = json!({
            "CleanupDeadServers": !self.one_in(4), "MinQuorum": self.of(&[0, 3, 5]),
            "LastContactThreshold": "200ms", "ServerStabilizationTime": "10s", "MaxTrailingLogs": 300 + self.value(),
        });
        put(
            format!(
                "operator/autopilot/configuration{}",
                self.of(&["", "?cas=$autopilot-index()"])
            ),
            settings,
        )
    }

    pub fn write_acl(&mut self) -> HttpRequest {
        let (policy, role, token) = (self.below(3), self.below(2), self.below(TOKENS + 1));
        let (policy_path, role_path) = (
            format!("acl/policy/$policy(p{policy})"),
            format!("acl/role/$role(r{role})"),
        );
        let token_path = format!("acl/token/{}", accessor(token));
        match self.below(28) {
            0 => delete(policy_path),
            1 => delete(role_path),
            2 => delete(token_path),
            3 => put(format!("{token_path}/clone"), json!({})),
            4 => put("acl/bootstrap", Value::Null),
            5 => {
                let renamed = self.below(3);
                put(policy_path, self.policy(renamed))
            }
            6..=11 => put(policy_path, self.policy(policy)),
            12..=14 => put(role_path, self.role(role)),
            15..=17 => put(token_path, self.links(true)),
            18..=20 => put("acl/policy", self.policy(policy)),
            21 | 22 => put("acl/role", self.role(role)),
            _ => put("acl/token", self.token(token)),
        }
    }

    /// The requests that create every policy, role and token.
    pub fn first_acls(&mut self) -> Vec<HttpRequest> {
        let mut requests: Vec<HttpRequest> = (0..3)
            .map(|number| put("acl/policy", self.policy(number)))
            .collect();
        requests.extend((0..2).map(|number| put("acl/role", self.role(number))));
        requests.extend((0..=TOKENS).map(|number| put("acl/token", self.token(number))));
        requests
    }

    fn policy(&mut self, number: u64) -> Value {
        let mut rules = json!({});
        let named = [
            ("key", ["a/", "a/x", "b/"]),
            ("node", ["x", "x1", "n"]),
            ("service", ["w", "web", "db"]),
            ("session", ["x", "x2", "n"]),
            ("query", ["q", "q0", "geo-"]),
        ];
        for (resource, [prefix, exact, other]) in named {
            for (suffix, name, rarity) in [
                ("_prefix", "", 2),
                ("_prefix", prefix, 3),
                ("", exact, 3),
                ("_prefix", other, 5),
            ] {
                if self.one_in(rarity) {
                    let level = self.of(if name.is_empty() {
                        &["write", "write", "read"]
                    } else {
                        &["write", "read", "deny"]
                    });
                    rules[format!("{resource}{suffix}")][name] = json!({"policy": level});
                }
            }
        }
        self.some(&["acl", "operator"], 4)
            .into_iter()
            .for_each(|resource| rules[resource] = self.of(&["read", "read", "write"]).into());
        json!({"Name": format!("p{number}"), "Rules": rules.to_string(), "Datacenters": self.some(&["dc1", "dc2"], 8)})
    }

    fn role(&mut self, number: u64) -> Value {
        let mut role = self.links(false);
        role["Name"] = format!("r{number}").into();
        role
    }

    /// The last token expires, and no client uses it. The one before it may be local.
    fn token(&mut self, number: u64) -> Value {
        let mut token = self.links(true);
        (token["AccessorID"], token["SecretID"]) = (accessor(number).into(), secret(number).into());
        if number == TOKENS {
            token["ExpirationTTL"] = "1m".into();
        }
        if number == TOKENS - 1 {
            token["Local"] = self.one_in(2).into();
        }
        token
    }

    fn links(&mut self, has_roles: bool) -> Value {
        let named = |names: Vec<&str>| {
            names
                .into_iter()
                .map(|name| json!({"Name": name}))
                .collect::<Value>()
        };
        let mut links = json!({"Description": self.value().to_string(), "Policies": named(self.some(&["p0", "p1", "p2"], 2))});
        if has_roles {
            links["Roles"] = named(self.some(&["r0", "r1"], 2));
        }
        match self.below(8) {
            0 => links["ServiceIdentities"] = json!([{"ServiceName": "db"}]),
            1 => {
                links["NodeIdentities"] =
                    json!([{"NodeName": "x2", "Datacenter": self.of(&["dc1", "dc2"])}])
            }
            _ => {}
        }
        links
    }

    /// A change to an agent's own registrations. Every port and note is unique.
    pub fn write_local(&mut self, is_limited: bool) -> HttpRequest {
        let (id, unique, enable) = (
            self.of(&["l0", "l1"]),
            self.0.within(2..60_000),
            self.one_in(3),
        );
        let mut service = json!({"ID": id, "Name": self.service(), "Port": unique, "Tags": self.some(&["a", "b"], 2)});
        let ttl = json!({"Name": "ttl", "TTL": "1h", "Status": self.status(), "Notes": unique.to_string()});
        let check = |field: &str, id: String| {
            ttl.as_object()
                .into_iter()
                .flatten()
                .map(|(k, v)| (k.clone(), v.clone()))
                .chain([(field.into(), id.into())])
                .collect()
        };
        match self.below(14) {
            _ if is_limited => (service["ID"], service["Name"]) = (GUEST.into(), "db".into()),
            0..=2 => return put(format!("agent/service/deregister/{id}"), Value::Null),
            3 => {
                return put(
                    format!("agent/service/maintenance/{id}?enable={enable}&reason={REASON}"),
                    Value::Null,
                );
            }
            4 => {
                return put(
                    format!("agent/maintenance?enable={enable}&reason={REASON}"),
                    Value::Null,
                );
            }
            5 => return put("agent/check/register", check("ID", "node-ttl".into())),
            6 => {
                return put(
                    format!("agent/check/deregister/{}-ttl", self.of(&["node", id])),
                    Value::Null,
                );
            }
            7..=9 => {
                return put(
                    format!("agent/check/update/{}-ttl", self.of(&["node", id, id])),
                    json!({"Status": self.status()}),
                );
            }
            _ => service["Check"] = check("CheckID", format!("{id}-ttl")),
        }
        put(
            format!(
                "agent/service/register{}",
                self.of(&["", "?replace-existing-checks"])
            ),
            service,
        )
    }
}
