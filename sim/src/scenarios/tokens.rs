//! ACLs under faults: several operators bootstrap at once, the winner creates and revokes tokens, and other clients try
//! those tokens, an invented one and none at every agent.

use crate::harness::real_agent::leader_state;
use crate::harness::script::{configure, cut, heal, insist, put_file, request};
use crate::harness::workload::{Connection, Reply};
use crate::harness::{Cluster, Findings, RealAgent};
use futures_util::future::{join_all, try_join_all};
use hyper::Method;
use muster_model::{AclId, Timestamp};
use muster_runtime::Runtime;
use serde_json::{Value, json};
use sim_invariants::availability::{Availability, since};
use sim_plan::{FaultKind, FaultProfile, Plan, ScenarioOverrides};
use sim_record::judgements::{judged, judges};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng, Violation};
use sim_world::runtime::{KernelWait, Sim};
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Faults that delay updates to an agent. Wall clocks stay correct, since token expiry depends on them.
const KINDS: &[FaultKind] = &[
    FaultKind::Partition,
    FaultKind::OneWay,
    FaultKind::ProcessCrash,
    FaultKind::PowerLoss,
    FaultKind::Freeze,
    FaultKind::Suspension,
];
/// Every run has all of these kinds.
pub const OVERRIDES: ScenarioOverrides = ScenarioOverrides::only(KINDS);

const SECOND: u64 = 1_000_000_000;
/// The scenario starts its own clients, so its plans have none.
pub const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(25),
    clients: 2,
    kinds: &[KINDS],
    // Its operators bootstrap the ACLs themselves.
    features: &[],
    runbooks: &[],
    jobs: &[],
    finish: |_, _| (),
    ..crate::scenarios::chaos::PROFILE
};
/// How long a server and a client agent are partitioned after the fault phase, few of whose faults outlast the tokens'
/// TTL.
const CUT_OFF: Duration = Duration::from_secs(12);
/// After the partition. A token that lasts a minute expires meanwhile.
const AFTERWARDS: Duration = Duration::from_secs(45);
/// `acl.token_ttl`, in seconds.
const TTL: u64 = 3;
/// About when a token is used for the last time before it expires.
const BEFORE_EXPIRY: Duration = Duration::from_millis(100);
/// How long the leader is down after a reset of the bootstrap, and then has to return.
const RESET_PAUSE: Duration = Duration::from_secs(4);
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

/// State shared by the clients of a run.
#[derive(Default)]
struct TokenState {
    /// The tokens whose creation was acknowledged, with the times at which their deletion began and was acknowledged.
    tokens: Vec<(u128, Option<u64>, Option<u64>)>,
    /// The tokens that expire within the run, with their `ExpirationTime`.
    expiring: Vec<(u128, Timestamp)>,
    /// The operators that hold a management token.
    managers: Vec<HostId>,
    /// The secret of a token that reads all services and one node, and its first response to each of [`GUESSES`].
    narrow: Option<(String, BTreeMap<&'static str, Reply>)>,
    uses: Vec<TokenUse>,
    is_over: bool,
    violations: Vec<Violation>,
    counts: BTreeMap<&'static str, u64>,
}

/// One request with a token.
struct TokenUse {
    agent: HostId,
    time: Range<u64>,
    standing: Standing,
    /// Whether the leader checks the token.
    is_for_leader: bool,
    is_honoured: bool,
    /// Whether the agent has denied that the token exists.
    is_called_unknown: bool,
    /// The request and its response.
    message: String,
}

#[derive(Clone, Copy)]
enum Standing {
    NeverCreated,
    Living,
    /// Its deletion was acknowledged at this time.
    Revoked(u64),
    /// Its `ExpirationTime` had come when the request was sent.
    Expired,
}

impl TokenUse {
    /// T2 to T5.
    fn violation(&self, availability: &Availability, denies_in_outage: bool) -> Option<Violation> {
        let is_timed = availability.is_prompt(self.agent, &since(SECOND, &self.time));
        let mut message = self.message.clone();

        let (id, is_due, is_wrong) = match self.standing {
            Standing::NeverCreated => ("T3-closed-stays-closed", true, self.is_honoured),
            Standing::Expired => ("T5-expired-tokens-go", true, self.is_honoured),
            Standing::Living => (
                "T4-living-tokens-work",
                is_timed || self.is_called_unknown,
                !self.is_honoured,
            ),
            Standing::Revoked(at) => {
                let bound = match (self.is_for_leader, is_timed, denies_in_outage) {
                    (true, ..) => 0,
                    (_, true, _) => SECOND,
                    (_, _, true) => (TTL + 1) * SECOND,
                    _ => u64::MAX,
                };
                let age = self.time.start.saturating_sub(at);

                message = format!("{} ms after its revocation {message}", age / 1_000_000);
                ("T2-revoked-tokens-end", age > bound, self.is_honoured)
            }
        };

        (judges(id, is_due) && is_wrong).then_some(Violation {
            id,
            message,
            at: self.time.end,
        })
    }
}

impl TokenState {
    fn blame(&mut self, id: &'static str, message: String) {
        if self.violations.iter().all(|known| known.id != id) {
            self.violations.push(Violation {
                id,
                message,
                at: now(),
            });
        }
    }
}

struct TokenUser {
    shared: Arc<Mutex<TokenState>>,
    agents: Vec<HostId>,
    rng: Prng,
}

/// Runs the scenario.
pub async fn tokens(plan: Arc<Plan>) -> Findings {
    let seed = plan.seed;
    let down_policy =
        *Prng::new(seed, "down policy", 0).pick(&["deny", "deny", "extend-cache", "async-cache"]);
    let acl = json!({"enabled": true, "default_policy": "deny", "down_policy": down_policy, "token_ttl": format!("{TTL}s")});
    plan.agents()
        .into_iter()
        .for_each(|host| configure(host, "acl", acl.clone()));
    // The users of this scenario bring tokens of their own.
    world::with(|w| w.with_acls = false);
    let (cluster, shared) = (
        Cluster::<RealAgent>::start(&plan),
        Arc::new(Mutex::new(TokenState::default())),
    );
    let user = |host: HostId, agents| TokenUser {
        shared: shared.clone(),
        agents,
        rng: Prng::new(seed, "tokens", host.0.into()),
    };
    let mut tasks: Vec<_> = plan
        .users
        .iter()
        .map(|host| {
            cluster
                .nodes
                .spawn(*host, user(*host, plan.agents()).operate(*host))
        })
        .collect();
    tasks.extend(plan.agents().into_iter().map(|agent| {
        cluster
            .nodes
            .spawn(plan.users[0], user(agent, vec![agent]).probe())
    }));
    tasks.extend(plan.agents().into_iter().map(|agent| {
        let probing = user(agent, vec![agent]).probe_expiries();
        cluster.nodes.spawn(plan.users[0], probing)
    }));
    cluster.inject_faults(&plan).await;
    let mut rng = Prng::new(seed, "cut off", 0);
    let minority: Vec<HostId> = [&plan.servers, &plan.clients]
        .into_iter()
        .filter(|all| !all.is_empty())
        .map(|all| *rng.pick(all))
        .collect();
    let others: Vec<HostId> = plan
        .agents()
        .into_iter()
        .filter(|host| !minority.contains(host))
        .collect();
    minority.iter().for_each(|host| cut(*host, &others));
    world::with(|w| w.note_impairments());
    KernelWait::after(CUT_OFF).await;

    minority.iter().for_each(|host| heal(*host, &others));
    world::with(|w| w.note_impairments());
    KernelWait::after(AFTERWARDS).await;

    shared.lock().expect("no panic while held").is_over = true;
    for task in tasks {
        task.await.expect("users' hosts have no faults");
    }
    let stored = bootstrap_tokens(&cluster);
    let after_reset = reset_bootstrap(&cluster, &plan).await;
    let manager = shared
        .lock()
        .expect("no panic while held")
        .managers
        .first()
        .map(|host| secret(host.0.into()));
    let in_outage = outage(&plan, &manager.unwrap_or_default(), down_policy == "deny").await;
    let mut shared = shared.lock().expect("no panic while held");

    judged("T1-one-bootstrap", 1);
    judged("T8-down-policy", plan.agents().len());
    if shared.managers.len() != 1 || stored != 1 {
        let message = format!(
            "{stored} management tokens are stored, and those of {:?} work",
            shared.managers
        );
        shared.blame("T1-one-bootstrap", message);
    }
    after_reset.unwrap_or_else(|message| shared.blame("T1-one-bootstrap", message));
    in_outage.unwrap_or_else(|message| shared.blame("T8-down-policy", message));

    let record = world::with(|w| w.take_record());
    let availability = Availability::of(&record);
    let uses = std::mem::take(&mut shared.uses);
    let judge = |used: &TokenUse| used.violation(&availability, down_policy == "deny");
    shared.violations.extend(uses.iter().find_map(judge));

    shared
        .counts
        .insert("snapshots", record.loaded.len() as u64);

    Findings {
        violations: shared.violations.clone(),
        counts: shared.counts.clone(),
    }
}

/// How many tokens a bootstrap has created, by the leader's state.
fn bootstrap_tokens(cluster: &Cluster<RealAgent>) -> usize {
    let state = leader_state(cluster).unwrap_or_default();
    let tokens = state.acl().tokens();
    tokens
        .filter(|token| token.spec.description.starts_with("Bootstrap"))
        .count()
}

/// Every server gets the reset file, and every agent is asked to bootstrap, before and after the leader loses power.
/// That must yield one more token, although the other servers keep their files.
async fn reset_bootstrap(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    let agents = plan.agents();
    let bootstrap =
        async |agent: &HostId| request(*agent, Method::PUT, "acl/bootstrap", &json!({})).await;

    let (_, refusal) = bootstrap(&agents[0]).await?;
    let mut index = refusal.to_string();
    index.retain(|it| it.is_ascii_digit());
    for server in &plan.servers {
        put_file(*server, "data", "acl-bootstrap-reset", index.as_bytes());
    }

    let power_loss = async {
        let delay = Prng::new(plan.seed, "bootstrap reset", 0).millis(0..30);
        KernelWait::after(delay).await;

        let leader = FaultTarget::At(cluster.leader().unwrap_or(plan.servers[0]));
        let injected = cluster
            .faults
            .inject(&Fault::Crash(leader, Crash::Power), None);
        KernelWait::after(RESET_PAUSE).await;
        cluster.faults.heal(injected);
        KernelWait::after(RESET_PAUSE).await;
    };
    tokio::join!(biased; join_all(agents.iter().map(bootstrap)), power_loss);
    join_all(agents.iter().map(bootstrap)).await;

    match bootstrap_tokens(cluster) {
        2 => Ok(()),
        stored => Err(format!(
            "after one reset {stored} bootstrap tokens are stored"
        )),
    }
}

/// Every agent uses two tokens, one of which is then revoked. Cut off from all others, it must treat the living one as
/// the down policy says, and must not revive the other.
async fn outage(plan: &Plan, manager: &str, denies: bool) -> Result<(), String> {
    let (agents, living, revoked) = (&plan.agents(), 900, 901);
    let path = |number| format!("agent/self?token={}", secret(number));
    for number in [living, revoked] {
        insist(
            agents[0],
            Method::PUT,
            &format!("/v1/acl/token?token={manager}"),
            &spec(number),
        )
        .await?;
        for agent in agents {
            insist(
                *agent,
                Method::GET,
                &format!("/v1/{}", path(number)),
                &Value::Null,
            )
            .await?;
        }
    }
    insist(
        agents[0],
        Method::DELETE,
        &format!(
            "/v1/acl/token/{}?token={manager}",
            AclId::from_u128(revoked)
        ),
        &Value::Null,
    )
    .await?;
    KernelWait::after(Duration::from_secs(1)).await;
    agents.iter().for_each(|agent| cut(*agent, agents));
    KernelWait::after(Duration::from_secs(TTL + 1)).await;
    let probe = async |agent: &HostId| {
        for (number, kind, works) in [(living, "living", !denies), (revoked, "revoked", false)] {
            let (status, _) = request(*agent, Method::GET, &path(number), &Value::Null).await?;
            // A full cache would miss a revocation, so it extends no token.
            let is_full =
                status == 500 && plan.clients.contains(agent) && plan.rare.contains(&"view-count");
            if (status == 200) != works && !is_full {
                return Err(format!(
                    "in an outage {agent} answers a {kind} token with {status}"
                ));
            }
        }
        Ok(())
    };
    try_join_all(agents.iter().map(probe)).await.map(drop)
}

fn spec(number: u128) -> Value {
    json!({"AccessorID": AclId::from_u128(number).to_string(), "SecretID": secret(number), "Policies": [{"Name": "global-management"}]})
}

fn secret(number: u128) -> String {
    AclId::from_u128(1 << 100 | number).to_string()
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
            json!({"Service": "db", "Meta": meta}),
            json!({"Name": "c", "Output": meta["pin"]}),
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
