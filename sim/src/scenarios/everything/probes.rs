//! A client that changes something, and reads what depends on it at every agent.
//!
//! Random reads seldom meet a cached copy just after its source has changed. These fill each agent's cache before the
//! change, and use it at once afterwards and again when it must have followed.

use super::generate::{get, request};
use super::names::{RandomRequest, TOKENS, secret};
use serde_json::{Value, json};
use sim_plan::{Job, Op, Plan, Step};
use sim_record::Prng;
use std::time::Duration;

/// By then the first ACLs exist.
const BEGINS: Duration = Duration::from_secs(3);
/// A revocation takes a second.
const FOLLOWED_AFTER: Duration = Duration::from_millis(1_600);
const STEP_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn add_prober(plan: &mut Plan, has_acls: bool) {
    let mut rng = Prng::new(plan.seed, "prober", 0);
    let agents = plan.agents();

    let (mut steps, mut at) = (Vec::new(), BEGINS);
    while at + 2 * FOLLOWED_AFTER < plan.workload_end() {
        let (change, probe) = RandomRequest(&mut rng).change_with_probe(has_acls);
        let probes = || agents.iter().map(|agent| (*agent, probe.clone()));

        let around_change = probes()
            .chain([(*rng.pick(&agents), change)])
            .chain(probes());
        for (round, pause) in [
            (Vec::from_iter(around_change), FOLLOWED_AFTER),
            (Vec::from_iter(probes()), rng.millis(100..1_500)),
        ] {
            for (agent, op) in round {
                at += STEP_INTERVAL;
                steps.push(Step { at, agent, op });
            }
            at += pause;
        }
    }
    plan.add_program(Job::Client, steps);
}

/// In some plans a lock moves between two nodes, and every agent is asked for the primary after each half of a move.
pub(super) fn add_switchovers(plan: &mut Plan, has_acls: bool) {
    let mut rng = Prng::new(plan.seed, "switchovers", 0);

    if !rng.chance(600_000) {
        return;
    }

    let agents = plan.agents();
    let (mut steps, mut at) = (Vec::new(), BEGINS);
    for node in ["p1", "p2"].into_iter().cycle() {
        let mut names = RandomRequest(&mut rng);
        for writes in names.switchover_to(node, has_acls) {
            let writer = names.of(&agents);
            let probes = agents
                .iter()
                .map(|agent| (*agent, names.read_primary(has_acls)));

            for (agent, op) in writes.into_iter().map(|op| (writer, op)).chain(probes) {
                at += STEP_INTERVAL;
                steps.push(Step { at, agent, op });
            }
        }

        at += rng.millis(1_000..6_000);
        if at + FOLLOWED_AFTER > plan.workload_end() {
            break;
        }
    }
    plan.add_program(Job::Client, steps);
}

impl RandomRequest<'_> {
    /// The writes that free the lock, and those that give it to `node`. Other clients delete what these need, so each
    /// switchover creates it again.
    fn switchover_to(&mut self, node: &str, has_acls: bool) -> [Vec<Op>; 2] {
        let put = |path: &str, body: Value| request(("PUT", path.to_owned(), body));

        let mut query = json!({
            "Name": "primary-", "Template": {"Type": "name_prefix_match"},
            "Service": {"Service": "${name.suffix}", "Lock": "a/${name.suffix}"},
        });
        if self.one_in(4) {
            query["Name"] = "primary-db".into();
            query["Template"] = json!({});
            query["Service"] = json!({"Service": "db", "Lock": self.of(&["a/db", "a/x"])});
        }
        if has_acls && self.one_in(4) {
            query["Token"] = secret(self.below(TOKENS)).into();
        }

        let service = json!({"ID": "s0", "Service": "db", "Port": self.value()});
        let instance = json!({"Node": node, "Address": self.address(), "Service": service});
        let name = format!("s{}", self.value());
        let session =
            json!({"Name": name, "Node": node, "NodeChecks": [], "LockDelay": "0s", "TTL": "4s"});
        let acquire = format!("kv/a/db?acquire=$session-on({node})");

        [
            vec![
                request(("POST", "query".to_owned(), query)),
                put("catalog/register", instance),
                put("kv/a/db?release=$holder(a/db)", json!(self.value())),
            ],
            vec![
                put("session/create", session),
                put(&acquire, json!(self.value())),
            ],
        ]
    }

    fn read_primary(&mut self, has_acls: bool) -> Op {
        let params = match self.below(6) {
            0..=2 => return Op::Resolve("primary-db.query.consul".into()),
            3 if has_acls => format!("stale&token={}", secret(self.below(TOKENS))),
            3 | 4 => "stale".to_owned(),
            _ => "cached".to_owned(),
        };
        get(format!("query/primary-db/execute?{params}"))
    }

    /// A write, and a read whose result an agent may derive from a copy of what that write changes.
    fn change_with_probe(&mut self, has_acls: bool) -> (Op, Op) {
        let (change, probe) = match self.below(if has_acls { 7 } else { 3 }) {
            0 => (self.write_catalog(), get(self.cached_read())),
            1 => (self.write_catalog(), self.resolve("web.service.consul")),
            2 => (self.write_query(has_acls), self.resolve("q0.query.consul")),
            _ => (self.write_acl(), self.read_with_token()),
        };
        (request(change), probe)
    }

    fn resolve(&mut self, usual: &str) -> Op {
        let name = if self.one_in(4) {
            self.dns_name()
        } else {
            usual.to_owned()
        };
        Op::Resolve(name.into())
    }

    fn read_with_token(&mut self) -> Op {
        let path = match self.below(4) {
            0 => "agent/services?".to_owned(),
            1 => "kv/?recurse&stale&".to_owned(),
            _ => format!("{}&", self.cached_read()),
        };
        get(format!("{path}token={}", secret(self.below(TOKENS))))
    }
}
