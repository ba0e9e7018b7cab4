//! Generates the clients of a plan, and the faults that only this scenario has.

use super::names::{RandomRequest, TOKENS, secret};
use super::probes;
use super::writes::HttpRequest;
use serde_json::{Value, json};
use sim_invariants::api::{BEAT, BEAT_TTL};
use sim_plan::rare::LATE_APPLY;
use sim_plan::{
    FaultKind, FaultProfile, Feature, Job, Op, Pacing, Plan, ScenarioOverrides, ScheduledFault,
    Step,
};
use sim_record::fault::Traffic;
use sim_record::{Crash, Fault, FaultTarget, HostId, PlanSyntax, Prng};
use sim_world::LinkConfig;
use std::time::Duration;

/// The servers of dc2 and dc3.
const REMOTE: [HostId; 2] = [HostId(21), HostId(31)];
const LONG_RUN: Duration = Duration::from_secs(240);
/// After the longest recovery from a fault, and the longest backoff of anti-entropy.
const RECOVERED_AFTER: Duration = Duration::from_secs(18);
const DEPLOY: Duration = Duration::from_millis(2_500);
const SECOND: Duration = Duration::from_secs(1);

/// Faults are further apart than elsewhere: time limits apply only between them.
pub const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(42),
    afterwards: Duration::from_secs(8),
    clients: 1,
    pause: 1_000..14_000,
    kinds: &[
        FaultKind::COMMON,
        FaultKind::SELDOM,
        FaultKind::AIMED,
        &[FaultKind::Leave, FaultKind::Removal],
    ],
    // Its clients log in themselves.
    features: &[
        Feature::Secure,
        Feature::AutoEncrypt,
        Feature::AutoConfig,
        Feature::NodeTokens,
        Feature::Ipv6,
        Feature::DualStack,
        Feature::BootstrapSecret,
    ],
    runbooks: FaultKind::MAINTENANCE,
    runbook_ppm: 100_000,
    jobs: &["client"],
    finish,
};

/// The subjects of requests. Each seed draws their weights, so that a few dominate and collide more often.
#[derive(Clone, Copy)]
enum RequestSubject {
    Keys,
    Sessions,
    Catalog,
    Transactions,
    Queries,
    Autopilot,
}

fn finish(plan: &mut Plan, overrides: &ScenarioOverrides) {
    plan.rare.extend(
        Prng::new(plan.seed, LATE_APPLY, 0)
            .chance(400_000)
            .then_some(LATE_APPLY),
    );
    plan.clients.truncate(3);
    let clients = plan.clients.clone();
    plan.scheduled_faults.retain(|it| {
        let mut hosts = it.fault.named_hosts().into_iter();
        hosts.all(|host| plan.servers.contains(&host) || clients.contains(&host))
    });
    plan.drifts.retain(|(host, _)| {
        plan.servers.contains(host) || clients.contains(host) || plan.users.contains(host)
    });
    let mut rng = Prng::new(plan.seed, "everything", 0);
    add_clients(plan, &mut rng);
    if overrides.are_faults_free() && !plan.is_dense(&PROFILE) {
        add_faults(plan, clients[0], &mut rng);
        add_full_disks(plan);
    }

    // A `-secure` cluster cannot federate.
    if plan.has(Feature::Secure) || rng.chance(150_000) {
        let is_remote = |host: &HostId| REMOTE.contains(host);
        plan.scheduled_faults
            .retain(|it| !it.fault.named_hosts().iter().any(is_remote));
    } else {
        add_datacenters(plan);
    }
    add_late_deploy(plan, [clients[0], plan.servers[0]]);
}

/// Changes the registrations of `agents` once they have recovered from the last fault. Only then must every change
/// reach the catalog in time, and a storm seldom leaves such a pause.
fn add_late_deploy(plan: &mut Plan, agents: [HostId; 2]) {
    let has_acls = plan.has(Feature::Acls);
    let begins = plan.storm + RECOVERED_AFTER;
    let pacing = Pacing {
        think: 20..100,
        until: DEPLOY,
    };

    for agent in agents {
        plan.generate_program(Job::Client, &pacing, |rng| {
            RandomRequest(rng).local(has_acls)
        });
        for step in last_steps(plan) {
            step.at += begins;
            step.agent = agent;
        }
    }
    plan.afterwards = plan.afterwards.max(RECOVERED_AFTER + DEPLOY + 2 * SECOND);
}

/// Lets the whole workload meet full disks, in some plans.
fn add_full_disks(plan: &mut Plan) {
    let mut rng = Prng::new(plan.seed, "full-disks", 0);
    if !rng.chance(300_000) {
        return;
    }

    let (at, lasts) = (rng.millis(4_000..30_000), rng.millis(2_000..8_000));
    let fill = |host: &HostId| ScheduledFault {
        at,
        lasts,
        fault: Fault::FillDisk(FaultTarget::At(*host), 0),
    };
    plan.scheduled_faults.extend(plan.servers.iter().map(fill));
    plan.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
}

fn add_datacenters(plan: &mut Plan) {
    let has_ca = plan.has(Feature::AutoEncrypt) || plan.has(Feature::AutoConfig);
    let pacing = Pacing {
        think: 300..1_500,
        until: plan.workload_end().min(PROFILE.lasts),
    };
    plan.generate_program(Job::Client, &pacing, |rng| {
        request(RandomRequest(rng).write_home(has_ca))
    });
    last_steps(plan).for_each(|step| step.agent = REMOTE[0]);
    plan.clients.extend(REMOTE);

    let far = LinkConfig {
        round_trip: Duration::from_millis(30),
        bandwidth: 1_000 * LinkConfig::MIN_BANDWIDTH,
        queue: SECOND / 10,
    };
    for server in &plan.servers {
        plan.links.insert((*server, REMOTE[1]), far);
    }
}

fn add_clients(plan: &mut Plan, rng: &mut Prng) {
    use RequestSubject::{Autopilot, Catalog, Keys, Queries, Sessions, Transactions};
    let has_acls = plan.has(Feature::Acls);
    let until = plan.workload_end();
    let pacing = |think| Pacing { think, until };
    let usual = [
        (8, Keys),
        (5, Sessions),
        (10, Catalog),
        (4, Transactions),
        (3, Queries),
        (1, Autopilot),
    ];
    let weights =
        usual.map(|(weight, subject)| (weight * *rng.pick(&[0, 1, 1, 1, 3]) + 1, subject));
    let slowness = *rng.pick(&[1, 1, 2, 5]);
    for _ in 0..3 {
        plan.generate_program(Job::Client, &pacing(20..400 * slowness), |rng| {
            let subject = rng.weighted(weights);
            RandomRequest(rng).write(subject, has_acls)
        });
        plan.generate_program(Job::Client, &pacing(20..250), |rng| {
            RandomRequest(rng).read(has_acls)
        });
    }
    let (client, server) = (plan.clients[0], *rng.pick(&plan.servers));
    for number in 0..12 {
        let lasts = *rng.pick(&[2_000, 5_000, 15_000]);
        plan.generate_program(
            Job::Client,
            &pacing(lasts + lasts / 12..lasts + lasts / 4),
            |rng| RandomRequest(rng).follow(number, lasts, has_acls),
        );
        last_steps(plan)
            .for_each(|step| step.at = step.at + 2 * SECOND - Duration::from_millis(lasts));
        last_steps(plan)
            .filter(|_| number < 5)
            .for_each(|step| step.agent = if number < 3 { client } else { server });
    }
    add_local_clients(plan, [client, server], has_acls);
    plan.generate_program(Job::Client, &pacing(500..4_000), |rng| {
        request(RandomRequest(rng).write_far())
    });
    if has_acls {
        plan.generate_program(Job::Client, &pacing(300..2_500), |rng| {
            RandomRequest(rng).manage()
        });
        let first = (0..)
            .zip(RandomRequest(rng).first_acls())
            .map(|(n, it)| (2 * SECOND + n * SECOND / 20, request(it)));
        plan.add_program(
            Job::Client,
            first
                .map(|(at, op)| Step {
                    at,
                    agent: plan.servers[0],
                    op,
                })
                .collect(),
        );
    }
    if rng.chance(300_000) {
        plan.generate_program(Job::Client, &pacing(2_000..8_000), |rng| {
            RandomRequest(rng).archive()
        });
        // A second operator does the same at another agent, so that restores collide.
        let rival = last_steps(plan)
            .map(|step| Step {
                agent: server,
                ..step.clone()
            })
            .collect();
        plan.add_program(Job::Client, rival);
    }
    if has_acls {
        plan.generate_program(Job::Client, &pacing(100..900), |rng| {
            RandomRequest(rng).authenticate()
        });
    }
    plan.generate_program(Job::Client, &pacing(500..2_500), |rng| {
        request(RandomRequest(rng).write_far_ttl())
    });
    probes::add_prober(plan, has_acls);
    add_readers_of_one_list(plan, client, has_acls);
    probes::add_switchovers(plan, has_acls);
}

/// In some plans, clients of one agent poll and watch the same list with several tokens. So they share its view, and
/// their reads overlap.
fn add_readers_of_one_list(plan: &mut Plan, agent: HostId, has_acls: bool) {
    let mut rng = Prng::new(plan.seed, "one-list", 0);
    if !rng.chance(500_000) {
        return;
    }

    let path = *rng.pick(&[
        "health/service/web",
        "health/service/web?passing",
        "health/service/db?passing",
        "catalog/service/web",
        "catalog/services",
        "catalog/nodes",
        "health/state/any",
        "kv/?recurse",
        "kv/?keys",
    ]);
    let until = plan.workload_end();

    plan.generate_program(
        Job::Client,
        &Pacing {
            think: 100..600,
            until,
        },
        |rng| {
            get(with(
                path.to_owned(),
                RandomRequest(rng).token_param(has_acls),
            ))
        },
    );
    last_steps(plan).for_each(|step| step.agent = agent);

    let polls = Vec::from_iter(last_steps(plan).map(|step| step.clone()));
    for max_micros in [2_000, 40_000] {
        let mut echo = polls.clone();
        for step in &mut echo {
            step.at += Duration::from_micros(rng.below(max_micros));
        }
        plan.add_program(Job::Client, echo);
    }

    for _ in 0..3 {
        plan.generate_program(
            Job::Client,
            &Pacing {
                think: 3_200..3_800,
                until,
            },
            |rng| {
                let path = with(path.to_owned(), RandomRequest(rng).token_param(has_acls));
                Op::Follow(format!("/v1/{path}").into(), 3 * SECOND)
            },
        );
        last_steps(plan).for_each(|step| {
            step.agent = agent;
            step.at = step.at.saturating_sub(SECOND);
        });
    }
}

/// Clients that stay with one agent: they change its registrations, send heartbeats, and repeat DNS queries.
fn add_local_clients(plan: &mut Plan, agents: [HostId; 2], has_acls: bool) {
    let until = plan.workload_end();
    let mut add = |agent: HostId, think, op: &dyn Fn(&mut RandomRequest<'_>) -> Op| {
        plan.generate_program(Job::Client, &Pacing { think, until }, |rng| {
            op(&mut RandomRequest(rng))
        });
        last_steps(plan).for_each(|step| step.agent = agent);
    };
    agents
        .into_iter()
        .for_each(|agent| add(agent, 100..1_200, &|names| names.local(has_acls)));
    add(agents[0], 200..1_100, &|names| names.heartbeat());
    let names = [
        "x1.node.consul",
        "x2.node.consul",
        "q0.query.consul",
        "web.service.consul",
        "a.db.service.consul",
    ];
    add(agents[0], 100..700, &|it| Op::Resolve(it.of(&names).into()));
    let beat = (
        "PUT",
        "agent/check/register".to_owned(),
        json!({"ID": BEAT, "Name": BEAT, "TTL": BEAT_TTL.words(), "Notes": BEAT}),
    );
    plan.add_program(
        Job::Client,
        vec![Step {
            at: 2 * SECOND,
            agent: agents[0],
            op: request(beat),
        }],
    );
}

fn last_steps(plan: &mut Plan) -> impl Iterator<Item = &mut Step> {
    plan.programs
        .last_mut()
        .into_iter()
        .flat_map(|program| &mut program.steps)
}

/// Faults that are alone in their run, so that the time limits around them apply.
fn lone_faults(plan: &Plan, client: HostId, rng: &mut Prng) -> Vec<ScheduledFault> {
    let (server, at) = (*rng.pick(&plan.servers), rng.millis(9_000..16_000));
    let target = *rng.pick(&[
        FaultTarget::At(client),
        FaultTarget::At(server),
        FaultTarget::AtLeaderOr(server),
    ]);
    let lasting = |fault| {
        vec![ScheduledFault {
            at,
            lasts: plan.storm - at,
            fault,
        }]
    };
    let repeated = |lasts: Duration, every: Duration, fault: Fault| {
        (0..3)
            .map(|n| at + every * n)
            .filter(|at| *at < plan.storm)
            .map(|at| ScheduledFault {
                at,
                lasts: lasts.min(plan.storm - at),
                fault: fault.clone(),
            })
            .collect::<Vec<_>>()
    };
    match rng.below(13) {
        _ if plan.storm == LONG_RUN => lasting(Fault::Crash(FaultTarget::At(server), Crash::Power)),
        0 => lasting(Fault::Leave(target)),
        1 => lasting(
            rng.pick(&[
                Fault::Crash(target, Crash::Power),
                Fault::Stop(target),
                Fault::Isolate(target),
            ])
            .clone(),
        ),
        2 => lasting(
            rng.pick(&[
                Fault::Block(target, Traffic::Udp),
                Fault::Unlink(server, client),
            ])
            .clone(),
        ),
        3 => lasting(Fault::Isolate(FaultTarget::At(client))),
        4 => lasting(Fault::Crash(
            FaultTarget::At(*rng.pick(&REMOTE)),
            Crash::Power,
        )),
        5 => repeated(
            5 * SECOND,
            9 * SECOND,
            Fault::Freeze(FaultTarget::At(REMOTE[0])),
        ),
        6 => repeated(
            SECOND,
            8 * SECOND,
            Fault::Crash(FaultTarget::AtLeaderOr(server), Crash::Process),
        ),
        11 => lasting(Fault::Split(vec![server, client])),
        12 => repeated(
            7 * SECOND,
            10 * SECOND,
            Fault::Crash(FaultTarget::At(client), Crash::Process),
        ),
        // A follower falls behind, and catches up by a snapshot.
        7 | 8 => plan
            .servers
            .iter()
            .filter(|other| **other != server)
            .flat_map(|other| repeated(5 * SECOND, 9 * SECOND, Fault::Unlink(server, *other)))
            .collect(),
        // A client agent moves from server to server while one lags.
        _ => {
            let reset = |n| ScheduledFault {
                at: at + 2 * SECOND * n,
                lasts: SECOND / 1_000,
                fault: Fault::Reset(FaultTarget::At(client)),
            };
            repeated(
                7 * SECOND,
                8 * SECOND,
                Fault::StallDisk(FaultTarget::At(server)),
            )
            .into_iter()
            .chain((1..12).map(reset))
            .collect()
        }
    }
}

/// Lone faults, power losses right after acknowledgements, a clock that makes tombstones and tokens expire, and faults
/// of the other datacenters.
fn add_faults(plan: &mut Plan, client: HostId, rng: &mut Prng) {
    // Some runs last beyond the timers of autopilot, reconciliation and anti-entropy.
    if rng.chance(150_000) {
        let until = std::mem::replace(&mut plan.storm, LONG_RUN);
        plan.generate_program(
            Job::Client,
            &Pacing {
                think: 3_000..12_000,
                until,
            },
            |rng| request(RandomRequest(rng).bypass(client)),
        );
    }
    if plan.storm == LONG_RUN || rng.chance(350_000) {
        plan.scheduled_faults = lone_faults(plan, client, rng);
        return plan.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
    }
    let (server, storm, faults) = (
        *rng.pick(&plan.servers),
        plan.storm,
        &mut plan.scheduled_faults,
    );
    let add = |at: Duration, lasts: Duration, fault| ScheduledFault {
        at,
        lasts: lasts.min(storm - at),
        fault,
    };
    if rng.chance(200_000) {
        faults.clear();
    }
    let is_local_write = |step: &&Step| {
        step.at < storm - SECOND
            && matches!(&step.op, Op::Request(_, path, _) if path.0.starts_with("/v1/agent/") && path.0.matches('/').count() > 3)
    };
    let writes: Vec<&Step> = plan
        .programs
        .iter()
        .flat_map(|program| &program.steps)
        .filter(is_local_write)
        .collect();
    for _ in 0..*rng.pick(&[0, 0, 4]) {
        let step = rng.pick(&writes);
        faults.push(add(
            step.at + rng.millis(20..90),
            rng.millis(50..400),
            Fault::Crash(FaultTarget::At(step.agent), Crash::Power),
        ));
    }
    if rng.chance(400_000) {
        faults.push(add(
            rng.millis(15_000..35_000),
            SECOND,
            Fault::WallStep(FaultTarget::AtLeaderOr(server), 1_800_000),
        ));
    }
    for _ in 0..*rng.pick(&[0, 1, 2]) {
        let target = FaultTarget::At(*rng.pick(&REMOTE));
        let fault = rng
            .pick(&[
                Fault::Crash(target, Crash::Power),
                Fault::Isolate(target),
                Fault::Freeze(target),
            ])
            .clone();
        faults.push(add(
            rng.millis(6_000..35_000),
            rng.millis(500..15_000),
            fault,
        ));
    }
    faults.sort_by_key(|scheduled| scheduled.at);
}

pub(super) fn request((method, path, body): HttpRequest) -> Op {
    // A body is one word of a plan.
    let body = if body.is_null() {
        "-".to_owned()
    } else {
        body.to_string().replace(' ', "\\u0020")
    };
    Op::Request(method.into(), format!("/v1/{path}").into(), body.into())
}

pub(super) fn get(path: String) -> Op {
    request(("GET", path, Value::Null))
}

fn with(path: String, param: Option<String>) -> String {
    param.map_or(path.clone(), |param| {
        format!(
            "{path}{}{param}",
            if path.contains('?') { '&' } else { '?' }
        )
    })
}

impl RandomRequest<'_> {
    /// A limited token for every other request, if there are ACLs.
    fn token_param(&mut self, has_acls: bool) -> Option<String> {
        let token = if self.one_in(20) {
            "anonymous".to_owned()
        } else {
            secret(self.below(TOKENS))
        };
        (has_acls && self.one_in(2)).then(|| format!("token={token}"))
    }

    fn datacenter_param(&mut self, rarity: u64) -> Option<String> {
        self.one_in(rarity)
            .then(|| format!("dc={}", self.of(&["dc2", "dc2", "dc3"])))
    }

    fn mode_param(&mut self, path: &str) -> Option<String> {
        self.of(&[
            None,
            None,
            None,
            Some("stale"),
            Some("stale"),
            Some("consistent"),
        ])
        .filter(|_| !path.contains("cached"))
        .map(str::to_owned)
    }

    fn write(&mut self, subject: RequestSubject, has_acls: bool) -> Op {
        let token = self.token_param(has_acls);
        let ((method, path, body), datacenter) = match subject {
            RequestSubject::Keys => (self.write_key(), self.datacenter_param(8)),
            RequestSubject::Sessions => (self.write_session(), self.datacenter_param(5)),
            RequestSubject::Catalog => (self.write_catalog(), self.datacenter_param(4)),
            RequestSubject::Transactions => {
                (self.transaction(token.is_some()), self.datacenter_param(8))
            }
            RequestSubject::Queries => (self.write_query(has_acls), None),
            RequestSubject::Autopilot => (self.write_autopilot(), None),
        };
        request((method, with(with(path, datacenter), token), body))
    }

    fn read(&mut self, has_acls: bool) -> Op {
        let path = match self.below(22) {
            20.. => return Op::Request("GET".into(), self.page().into(), "-".into()),
            0..=3 => return Op::Resolve(self.dns_name().into()),
            4 => return get(format!("lock/verify?token={}", self.any("fence"))),
            5..=7 => self.query_read(),
            8 if has_acls => self.acl_read(),
            9 if has_acls => self.why(),
            _ => with(self.single_read(), self.datacenter_param(6)),
        };
        let mode = self.mode_param(&path);
        get(with(with(path, mode), self.token_param(has_acls)))
    }

    /// The first three watchers stay with a client agent, the next two with a server.
    fn follow(&mut self, watcher: u64, millis: u64, has_acls: bool) -> Op {
        let path = match self.below(16) {
            _ if watcher < 3 => self.cached_read(),
            _ if watcher < 5 => with(
                self.blocking_read().replace("cached", "stale"),
                Some("stale".to_owned()),
            ),
            0 => self.stream(),
            1 => self.definition_read(),
            2 if has_acls => self.acl_read(),
            _ => {
                let path = with(self.blocking_read(), self.datacenter_param(8));
                let mode = self.mode_param(&path);
                with(path, mode)
            }
        };
        Op::Follow(
            format!("/v1/{}", with(path, self.token_param(has_acls))).into(),
            Duration::from_millis(millis),
        )
    }

    fn local(&mut self, has_acls: bool) -> Op {
        let token = self.token_param(has_acls).filter(|_| self.one_in(3));
        let (method, path, body) = match self.below(5) {
            0 => ("GET", "agent/services".to_owned(), Value::Null),
            1 => ("GET", "agent/checks".to_owned(), Value::Null),
            _ => self.write_local(token.is_some()),
        };
        request((method, with(path, token), body))
    }

    fn heartbeat(&mut self) -> Op {
        match self.below(5) {
            0..=2 => get("agent/checks".to_owned()),
            _ => request((
                "PUT",
                format!("agent/check/update/{BEAT}"),
                json!({"Status": self.of(&["passing", "passing", "warning", "warning", "critical"])}),
            )),
        }
    }

    fn authenticate(&mut self) -> Op {
        let (method, path, body) = self.auth_request();
        let token = self
            .token_param(!path.contains("token="))
            .filter(|_| self.one_in(4));
        request((method, with(path, token), body))
    }

    fn manage(&mut self) -> Op {
        let (method, path, body) = self.write_acl();
        let token = self.token_param(true).filter(|_| self.one_in(4));
        request((method, with(path, token), body))
    }

    /// dc1 has the higher indexes, so its archive makes those of dc2 jump.
    fn archive(&mut self) -> Op {
        let (method, path, body) = self.of(&[
            ("GET", "snapshot", "-"),
            ("GET", "snapshot", "-"),
            ("GET", "snapshot?stale", "-"),
            ("GET", "snapshot?dc=dc2", "-"),
            ("PUT", "snapshot", "$archive(dc1)"),
            ("PUT", "snapshot", "$damaged(dc1)"),
            ("PUT", "snapshot?dc=dc2", "$archive(dc1)"),
            ("PUT", "snapshot?dc=dc2&revive-tokens", "$archive(dc1)"),
            ("PUT", "snapshot?dc=dc3", "$archive(dc2)"),
        ]);
        Op::Request(method.into(), format!("/v1/{path}").into(), body.into())
    }
}
