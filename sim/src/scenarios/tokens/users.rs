//! The clients of `tokens`: operators that manage tokens, and users that try them at every agent.

use super::{PROFILE, SECOND, Standing, TokenState, TokenUse, secret, spec};
use crate::harness::workload::{Connection, Reply};
use crate::harness::{Cluster, RealAgent};
use hyper::Method;
use muster_model::{AclId, Timestamp};
use muster_runtime::Runtime;
use serde_json::{Value, json};
use sim_plan::Plan;
use sim_record::judgements::judged;
use sim_record::{HostId, Prng};
use sim_world::runtime::{JoinHandle, KernelWait, Sim};
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// About when a token is used for the last time before it expires.
const BEFORE_EXPIRY: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The probe requests, and whether the leader serves each.
const PROBES: [(Method, &str, bool); 5] = [
    (Method::PUT, "/v1/kv/k?", true),
    (Method::GET, "/v1/kv/k?", true),
    (Method::GET, "/v1/kv/k?stale&", false),
    (Method::GET, "/v1/agent/members?", false),
    (Method::GET, "/v1/catalog/service/consul?cached&", false),
];

/// The requests of the narrow token, while a node that it may not read is added, changed and removed.
const GUESSES: [&str; 7] = [
    "/v1/catalog/services?filter=ServiceMeta.pin==even&",
    "/v1/catalog/services?node-meta=pin:odd&cached&",
    "/v1/catalog/service/db?stale&",
    "/v1/catalog/node/vault?",
    "/v1/health/state/any?filter=Output==odd&",
    "/v1/internal/ui/services?",
    "/v1/kv/?keys&",
];

struct TokenUser {
    shared: Arc<Mutex<TokenState>>,
    agents: Vec<HostId>,
    rng: Prng,
}

/// Starts an operator on each user's host, and two users for each agent.
pub(super) fn start(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    shared: &Arc<Mutex<TokenState>>,
) -> Vec<JoinHandle<()>> {
    let user = |host: HostId, agents| TokenUser {
        shared: shared.clone(),
        agents,
        rng: Prng::new(plan.seed, "tokens", host.0.into()),
    };
    let nodes = &cluster.nodes;

    let mut clients = Vec::new();
    for &host in &plan.users {
        let operating = user(host, plan.agents()).operate(host);
        clients.push(nodes.spawn_client((host.0.into(), host), operating));
    }
    for agent in plan.agents() {
        let client = (agent.0.into(), plan.users[0]);
        clients.push(nodes.spawn_client(client, user(agent, vec![agent]).probe()));
        clients.push(nodes.spawn_client(client, user(agent, vec![agent]).probe_expiries()));
    }
    clients
}

impl TokenUser {
    fn shared(&self) -> MutexGuard<'_, TokenState> {
        self.shared.lock().expect("no panic while held")
    }

    /// Sleeps, and returns whether the run continues.
    async fn pause(&mut self, millis: Range<u64>) -> bool {
        KernelWait::after(Duration::from_millis(self.rng.within(millis))).await;
        !self.shared().is_over
    }

    async fn ask(&mut self, method: Method, path: &str, body: &Value) -> Option<Reply> {
        Connection::new(*self.rng.pick(&self.agents))
            .ask(method, path, body.to_string().into(), TIMEOUT)
            .await
            .ok()
    }

    /// Retries a request until it is allowed or denied. Returns whether it was allowed.
    async fn insist(&mut self, method: Method, path: &str, body: &Value) -> bool {
        while self.pause(1..200).await {
            if let Some(status @ (200 | 403)) = self
                .ask(method.clone(), path, body)
                .await
                .map(|reply| reply.status)
            {
                return status == 200;
            }
        }
        false
    }

    async fn operate(mut self, host: HostId) {
        // All at the same moment, which may be before the first leader or in the middle of a fault.
        KernelWait::after(
            Prng::new(world::with(|w| w.seed), "bootstrap", 0)
                .duration(&(Duration::ZERO..PROFILE.lasts / 3)),
        )
        .await;
        let own = secret(host.0.into());
        let won = self
            .insist(
                Method::PUT,
                "/v1/acl/bootstrap",
                &json!({"BootstrapSecret": own}),
            )
            .await;
        // The response to an earlier attempt may have been lost.
        if !won
            && !self
                .insist(
                    Method::GET,
                    &format!("/v1/acl/tokens?token={own}"),
                    &Value::Null,
                )
                .await
        {
            return;
        }
        self.shared().managers.push(host);
        let (create, mut number) = (format!("/v1/acl/token?token={own}"), 1_000);
        let brief_since = self.create_expiring(&create, number).await.then(now);
        while self.pause(1..200).await {
            number += 1;
            if self.rng.chance(300_000) && now() < PROFILE.lasts.as_nanos() as u64 {
                self.create_expiring(&create, number).await;
                continue;
            }
            self.change_hidden_rows(&own, number).await;
            if self
                .ask(Method::PUT, &create, &spec(number))
                .await
                .is_none_or(|reply| reply.status != 200)
            {
                continue;
            }
            self.shared().tokens.push((number, None, None));
            self.pause(500..3_000).await;
            self.shared().tokens.last_mut().expect("just made").1 = Some(now());
            if self
                .insist(
                    Method::DELETE,
                    &format!("/v1/acl/token/{}?token={own}", AclId::from_u128(number)),
                    &Value::Null,
                )
                .await
            {
                self.shared().tokens.last_mut().expect("just made").2 = Some(now());
            }
        }
        if brief_since.is_some_and(|since| now() > since + 62 * SECOND) {
            self.check_expired(&secret(1_000), &own).await;
        }
    }

    /// Creates a token that lasts a minute. Returns whether that was acknowledged.
    async fn create_expiring(&mut self, path: &str, number: u128) -> bool {
        let mut token = spec(number);
        token["ExpirationTTL"] = "1m".into();

        let reply = self.ask(Method::PUT, path, &token).await;
        let made = reply.and_then(|it| serde_json::from_slice::<Value>(&it.body).ok());
        let expires = made.and_then(|it| Timestamp::parse_rfc3339(it["ExpirationTime"].as_str()?));

        self.shared()
            .expiring
            .extend(expires.map(|at| (number, at)));
        expires.is_some()
    }

    /// Uses each expiring token just before its end, so that the agent knows it, and at that very moment.
    async fn probe_expiries(mut self) {
        let mut place = 0;
        while self.pause(1..50).await {
            let Some((number, expires)) = self.shared().expiring.get(place).copied() else {
                continue;
            };
            let left = || expires.since(Sim::wall());
            if left() > 2 * BEFORE_EXPIRY {
                continue;
            }
            place += 1;

            let probe = self.rng.pick(&PROBES).clone();
            if let Some(used) = self
                .use_token(&probe, &secret(number), Standing::Living)
                .await
                && !left().is_zero()
            {
                self.shared().uses.push(used);
            }

            KernelWait::after(left()).await;
            let used = self
                .use_token(&probe, &secret(number), Standing::Expired)
                .await;
            self.shared().uses.extend(used);
        }
    }

    /// `None` without a response.
    async fn use_token(
        &mut self,
        (method, path, is_for_leader): &(Method, &str, bool),
        token: &str,
        standing: Standing,
    ) -> Option<TokenUse> {
        let (agent, sent, path) = (self.agents[0], now(), format!("{path}token={token}"));
        let reply = self.ask(method.clone(), &path, &Value::Null).await?;

        let is_honoured = matches!(reply.status, 200 | 404) && reply.body != "[]";
        let count = if is_honoured { "honoured" } else { "refused" };
        *self.shared().counts.entry(count).or_default() += 1;

        let body = reply.body.escape_ascii().to_string();
        Some(TokenUse {
            agent,
            time: sent..now(),
            standing,
            is_for_leader: *is_for_leader,
            is_honoured,
            is_called_unknown: reply.body.starts_with(b"ACL not found"),
            message: format!("{agent} answered {path} with {} {body:.80}", reply.status),
        })
    }

    async fn change_hidden_rows(&mut self, manager: &str, number: u128) {
        if self.shared().narrow.is_none() {
            let spec = json!({"SecretID": secret(number << 20), "NodeIdentities": [{"NodeName": "open", "Datacenter": "dc1"}]});
            let made = self
                .ask(
                    Method::PUT,
                    &format!("/v1/acl/token?token={manager}"),
                    &spec,
                )
                .await;
            self.shared().narrow = made
                .filter(|reply| reply.status == 200)
                .map(|_| (secret(number << 20), BTreeMap::new()));
            return;
        }
        let meta = json!({"pin": if number.is_multiple_of(2) { "even" } else { "odd" }});
        let (service, check) = (
            json!({"ID": "db", "Service": "db", "Meta": meta}),
            json!({"CheckID": "c", "Name": "c", "Status": "critical", "Output": meta["pin"]}),
        );
        let row = json!({"Node": "vault", "Address": "10.7.7.7", "NodeMeta": meta, "Service": service, "Check": check});
        let verb = if number.is_multiple_of(3) {
            "deregister"
        } else {
            "register"
        };
        let body = if verb == "register" {
            row
        } else {
            json!({"Node": "vault"})
        };
        self.ask(
            Method::PUT,
            &format!("/v1/catalog/{verb}?token={manager}"),
            &body,
        )
        .await;
    }

    async fn guess(&mut self) {
        let Some(token) = self
            .shared()
            .narrow
            .as_ref()
            .map(|(token, _)| token.clone())
        else {
            return;
        };
        let path = *self.rng.pick(&GUESSES);
        let reply = self
            .ask(Method::GET, &format!("{path}token={token}"), &Value::Null)
            .await;
        let Some(reply) = reply.filter(|reply| matches!(reply.status, 200 | 404)) else {
            return;
        };
        let mut shared = self.shared();
        *shared.counts.entry("guesses").or_default() += 1;
        let first = shared
            .narrow
            .as_mut()
            .expect("it stays")
            .1
            .entry(path)
            .or_insert_with(|| reply.clone());

        judged("T6-hidden-rows-change-nothing", 1);
        if (first.status, &first.body) != (reply.status, &reply.body) {
            let message = format!(
                "{} answered {path} with {:?}, and earlier it was {:?}",
                self.agents[0], reply.body, first.body
            );
            shared.blame("T6-hidden-rows-change-nothing", message);
        }
    }

    async fn check_expired(&mut self, expired: &str, manager: &str) {
        for (token, word, expected) in [(expired, "expired at", true), (manager, expired, false)] {
            let reply = self
                .ask(
                    Method::GET,
                    &format!("/v1/acl/tokens?token={token}"),
                    &Value::Null,
                )
                .await;

            judged("T5-expired-tokens-go", 1);
            if reply
                .as_ref()
                .is_none_or(|reply| String::from_utf8_lossy(&reply.body).contains(word) != expected)
            {
                self.shared()
                    .blame("T5-expired-tokens-go", format!("{reply:?}"));
            }
        }
    }

    async fn probe(mut self) {
        while self.pause(50..700).await {
            if self.rng.chance(300_000) {
                self.guess().await;
            }
            let probe = self.rng.pick(&PROBES).clone();
            // Mostly the newest token, so that the agent knows it when it is revoked.
            let back = *self.rng.pick(&[1, 1, 1, 2, 2, 3, 4, 5, usize::MAX]);
            let place = self.shared().tokens.len().checked_sub(back);
            let stranger = *self.rng.pick(&["", "made-up"]);
            let token = place.map_or_else(
                || stranger.to_owned(),
                |place| secret(self.shared().tokens[place].0),
            );
            let Some(used) = self.use_token(&probe, &token, Standing::Living).await else {
                continue;
            };

            let mut shared = self.shared();
            // An agent that has never learned the mode follows its file. T9 judges those that have.
            let is_own_endpoint = probe.1.starts_with("/v1/agent/");
            if is_own_endpoint && place.is_none() && shared.careless.contains(&used.agent) {
                continue;
            }

            let standing = match place.map(|place| shared.tokens[place]) {
                None => Standing::NeverCreated,
                Some((.., Some(at))) => Standing::Revoked(at),
                Some((_, None, _)) => Standing::Living,
                // Its deletion is in doubt.
                Some(_) => continue,
            };
            shared.uses.push(TokenUse { standing, ..used });
        }
    }
}
