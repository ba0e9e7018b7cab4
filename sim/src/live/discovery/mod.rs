//! The workload `discovery`: watchers of keys and of a service, instances that fail and recover, and DNS.
//!
//! The tasks here only collect `evidence`. When the run is over, `judge` applies the laws to it.

mod dns;
mod evidence;
mod instances;
mod judge;
mod requests;
mod watchers;

pub(crate) use judge::{DiscoveryBounds, DiscoveryReport};

use super::http::LiveConnection;
use super::{Endpoint, LiveRun, RequestError, consul};
use crate::harness::dns::DnsTransport;
use bytes::Bytes;
use dns::SrvClient;
use evidence::{
    DiscoveryEvidence, LeaderProbe, PROBE_INTERVAL, ProbeOutcome, ProbedAgent, ReportingInstance,
    SightedBy, Sighting, WatchedResult, WatcherRole,
};
use futures_util::future::join_all;
use instances::InstanceConduct;
use muster_checker::{Action, Nanos};
use requests::OwnNames;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use watchers::HeldResult;

/// The time between two reads of the service at an agent, and between two DNS queries.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How many agents get instances. All agents read all of them, so the cost would otherwise be quadratic.
const MAX_HOSTS: usize = 9;
/// A larger response may not fit into a datagram, and by default an agent drops records without saying so.
const MAX_UDP_INSTANCES: usize = 12;

/// Each agent has a watcher for each of these.
const WATCHED_LISTS: [WatchedResult; 4] = [
    WatchedResult::Tree,
    WatchedResult::Service,
    WatchedResult::Tagged,
    WatchedResult::Tagged,
];

/// The parameters that only this workload has.
#[derive(Debug, Clone)]
pub(crate) struct DiscoverySettings {
    pub bounds: DiscoveryBounds,
    /// The DNS interface of each agent, in their order. If it is empty, DNS is not checked.
    pub dns: Vec<Endpoint>,
    /// In lower case, without a dot at either end.
    pub domain: String,
}

/// Why the workload cannot begin.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiscoverySetupError {
    #[error(
        "{agent} did not register the service {service}: {reason}. --token needs service:write on the prefix muster-check-"
    )]
    Registration {
        agent: Arc<str>,
        service: String,
        reason: String,
    },
    #[error(
        "{agent} does not list the healthy instances of {service}: {reason}. All of --http must be agents of one \
         datacenter whose nodes are healthy, and --token needs node:read"
    )]
    NotListed {
        agent: Arc<str>,
        service: String,
        reason: String,
    },
    #[error(
        "DNS at {server} does not list the healthy instances of {name}: {reason}. Check --dns and --domain, and that \
         the agent's token for DNS may read the service and the nodes"
    )]
    NotInDns {
        server: Arc<str>,
        name: String,
        reason: String,
    },
}

/// State shared by the tasks of the workload.
pub(super) struct DiscoveryRun<'a> {
    run: &'a LiveRun<'a>,
    settings: &'a DiscoverySettings,
    names: OwnNames,
    /// The agents that served at the start.
    agents: Vec<usize>,
    evidence: RefCell<DiscoveryEvidence>,
    /// The agents and IDs of the instances that may have been registered.
    attempted: RefCell<Vec<(usize, String)>>,
    /// By the watcher's number.
    held: RefCell<Vec<HeldResult>>,
    /// For each agent whose last probe succeeded, since when they all have.
    serving_since: Vec<Cell<Option<Nanos>>>,
    /// How long the last write of each key, and of the tag, took.
    write_latencies: RefCell<BTreeMap<WatchedResult, Duration>>,
}

/// `count` watchers of single keys, and at each agent those of [`WATCHED_LISTS`].
fn watcher_roles(agents: &[usize], keys: u32, count: u32) -> Vec<WatcherRole> {
    let of_keys = (0..count as usize).map(|number| {
        let round = (number / agents.len()) as u32;
        WatcherRole {
            agent: agents[number % agents.len()],
            result: WatchedResult::Key(round % keys),
            is_stale: !(round / keys).is_multiple_of(2),
        }
    });

    let of_lists = agents.iter().flat_map(|agent| {
        WATCHED_LISTS.map(|result| WatcherRole {
            agent: *agent,
            result,
            is_stale: false,
        })
    });
    of_keys.chain(of_lists).collect()
}

impl<'a> DiscoveryRun<'a> {
    /// It sends nothing yet. `agents` must not be empty.
    pub(super) fn new(
        run: &'a LiveRun<'a>,
        settings: &'a DiscoverySettings,
        agents: Vec<usize>,
    ) -> DiscoveryRun<'a> {
        let probed = run
            .endpoints
            .iter()
            .enumerate()
            .map(|(number, endpoint)| ProbedAgent {
                name: endpoint.name.clone(),
                has_dns: number < settings.dns.len(),
                probes: Vec::new(),
            });
        let instances = agents.iter().take(MAX_HOSTS).flat_map(|agent| {
            InstanceConduct::ALL.map(|conduct| ReportingInstance {
                agent: *agent,
                ttl: conduct.ttl(),
                updates: Vec::new(),
            })
        });
        let evidence = DiscoveryEvidence {
            agents: probed.collect(),
            watchers: watcher_roles(&agents, run.settings.keys, run.settings.clients),
            instances: instances.collect(),
            sightings: Vec::new(),
        };

        DiscoveryRun {
            run,
            settings,
            names: OwnNames {
                service: format!("muster-check-{}", run.settings.seed),
                tree: run.generation_prefix(0),
                filters: Cell::new(0),
            },
            agents,
            attempted: RefCell::default(),
            held: RefCell::new(vec![HeldResult::default(); evidence.watchers.len()]),
            evidence: RefCell::new(evidence),
            serving_since: vec![Cell::new(None); run.endpoints.len()],
            write_latencies: RefCell::default(),
        }
    }

    /// Runs all tasks until the run is over.
    pub(super) async fn work(&self) {
        let settings = self.run.settings;
        let roles = self.evidence.borrow().watchers.clone();

        // In a round each key and the tag is read once and written twice, and each write wakes its watchers.
        let agents = self.agents.len() as u32;
        let of_keys = 2 * settings.clients + settings.keys * (3 + 2 * agents);
        let requests = of_keys + 3 + 4 * agents;
        let period = Duration::from_secs(requests.into()) / settings.rate;

        // The readers end together, so no probe vouches for a time in which no watcher ran.
        let readers = async {
            let agents = || self.agents.iter().copied();
            let watchers = roles.iter().enumerate();
            let all = async {
                tokio::join!(
                    biased;
                    join_all(agents().map(|agent| self.probe(agent))),
                    join_all(agents().map(|agent| self.poll_service(agent))),
                    join_all(agents().map(|agent| self.poll_dns(agent))),
                    join_all(watchers.map(|(number, role)| self.watch(number, *role))),
                )
            };
            tokio::select! {
                biased;
                () = self.run.ended() => {}
                _ = all => {}
            }
        };

        // Writes are never cancelled, because the evidence must have each that may have taken effect.
        tokio::join!(
            biased;
            readers,
            join_all((0..settings.keys).map(|number| self.write_key(number, period))),
            self.write_tag(period),
            join_all(self.instance_numbers().map(|number| self.run_instance(number))),
        );
    }

    /// How long after a fault a failure can be judged again.
    pub(super) fn recovery_time(&self) -> Duration {
        self.settings.bounds.resync + self.settings.bounds.hide
    }

    pub(super) fn judge(&self) -> DiscoveryReport {
        judge::judge(&self.evidence.borrow(), self.settings.bounds)
    }

    /// Finds out when an agent runs and reaches a leader.
    async fn probe(&self, agent: usize) {
        // A probe that waits for a lost leader must not outlast the election by much.
        let timeout = self.run.settings.access.timeout / 2;
        let mut connection = self.run.connect(agent).with_timeout(timeout);

        let mut last_leader = None;
        loop {
            let began = Instant::now();
            let sent = self.run.now();
            let outcome = match self.reach_leader(&mut connection, agent).await {
                Ok(leader) => match last_leader.replace(leader.clone()) {
                    Some(last) if last != leader => ProbeOutcome::NewLeader,
                    Some(_) | None => ProbeOutcome::Served,
                },
                Err(outcome) => outcome,
            };

            let returned = self.run.now();
            let probe = LeaderProbe {
                sent,
                returned,
                outcome,
            };
            self.evidence.borrow_mut().agents[agent].probes.push(probe);
            self.run.count_evidence(1);

            let since = self.serving_since[agent].get().unwrap_or(returned);
            self.serving_since[agent].set((outcome == ProbeOutcome::Served).then_some(since));
            sleep(PROBE_INTERVAL.saturating_sub(began.elapsed())).await;
        }
    }

    /// The write shows that the leader commits, and the read that the agent is up to date. Returns that leader.
    async fn reach_leader(
        &self,
        connection: &mut LiveConnection,
        agent: usize,
    ) -> Result<Bytes, ProbeOutcome> {
        let outcome_of = |error: RequestError| match error.is_unknown {
            true => ProbeOutcome::Failed,
            false => ProbeOutcome::Refused,
        };

        let key = format!("{}probe-{agent}", self.run.settings.prefix).into();
        let value = self.run.now().to_string().into();
        consul::ask(connection, &key, Action::Put { value })
            .await
            .map_err(outcome_of)?;

        let read = self.read(connection, agent, WatchedResult::Tree).await;
        read.ok_or(ProbeOutcome::Failed)?;
        consul::leader(connection).await.map_err(outcome_of)
    }

    async fn poll_service(&self, agent: usize) {
        let mut connection = self.run.connect(agent);
        loop {
            self.read(&mut connection, agent, WatchedResult::Service)
                .await;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_dns(&self, agent: usize) {
        let Some(mut client) = self.srv_client(agent) else {
            return;
        };

        loop {
            let sent = self.run.now();
            match client.instances().await {
                Ok(rows) => self.record(Sighting {
                    agent,
                    by: SightedBy::Dns,
                    result: WatchedResult::Service,
                    sent,
                    returned: self.run.now(),
                    index: 0,
                    rows,
                }),
                Err(error) => {
                    let failure = format!("DNS at {}: {}", client.server.name, error.reason);
                    self.run.last_failure.replace(failure);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn srv_client(&self, agent: usize) -> Option<SrvClient<'_>> {
        let transport = match self.instance_numbers().len() {
            ..=MAX_UDP_INSTANCES => DnsTransport::Udp,
            _ => DnsTransport::Tcp,
        };

        Some(SrvClient {
            server: self.settings.dns.get(agent)?,
            name: format!("{}.service.{}", self.names.service, self.settings.domain),
            transport,
            // A lost datagram must leave time for other queries.
            timeout: self
                .run
                .settings
                .access
                .timeout
                .min(self.settings.bounds.notify / 3),
            last_id: 0,
        })
    }

    async fn read(
        &self,
        connection: &mut LiveConnection,
        agent: usize,
        result: WatchedResult,
    ) -> Option<Sighting> {
        self.sight(connection, agent, SightedBy::Read, result, "")
            .await
    }

    /// Sends a query, and records its response.
    async fn sight(
        &self,
        connection: &mut LiveConnection,
        agent: usize,
        by: SightedBy,
        result: WatchedResult,
        parameters: &str,
    ) -> Option<Sighting> {
        let sent = self.run.now();
        let (index, rows) = match self.names.query(connection, result, parameters).await {
            Ok(response) => response,
            Err(error) => {
                let failure = format!("{}: {}", connection.name(), error.reason);
                self.run.last_failure.replace(failure);
                return None;
            }
        };

        let sighting = Sighting {
            agent,
            by,
            result,
            sent,
            returned: self.run.now(),
            index,
            rows,
        };
        self.record(sighting.clone());

        // The writers may pause for longer than an outage is allowed to last.
        if by == SightedBy::Read {
            self.run.count_response(sighting.returned);
        }
        Some(sighting)
    }

    fn record(&self, sighting: Sighting) {
        // Four rows take about the memory of an operation.
        self.run.count_evidence(1 + sighting.rows.len() / 4);
        self.evidence.borrow_mut().sightings.push(sighting);
    }
}
