//! ACLs under faults: several operators bootstrap at once, the winner creates and revokes tokens, and other clients try
//! those tokens, an invented one and none at every agent. Some agents have wrong or missing settings.

mod mode;
mod users;

use super::workloads::Workloads;
use crate::harness::real_agent::leader_state;
use crate::harness::run::set_plan;
use crate::harness::script::{cut, insist, put_file, request, until};
use crate::harness::workload::Reply;
use crate::harness::{Cluster, Findings, RealAgent};
use futures_util::future::{join_all, try_join_all};
use hyper::Method;
use muster_model::{AclId, Timestamp};
use serde_json::{Value, json};
use sim_invariants::api::PRIMARY;
use sim_invariants::availability::{Availability, since};
use sim_plan::{FaultKind, FaultProfile, Plan, ScenarioOverrides};
use sim_record::judgements::{judged, judges};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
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
    finish: |plan, _| generate_acl_settings(plan),
    ..crate::scenarios::chaos::PROFILE
};
/// How long a server and a client agent are partitioned after the fault phase, few of whose faults outlast the tokens'
/// TTL.
const CUT_OFF: Duration = Duration::from_secs(12);
/// After the partition. A token that lasts a minute expires meanwhile.
const AFTERWARDS: Duration = Duration::from_secs(45);
/// `acl.token_ttl`, in seconds.
const TTL: u64 = 3;
/// How long the leader is down after a reset of the bootstrap, and then has to return.
const RESET_PAUSE: Duration = Duration::from_secs(4);

/// State shared by the clients of a run.
#[derive(Default)]
struct TokenState {
    /// The tokens whose creation was acknowledged, with the times at which their deletion began and was acknowledged.
    tokens: Vec<(u128, Option<u64>, Option<u64>)>,
    /// The tokens that expire within the run, with their `ExpirationTime`.
    expiring: Vec<(u128, Timestamp)>,
    /// The operators that hold a management token.
    managers: Vec<HostId>,
    /// The secret of a token that reads all services and one node, and its first response to each of its requests.
    narrow: Option<(String, BTreeMap<&'static str, Reply>)>,
    /// The agents whose files do not deny by default.
    careless: BTreeSet<HostId>,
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

fn generate_acl_settings(plan: &mut Plan) {
    let policies = ["deny", "deny", "extend-cache", "async-cache"];
    let down_policy = *Prng::new(plan.seed, "down policy", 0).pick(&policies);

    let acl = json!({"enabled": true, "default_policy": "deny", "down_policy": down_policy, "token_ttl": format!("{TTL}s")});
    plan.settings.entry("acl").or_insert(acl);
}

/// Runs the scenario.
pub async fn tokens(mut plan: Arc<Plan>) -> Findings {
    // A plan file need not have them.
    generate_acl_settings(Arc::make_mut(&mut plan));
    set_plan(plan.clone());
    // The users of this scenario bring tokens of their own.
    world::with(|w| w.with_acls = false);

    let mut workloads = Workloads::prepare(&plan);
    let careless = mode::draw_careless(&plan);
    let cluster = Cluster::<RealAgent>::start(&plan);
    let shared = Arc::new(Mutex::new(TokenState {
        careless,
        ..TokenState::default()
    }));
    let lock = || shared.lock().expect("no panic while held");
    let mut clients = users::start(&cluster, &plan, &shared);

    cluster.inject_faults(&plan).await;
    cut_off_minority(&cluster, &plan).await;

    let ending = shared.clone();
    clients.push(cluster.nodes.spawn(plan.users[0], async move {
        KernelWait::after(AFTERWARDS).await;
        ending.lock().expect("no panic while held").is_over = true;
    }));
    until(AFTERWARDS, || !lock().managers.is_empty()).await;
    let manager = lock().managers.first().map(|host| secret(host.0.into()));
    let manager = manager.unwrap_or_default();

    workloads.bootstrap_token = Some(manager.clone());
    let (mut findings, records) = workloads.finish(&cluster, &plan, clients).await;

    let stored = bootstrap_tokens(&cluster);
    let after_reset = reset_bootstrap(&cluster, &plan).await;
    let changed_files = mode::change_files(&plan, &manager).await;
    let in_outage = outage(&plan, &manager).await;
    let restarted = mode::restart_alone(&cluster, &plan).await;
    let mut shared = lock();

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
    let kept_mode = changed_files.and(restarted);
    kept_mode.unwrap_or_else(|message| shared.blame(mode::INVARIANT, message));

    let record = &records[PRIMARY];
    let availability = Availability::of(record);
    let uses = std::mem::take(&mut shared.uses);
    let judge = |used: &TokenUse| used.violation(&availability, plan.denies_in_outage());
    shared.violations.extend(uses.iter().find_map(judge));

    shared
        .counts
        .insert("snapshots", record.loaded.len() as u64);
    findings.merge(Findings {
        violations: shared.violations.clone(),
        counts: shared.counts.clone(),
    });
    findings
}

/// Cuts a server and a client agent off from the other agents for [`CUT_OFF`]. Users still reach both.
async fn cut_off_minority(cluster: &Cluster<RealAgent>, plan: &Plan) {
    let mut rng = Prng::new(plan.seed, "cut off", 0);
    let minority: Vec<HostId> = [&plan.servers, &plan.clients]
        .into_iter()
        .filter(|all| !all.is_empty())
        .map(|all| *rng.pick(all))
        .collect();

    let mut cuts = Vec::new();
    for other in plan
        .agents()
        .into_iter()
        .filter(|it| !minority.contains(it))
    {
        for host in &minority {
            cuts.push(cluster.faults.inject(&Fault::Unlink(*host, other), None));
        }
    }
    KernelWait::after(CUT_OFF).await;
    for active in cuts {
        cluster.faults.heal(active);
    }

    let injected = cluster.faults.injected();
    world::with(|w| w.seen.with(|record| record.injected = Some(injected)));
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
async fn outage(plan: &Plan, manager: &str) -> Result<(), String> {
    let denies = plan.denies_in_outage();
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
