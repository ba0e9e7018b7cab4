//! The operator's random requests. Each changes the model if it is acknowledged.

use super::definitions::{self, SERVICES};
use super::{AGENTS, AgentOperator, PROMPTLY, SERVER, WEB_TOKEN, targets};
use crate::harness::run::current_plan;
use crate::harness::script::{configure, insist, note, request};
use futures_util::future::join_all;
use hyper::Method;
use serde_json::{Value, json};
use sim_invariants::agent_model::{AgentModel, Expectation, Observable, STATUSES, list, text};
use sim_invariants::api::REASON;
use sim_record::{Fault, FaultTarget, HostId};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::time::Duration;

/// Gossip has carried a message to three members by then.
const SPREAD: Duration = Duration::from_secs(2);

impl AgentOperator {
    /// Sends a few requests to these agents.
    pub(super) async fn operate(&mut self, hosts: &[HostId]) -> Result<(), String> {
        for _ in 0..self.rng.within(2..12) {
            let host = *self.rng.pick(hosts);
            match self.rng.below(13) {
                0 => {
                    let (target, result) = (
                        self.rng.below(3) as usize,
                        *self.rng.pick(&[0, 0, 0, 1, 1, 2, targets::HANGS]),
                    );
                    note(format!(
                        "target {target} {}",
                        ["passes", "warns", "fails", "hangs"][result]
                    ));
                    targets::install(&["probe", &target.to_string()], result);
                    self.model.targets[target] = result;
                }
                1 if self.fault.is_none() => {
                    let files = definitions::write_files(host, &mut self.rng);
                    self.put(host, "agent/reload", &Value::Null, false).await?;
                    self.agent(host).reload(files);
                }
                2 | 3 => self.fire(host).await?,
                4 => self.edit(host).await?,
                _ => {
                    let mut next = self.agent(host).clone();
                    let (path, body, service) = self.change(host, &mut next);
                    let owners = [&*self.agent(host), &next].map(|agent| {
                        agent
                            .services
                            .get(service)
                            .map(|it| it.fields["name"] == "web")
                    });
                    if self
                        .put(
                            host,
                            &format!("agent/{path}"),
                            &body,
                            !service.is_empty() && !owners.contains(&Some(false)),
                        )
                        .await?
                        .is_some()
                    {
                        *self.agent(host) = next;
                    }
                }
            }
        }
        Ok(())
    }

    /// Applies a random change to `agent`. Returns its path, its body, and the service that it needs a permission on.
    fn change(&mut self, host: HostId, agent: &mut AgentModel) -> (String, Value, &'static str) {
        let rng = &mut self.rng;
        let (number, place) = (rng.below(3) as usize, rng.below(2));
        let owner = if agent.services.contains_key(SERVICES[number]) && rng.chance(850_000) {
            SERVICES[number]
        } else {
            ""
        };
        let id = format!("c{place}{owner}");
        match (rng.below(12), agent.checks.get_mut(&id)) {
            (0..=3, Some(check)) if check.fields["ttl"].is_string() => {
                let status = *check.heartbeat.insert(definitions::status(rng));
                (
                    format!("check/{}/{id}", ["pass", "warn", "fail"][status]),
                    Value::Null,
                    owner,
                )
            }
            (3 | 4, Some(_)) => {
                agent.checks.remove(&id);
                (format!("check/deregister/{id}"), Value::Null, owner)
            }
            (5, _) => {
                let check = definitions::check(owner, place, rng);
                agent.put_check(&check, false);
                ("check/register".into(), check, owner)
            }
            (6, _) if !owner.is_empty() => {
                agent.remove_service(owner);
                (format!("service/deregister/{owner}"), Value::Null, owner)
            }
            (7 | 8, _) => {
                let (is_on, path) = (rng.chance(300_000), format!("service/maintenance/{owner}"));
                agent.set_maintenance(owner, is_on);
                (
                    format!(
                        "{}?enable={is_on}&reason={REASON}",
                        if owner.is_empty() {
                            "maintenance"
                        } else {
                            &path
                        }
                    ),
                    Value::Null,
                    owner,
                )
            }
            (9, _) => {
                let ([set, deleted], value) = (
                    *rng.pick(&[["zone", "role"], ["role", "zone"]]),
                    *rng.pick(&["a", "b"]),
                );
                agent.tags = [(set.into(), value.into())].into();
                (
                    "tags".into(),
                    json!({"Set": {set: value}, "Delete": [deleted]}),
                    "",
                )
            }
            _ => {
                let (mut service, replaces) =
                    (definitions::service(host, number, rng), rng.chance(500_000));
                if let Some(old) = agent
                    .services
                    .get(SERVICES[number])
                    .filter(|_| rng.chance(500_000))
                {
                    let field = *rng.pick(&["name", "port", "tags", "meta", "weights", "checks"]);
                    service[field] =
                        std::mem::replace(&mut service, old.fields.clone())[field].take();
                }
                let stays = |id: &str| {
                    !replaces
                        || id.starts_with('_')
                        || list(&service["checks"]).any(|check| check["id"] == id)
                };
                agent
                    .checks
                    .retain(|id, check| check.fields["service_id"] != service["id"] || stays(id));
                agent.put_service(&service, false);
                (
                    format!(
                        "service/register{}",
                        if replaces {
                            "?replace-existing-checks"
                        } else {
                            ""
                        }
                    ),
                    service,
                    SERVICES[number],
                )
            }
        }
    }

    /// Edits two fields of a service, without a fault at the same time.
    async fn edit(&mut self, host: HostId) -> Result<(), String> {
        let id = *self.rng.pick(&SERVICES);
        let path = format!("agent/service/{id}");
        let edits = definitions::edits(&mut self.rng);

        let agent = &self.model.agents[&host];
        let Some(service) = agent.services.get(id) else {
            return Ok(());
        };
        let is_of_web = service.fields["name"] == "web";
        let is_refused = agent.is_owned_by_file(id);

        if !is_refused && self.rng.chance(400_000) {
            let response = self.send(host, Method::PATCH, &path, &edits[0], is_of_web);
            if response.await?.is_some() {
                self.agent(host).edit_service(id, &edits[0]);
            }
        } else if self.fault.is_none() {
            let patches = edits
                .iter()
                .map(|edit| request(host, Method::PATCH, &path, edit));

            for (edit, response) in edits.iter().zip(join_all(patches).await) {
                match (response?, is_refused) {
                    ((409, _), true) => {}
                    ((200, _), false) => self.agent(host).edit_service(id, edit),
                    ((status, text), _) => {
                        return Err(format!(
                            "{host} answers PATCH {path} {edit} with {status} {text}"
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Fires an event, and sends a query to the same recipients. An agent applies the scope when the event arrives, so
    /// under a fault the scope is one that cannot change.
    async fn fire(&mut self, host: HostId) -> Result<(), String> {
        type Selects = fn(HostId, &AgentModel) -> bool;
        let scopes: [(&str, Selects); 4] = [
            ("node=n", |_, _| true),
            ("node=n1.", |host, _| host != SERVER),
            ("member-tag=zone=a", |_, agent| {
                agent.tags.get("zone").is_some_and(|zone| zone == "a")
            }),
            ("service=web&tag=b", |_, agent| {
                agent.services.values().any(|it| {
                    it.fields["name"] == "web" && list(&it.fields["tags"]).any(|tag| tag == "b")
                })
            }),
        ];
        let ((scope, selects), payload) = (
            *self
                .rng
                .pick(&scopes[..if self.fault.is_some() { 2 } else { 4 }]),
            json!(now()),
        );
        let recipients = Vec::from_iter(
            AGENTS
                .into_iter()
                .filter(|host| selects(*host, &self.model.agents[host])),
        );
        if self
            .put(host, &format!("event/fire/deploy?{scope}"), &payload, false)
            .await?
            .is_some()
        {
            recipients
                .iter()
                .for_each(|host| self.agent(*host).events.push(payload.to_string()));
        }
        if self.fault.is_some() {
            return Ok(());
        }
        KernelWait::after(SPREAD).await;
        let path = format!(
            "event/query/load?{scope}&relay-factor={}",
            self.rng.below(2)
        );
        let responses = self
            .put(host, &path, &payload, false)
            .await?
            .unwrap_or_default();
        let answers: Value = recipients
            .iter()
            .map(|host| json!({"Node": host.to_string(), "Payload": "ZG9uZQ=="}))
            .collect();
        Expectation {
            host,
            observable: Observable::Http(path),
            pattern: json!({"Answers": answers}),
        }
        .check(&responses)
    }

    pub(super) async fn put(
        &mut self,
        host: HostId,
        path: &str,
        body: &Value,
        is_of_web: bool,
    ) -> Result<Option<Value>, String> {
        self.send(host, Method::PUT, path, body, is_of_web).await
    }

    /// Returns the response, or `None` if a fault made the agent reject the request. Unless the request concerns only
    /// the service `web`, that service's token must be denied first.
    async fn send(
        &mut self,
        host: HostId,
        method: Method,
        path: &str,
        body: &Value,
        is_of_web: bool,
    ) -> Result<Option<Value>, String> {
        let has_acls = world::with(|w| w.with_acls);
        if has_acls && !is_of_web && self.fault.is_none() {
            let path = format!(
                "{path}{}token={WEB_TOKEN}",
                if path.contains('?') { '&' } else { '?' }
            );
            if request(host, method.clone(), &path, body).await?.0 != 403 {
                return Err(format!("{host} does not deny {method} {path} {body}"));
            }
        }
        let fails_in =
            matches!(self.fault, Some(Fault::WriteErrors(..))).then(|| self.rng.below(12));
        world::with(|w| w.host(host).disk_state.hardware.fails_in = fails_in);
        let response = request(host, method.clone(), path, body).await;
        world::with(|w| w.host(host).disk_state.hardware.fails_in = None);
        match response? {
            (200, response) => Ok(Some(response)),
            (500, response)
                if self.fault.is_some() && response.to_string().contains("is in effect") =>
            {
                Ok(Some(response))
            }
            (500, _)
                if fails_in.is_some()
                    || self.fault == Some(Fault::ReadOnly(FaultTarget::At(host))) =>
            {
                Ok(None)
            }
            // A full subscription would miss a revocation, so it extends no token.
            (500, response)
                if self.fault.is_some()
                    && current_plan().rare.contains(&"view-count")
                    && response.to_string().contains("cannot check the ACL token") =>
            {
                Ok(None)
            }
            (status, response) => Err(format!(
                "{host} answers {method} {path} {body} with {status} {response}"
            )),
        }
    }

    /// Gives a status to each TTL check whose status the model does not know.
    pub(super) async fn send_heartbeats(&mut self) -> Result<(), String> {
        for (host, agent) in &mut self.model.agents {
            for (id, check) in agent
                .checks
                .iter_mut()
                .filter(|(_, check)| check.fields["ttl"].is_string() && check.heartbeat.is_none())
            {
                let status = STATUSES[*check.heartbeat.insert(definitions::status(&mut self.rng))];
                insist(
                    *host,
                    Method::PUT,
                    &format!("/v1/agent/check/update/{id}"),
                    &json!({"Status": status}),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Moves the token for DNS from an agent's files to the API, which must keep it across restarts.
    pub(super) async fn persist_token(&mut self, host: HostId) -> Result<(), String> {
        let Some(mut acl) = world::with(|w| w.settings[&host].get("acl").cloned()) else {
            return Ok(());
        };
        let token = std::mem::replace(&mut acl["tokens"]["dns"], "anonymous".into());
        acl["enable_token_persistence"] = true.into();
        configure(host, "acl", acl);
        self.put(host, "agent/reload", &Value::Null, false).await?;
        self.put(host, "agent/token/dns", &json!({"Token": token}), false)
            .await
            .map(drop)
    }

    /// Changes the catalog behind the agents' backs. Anti-entropy must undo all but tags with `enable_tag_override`.
    pub(super) async fn bypass(&mut self) -> Result<(), String> {
        self.restart(AGENTS[1]).await?;
        let mut shared = definitions::service(SERVER, 0, &mut self.rng);
        shared["enable_tag_override"] = json!(true);
        self.put(SERVER, "agent/service/register", &shared, true)
            .await?;
        self.agent(SERVER).put_service(&shared, false);
        self.converge(PROMPTLY).await?;
        shared["tags"] = json!(["outside"]);
        self.agent(SERVER).put_service(&shared, false);
        let service =
            |id: &str| json!({"Service": {"ID": id, "Service": "web", "Tags": ["outside"]}});
        let mut writes = vec![
            (SERVER, "register", service(text(&shared["id"]))),
            (AGENTS[1], "deregister", json!({})),
        ];
        for host in [AGENTS[2]; 5] {
            let (id, check) = (
                *self.rng.pick(&["s0", "s1", "stray"]),
                *self.rng.pick(&["c0", "c0s0", "c0s1", "stray"]),
            );
            writes.push(match self.rng.within(1..8) {
                1 => (host, "deregister", json!({"ServiceID": id})),
                2 => (host, "deregister", json!({"CheckID": check})),
                3..=5 => (
                    host,
                    "register",
                    json!({"Check": {"CheckID": check, "Name": "check", "Status": "warning"}}),
                ),
                _ => (host, "register", service(id)),
            });
        }
        for (host, verb, mut body) in writes {
            (body["Node"], body["Address"]) = (host.to_string().into(), "192.0.2.200".into());
            self.put(SERVER, &format!("catalog/{verb}"), &body, true)
                .await?;
        }
        Ok(())
    }
}
