//! A client that changes something, and reads what depends on it at every agent.
//!
//! Random reads seldom meet a cached copy just after its source has changed. These fill each agent's cache before the
//! change, and use it at once afterwards and again when it must have followed.

use super::generate::{get, request};
use super::names::{RandomRequest, TOKENS, secret};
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

impl RandomRequest<'_> {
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
